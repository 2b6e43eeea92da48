//! Records the events of an accepted connection.

use super::Connection;
use crate::mailbox::CloseReason;
use bytestring::ByteString;
use tidemill_core::packet::{Answer, ReasonCode, SubscribeEntry, reason_string};
use tidemill_core::topic::SubscriptionTarget;
use tidemill_diagnostics::events::{Event, Initiator};
use tidemill_runtime::clock::unix_ms;

impl Connection {
    pub(super) fn record(&self, event: Event<&str>) {
        self.services.metrics.diagnostics().record_event(
            &self.registered.request.client_id,
            unix_ms(),
            event,
        );
    }

    pub(super) fn record_close(&self, reason: CloseReason) {
        let (by, usual) = match reason {
            CloseReason::ClientDisconnect(code) => (Initiator::Client(code), None),
            CloseReason::ConnectionLost => {
                (Initiator::Network, Some("the connection closed without DISCONNECT".into()))
            }
            CloseReason::Broker(code @ ReasonCode::ADMINISTRATIVE_ACTION) => {
                let is_banned = self.registered.is_banned(self.services.gate.bans());
                let action = if is_banned { "banned" } else { "disconnected" };
                (Initiator::Broker(code), Some(format!("an administrator {action} the client").into()))
            }
            CloseReason::Broker(code) => (Initiator::Broker(code), reason_string(Answer::Disconnect, code)),
        };
        let mut reason_text = self.close_reason_string(reason).or(usual).unwrap_or_default();
        if let Some(cause) = self.mailbox.throttled_by(unix_ms()) {
            reason_text = format!("{reason_text}; its publishes were throttled by {cause}").into();
        }
        self.record(Event::Closed {
            connection: self.registered.number(),
            address: self.registered.origin.address,
            is_persistent: self.expiry_secs() > 0,
            by,
            reason: &reason_text,
        });
    }

    /// `reason_text` is the reason string of the SUBACK.
    pub(super) fn record_subscribe(
        &self,
        entry: &SubscribeEntry,
        code: ReasonCode,
        reason_text: Option<&ByteString>,
    ) {
        let filter = &*entry.filter;
        if !code.is_failure() {
            self.report_foreign_topic(filter);
            return self.record(Event::Subscribed { filter, qos: code.0, no_local: entry.options.no_local });
        }
        // `AccessControl` records a denial, because it knows the rule.
        if code == ReasonCode::NOT_AUTHORIZED {
            return;
        }
        let reason = match SubscriptionTarget::parse(&entry.filter) {
            Err(error) => Some(error.to_string().into()),
            Ok(_) => reason_text.cloned().or_else(|| reason_string(Answer::SubAck, code)),
        };
        self.record(Event::SubscribeFailed { filter, code, reason: &reason.unwrap_or_default() });
    }
}
