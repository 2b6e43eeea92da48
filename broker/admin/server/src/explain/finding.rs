//! A verdict with its wording, and the link, outcome and default remedy of each verdict.

use tidemill_diagnostics::documents::explain::{LinkName, Outcome, Verdict};
use tidemill_diagnostics::events::truncated;

#[derive(Debug)]
pub(super) struct Finding {
    pub(super) verdict: Verdict,
    pub(super) outcome: Outcome,
    /// The last link that the message is known to have reached.
    pub(super) link: LinkName,
    pub(super) summary: String,
    /// Empty if there is nothing to do.
    pub(super) remedy: &'static str,
    pub(super) gaps: Vec<String>,
}

pub(super) const UNIQUE_IDS: &str =
    "If the connections belong to different devices, give each device its own client ID.";

impl Finding {
    pub(super) fn new(verdict: Verdict, summary: impl Into<String>) -> Self {
        let (link, outcome) = classify(verdict);
        Self { verdict, outcome, link, summary: summary.into(), remedy: remedy(verdict), gaps: Vec::new() }
    }

    pub(super) fn unknown(link: LinkName, summary: impl Into<String>, gaps: Vec<String>) -> Self {
        Self { link, gaps, ..Self::new(Verdict::Unknown, summary) }
    }

    pub(super) fn with_remedy(self, remedy: &'static str) -> Self {
        Self { remedy, ..self }
    }
}

/// Truncates and quotes a text that a client chose, and escapes its control characters.
pub(super) fn quoted(text: &str) -> String {
    format!("{:?}", truncated(text))
}

fn classify(verdict: Verdict) -> (LinkName, Outcome) {
    use Verdict as V;
    let broken = match verdict {
        V::NothingPublished | V::PublishDenied | V::PublishRejected | V::RetainedQuota => LinkName::Publish,
        V::NotConnected
        | V::LoginRejected
        | V::ConnectionQuota
        | V::SessionQuota
        | V::OfflineCleanSession
        | V::OfflineQos0
        | V::TakenOver
        | V::SessionExpired
        | V::SessionDeleted
        | V::SessionReplaced => LinkName::Connection,
        V::NoSubscription | V::SubscribeRejected | V::SubscribedLater | V::Unsubscribed | V::NoLocal => {
            LinkName::Subscription
        }
        V::QueueQuota | V::Dropped | V::Expired | V::EarlierLoss | V::OtherMember => LinkName::Queue,
        V::ReceiveDenied => LinkName::Authorization,
        V::TooLarge | V::RejectedByClient => LinkName::Delivery,
        V::RateQuota => return (LinkName::Publish, Outcome::Pending),
        V::Queued => return (LinkName::Queue, Outcome::Pending),
        V::Unacknowledged => return (LinkName::Delivery, Outcome::Pending),
        V::Sent | V::Delivered => return (LinkName::Delivery, Outcome::Delivered),
        V::Unknown => return (LinkName::Publish, Outcome::Unknown),
    };
    (broken, Outcome::NotDelivered)
}

fn remedy(verdict: Verdict) -> &'static str {
    use Verdict as V;
    match verdict {
        V::NothingPublished => "Check the topic name and the events of the publisher.",
        V::PublishDenied => "Allow the publisher to publish to this topic in the ACL.",
        V::PublishRejected => "Remove the cause of the rejection, and publish the message again.",
        V::ConnectionQuota => "Disconnect other clients of the tenant, or increase its quota.",
        V::SessionQuota => "Delete unused sessions of the tenant, or increase its quota.",
        V::RateQuota => "Lower the publish rate of the tenant, or increase its quota.",
        V::RetainedQuota => "Delete retained messages of the tenant, or increase its quota.",
        V::QueueQuota => {
            "Increase the queue limit of the tenant, or make the client consume messages sooner."
        }
        V::NotConnected => "Check the client ID, and the broker address and TLS settings of the client.",
        V::LoginRejected => "Remove the cause of the rejection, and reconnect the client.",
        V::OfflineCleanSession => {
            "Use QoS 1 and a persistent session: Clean Start 0 and a Session Expiry Interval."
        }
        V::OfflineQos0 => "Publish and subscribe with QoS 1 or 2.",
        V::TakenOver => UNIQUE_IDS,
        V::SessionExpired => "Increase the Session Expiry Interval. sessions.maxExpirySecs limits it.",
        V::SessionReplaced => "Connect with Clean Start 0. Subscribe again if Session Present is 0.",
        V::SessionDeleted => "Reconnect the client, and subscribe again.",
        V::NoSubscription => "Correct the topic filter of the client or the topic of the publisher.",
        V::SubscribeRejected => "Remove the cause of the rejection, and subscribe again.",
        V::SubscribedLater => "Subscribe before the publish, or publish with the RETAIN flag.",
        V::Unsubscribed => "Subscribe again.",
        V::NoLocal => "Subscribe without No Local.",
        V::ReceiveDenied => "Allow the client to read this topic in the ACL.",
        V::Dropped => "Increase the limit, or make the client consume messages sooner.",
        V::Expired => "Increase the Message Expiry Interval, or make the client consume messages sooner.",
        V::TooLarge => "Increase the Maximum Packet Size of the client, or publish smaller messages.",
        V::Queued => "Check that the client acknowledges earlier messages, and check its Receive Maximum.",
        V::OtherMember => "To receive every message, subscribe without $share or use another share name.",
        V::Unacknowledged => "Check that the client reads from its connection and acknowledges messages.",
        V::RejectedByClient => "Check the log of the client. The broker does not send the message again.",
        V::Sent => "To confirm deliveries, publish and subscribe with QoS 1.",
        V::EarlierLoss => {
            "Remove the cause of each loss. To check only later messages, use a shorter period."
        }
        V::Delivered => "",
        V::Unknown => "Start a trace, and publish the message again.",
    }
}
