//! The adapter for Valkey and Redis. `docs/internals/formats.md#valkey-layout` describes the keys.

mod calls;
mod info;
mod link;
mod lookup;
mod replicas;
mod script;
mod session;

use lookup::Lookup;
use parking_lot::Mutex;
use session::{Session, Shared};
use std::sync::Arc;
use tidemill_contract::config::Valkey;
use tidemill_store_remote::adapter::{Adapter, Connection, Reply};
use tidemill_store_remote::dial::Dialer;

/// One store on one shard of Valkey or Redis.
pub struct ValkeyAdapter(Arc<Shared>);

impl ValkeyAdapter {
    /// `prefix` is the hash tag of all keys. This function performs no I/O.
    #[must_use]
    pub fn new(config: &Valkey, prefix: &str) -> Self {
        let dialer = Dialer::new("valkey", config.tls.clone());
        let lookup = Lookup { config: config.clone(), prefix: prefix.to_owned(), dialer };
        Self(Arc::new(Shared { lookup, replicas: Mutex::new(None) }))
    }
}

impl Adapter for ValkeyAdapter {
    fn kind(&self) -> &'static str {
        "valkey"
    }

    fn has_reserve(&self) -> bool {
        true
    }

    fn connect(&self) -> Reply<'_, Box<dyn Connection>> {
        Box::pin(async { Ok(Box::new(Session::open(Arc::clone(&self.0)).await?) as Box<dyn Connection>) })
    }
}
