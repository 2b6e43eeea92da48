//! Applies the `deny` rules of topics to the messages of a stream.

use super::{Decision, Guard};
use tidemill_access::policy::{Act, Request};
use tidemill_access::reach::{denial_in_stream, denial_of_some, stream_topic};
use tidemill_contract::config::AclMode;
use tidemill_contract::streams::Stream;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::tenant::{self, Tenant};
use tidemill_core::topic::TopicFilter;

impl Guard {
    /// Whether a client that may read `stream` gets this message of it. For a dead letter, the original topic counts too.
    pub fn may_receive_from(&mut self, stream: &str, message: &Message, qos: QoS) -> bool {
        self.follow_rules();
        let allows = |topic: &str| {
            let request = Request { act: Act::Receive, topic, qos, retain: message.retain };
            denial_in_stream(&self.rights, stream, request)
                .is_none_or(|denial| self.gate.refuse(&self.client, request, denial.rule) == Decision::Allow)
        };
        // The dead letter of a tenant has the original topic without the prefix.
        let allows_origin = |origin: Request<'_>| match tenant::split(message.topic.as_str()) {
            Some((owner, _)) => allows(&Tenant::new(owner).text(origin.topic)),
            None => allows(origin.topic),
        };
        allows(message.topic.as_str()) && Self::origin_question(message, qos).is_none_or(allows_origin)
    }

    /// Whether the client may join a consumer group. It could not skip a denied message without the other members losing it.
    pub fn may_join_consumer(&mut self, stream: &Stream, filter: Option<&TopicFilter>, qos: QoS) -> bool {
        self.follow_rules();
        denial_of_some(&self.rights, stream, filter, qos).is_none_or(|denial| {
            let request = Request {
                act: Act::Subscribe,
                topic: &stream_topic(&stream.name, filter),
                qos,
                retain: false,
            };
            self.gate.refuse(&self.client, request, denial.rule) == Decision::Allow
        })
    }

    /// Whether the broker can withhold messages of `stream` from an HTTP client.
    #[must_use]
    pub fn has_denied_topics_in(&self, stream: &Stream) -> bool {
        self.gate.mode == AclMode::Enforce
            && denial_of_some(&self.rights, stream, None, QoS::AtLeastOnce).is_some()
    }
}
