//! The listener and the address of a client.

use bytestring::ByteString;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;
use tidemill_core::packet::ReasonCode;
use tidemill_diagnostics::events::Event;
use tidemill_metrics::{ClientInfo, Metrics};
use tidemill_runtime::clock::unix_ms;

/// A listener, as its connections know it.
#[derive(Debug)]
pub struct ListenerInfo {
    pub name: ByteString,
    pub admits_anonymous: bool,
    pub ignores_credentials: bool,
    /// For clients without an MQTT keep alive. 0 disables TCP keep-alive.
    pub tcp_keep_alive_secs: u16,
}

/// Where a client comes from.
#[derive(Debug, Clone)]
pub struct Origin {
    pub entrance: Arc<ListenerInfo>,
    /// Behind a proxy, the one that the proxy names.
    pub address: IpAddr,
    /// The source port of the TCP connection, which can be that of a proxy.
    pub port: u16,
}

impl Origin {
    #[must_use]
    pub fn visitor(&self) -> ClientInfo<'_> {
        ClientInfo { address: self.address, listener: &self.entrance.name, client_id: None, user: None }
    }

    /// Records a rejected connection. `client_id` is empty if it is unknown.
    pub(crate) fn record_rejection(
        &self,
        metrics: &Metrics,
        client_id: &str,
        code: Option<ReasonCode>,
        reason: &dyn Display,
    ) {
        let (address, listener, reason) = (self.address, &*self.entrance.name, &*reason.to_string());
        metrics.diagnostics().record_event(
            client_id,
            unix_ms(),
            Event::Rejected { address, listener, code, reason },
        );
    }
}
