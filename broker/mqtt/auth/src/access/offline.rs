//! Applies the ACL files to offline sessions, of which only the client ID and the user are known.

use super::{AccessControl, rule_files};
use bytestring::ByteString;
use std::sync::Arc;
use tidemill_access::client::Client;
use tidemill_access::policy::{Act, OfflineRights, Request};
use tidemill_contract::config::{AclMode, AuthSource, CertificateName, Config};
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::queue::denials::{OfflineAcl, OfflineFilter};
use tidemill_metrics::DropReason;

/// False if a login can override the files: with its own rules, or with the alias of a certificate subject.
pub(super) fn is_decidable(config: &Config) -> bool {
    let mut tls = config.listeners.0.iter().flat_map(|listener| &listener.tls);
    config.acl.mode == AclMode::Enforce
        && !rule_files::paths(config).is_empty()
        && !config.auth.sources().iter().any(|source| matches!(source, AuthSource::Jwt | AuthSource::Http))
        && !tls.any(|tls| tls.user_name == Some(CertificateName::Subject))
}

impl AccessControl {
    /// `None` if the ACL can deny a message only on delivery.
    #[must_use]
    pub fn offline_acl(self: &Arc<Self>) -> Option<Arc<dyn OfflineAcl>> {
        self.checks_offline.then(|| Arc::clone(self) as _)
    }
}

impl OfflineAcl for AccessControl {
    fn filter(
        self: Arc<Self>,
        client_id: &ByteString,
        user: Option<&ByteString>,
    ) -> Option<Arc<dyn OfflineFilter>> {
        // Any user can resume a session that has no user.
        if user.is_none() && self.has_users() {
            return None;
        }
        let client = Client { user: user.cloned(), ..self.tenants.client_of(client_id) };
        let generation = self.generation();
        let rights = self.policy_of(client.user.as_deref()).offline_rights_of(&client);
        Some(Arc::new(SessionFilter { gate: self, generation, client, rights }))
    }
}

#[derive(Debug)]
struct SessionFilter {
    gate: Arc<AccessControl>,
    generation: u64,
    client: Client,
    rights: OfflineRights,
}

impl OfflineFilter for SessionFilter {
    fn is_current(&self) -> bool {
        self.generation == self.gate.generation()
    }

    fn denies(&self, message: &Message) -> bool {
        // The subscription can lower the QoS.
        let is_denied = |qos| self.rights.denial(receiving(message, qos)).is_some();
        is_denied(message.qos)
            && (message.qos != QoS::ExactlyOnce || is_denied(QoS::AtLeastOnce))
            && !self.client.user.as_ref().is_some_and(|user| {
                self.gate.stored_users().is_some() && self.gate.users.may_have_rules(user)
            })
    }

    fn report(&self, message: &Message) {
        let (request, metrics) = (receiving(message, message.qos), &self.gate.metrics);
        self.gate.refuse(&self.client, request, self.rights.denial(request).and_then(|verdict| verdict.rule));
        metrics.count_drop(DropReason::NotAuthorized);
        metrics.record_client_drop(
            &self.client.session_id(),
            message,
            message.qos,
            DropReason::NotAuthorized,
        );
    }
}

fn receiving(message: &Message, qos: QoS) -> Request<'_> {
    Request { act: Act::Receive, topic: message.topic.as_str(), qos, retain: message.retain }
}
