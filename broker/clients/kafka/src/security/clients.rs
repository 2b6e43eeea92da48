//! The clients that receive each new token.
//!
//! The token callback of rust-rdkafka cannot pass SASL extensions. It also runs only while a client is polled, so an idle
//! client would reconnect with an expired token.

use super::token_request::{Token, TokenError};
use crate::{Consumer, Context, native};
use parking_lot::Mutex;
use rdkafka::admin::AdminClient;
use rdkafka::consumer::Consumer as _;
use rdkafka::producer::{BaseProducer, Producer as _, ProducerContext};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// The data of an `OAUTHBEARER` login.
pub(crate) struct Login {
    pub(crate) token: Result<Token, TokenError>,
    pub(crate) extensions: BTreeMap<String, String>,
}

pub(crate) trait TokenClient: Send + Sync + 'static {
    fn set_login(&self, login: &Login);
}

impl TokenClient for Consumer {
    fn set_login(&self, login: &Login) {
        native::give_token(self.client(), login);
    }
}

impl TokenClient for AdminClient<Context> {
    fn set_login(&self, login: &Login) {
        native::give_token(self.inner(), login);
    }
}

impl<C: ProducerContext + 'static> TokenClient for BaseProducer<C> {
    fn set_login(&self, login: &Login) {
        native::give_token(self.client(), login);
    }
}

/// Dropped clients are removed at each insertion. The lock also prevents an older token from replacing a newer one.
#[derive(Default)]
pub(super) struct Clients(Mutex<Vec<Weak<dyn TokenClient>>>);

impl Clients {
    pub(super) fn add(&self, client: &Arc<dyn TokenClient>, login: impl FnOnce() -> Option<Login>) {
        let mut clients = self.0.lock();
        clients.retain(|client| client.strong_count() > 0);
        clients.push(Arc::downgrade(client));
        if let Some(login) = login() {
            client.set_login(&login);
        }
    }

    pub(super) fn update(&self, login: &Login) {
        let clients = self.0.lock();
        let live: Vec<_> = clients.iter().filter_map(Weak::upgrade).collect();
        live.iter().for_each(|client| client.set_login(login));
        // Dropping the last reference to a client blocks, so the lock is released first.
        drop(clients);
    }
}
