//! Live routes, with which brokers announce the subscribers that they serve from memory.

use crate::topic::{SharedFilter, TopicFilter};
use serde::{Deserialize, Serialize};

/// Which publishes a live route is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum LiveClass {
    /// Every publish: a clean session, or a QoS 0 subscription of a persistent one.
    AnyQos = 1,
    /// Publishes at QoS 0: a persistent session gets all others from its queue.
    QosZeroOnly = 2,
    /// Members of a shared subscription, for publishes at QoS 0. The filter is `<number of members>/<ShareName>/<filter>`.
    Shared = 3,
}

/// A broker has receivers for a filter.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LiveRoute {
    /// What they subscribed to.
    pub filter: TopicFilter,
    /// What is sent to them.
    pub class: LiveClass,
}

impl LiveRoute {
    /// Says that a broker has so many members of a group; `None` for none.
    #[must_use]
    pub fn of_group(target: &SharedFilter, members: usize) -> Option<Self> {
        // Six digits take the place of `$share`, so the text is no longer than the client's was.
        let text = format!("{}/{}/{}", members.min(999_999), target.share(), target.filter().as_str());
        TopicFilter::parse(text)
            .ok()
            .filter(|_| members > 0)
            .map(|filter| Self { filter, class: LiveClass::Shared })
    }

    /// The group and the number of its members, if the route is of one.
    #[must_use]
    pub fn group(&self) -> Option<(SharedFilter, usize)> {
        let (members, rest) =
            (self.class == LiveClass::Shared).then(|| self.filter.as_str().split_once('/'))??;
        Some((SharedFilter::parse(&format!("$share/{rest}").into())?, members.parse().ok()?))
    }
}

/// Live routes of one broker that come and go together. One that is in both stays.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LiveChanges {
    /// They have their first receiver.
    pub added: Vec<LiveRoute>,
    /// Their last receiver is gone.
    pub removed: Vec<LiveRoute>,
}

impl LiveChanges {
    /// Whether nothing changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }
}

/// The brokers that must have new durable routes before a client gets its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AwaitedBrokers {
    /// Every member that may have clients. Subscriptions above QoS 0 need this.
    All,
    /// Those that have a link, so that QoS 0 subscribers do not wait for the Lease of a failed broker.
    Linked,
}
