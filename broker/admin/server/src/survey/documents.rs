//! Turns what an owner knows into documents of the admin API.

use crate::moment::rfc_3339;
use std::collections::BTreeMap;
use tidemill_contract::admin::groups::{Group, GroupMember, GroupQueue};
use tidemill_contract::admin::sessions::{Session, SessionLag, SessionSubscription, SessionSummary};
use tidemill_contract::config::SharedStrategy;
use tidemill_core::attach::StoredSubscription;
use tidemill_core::owner::status::{GroupStatus, SessionDetail, SessionStatus};
use tidemill_core::packet::Version;
use tidemill_core::queue::partition::waiting::QueueStatus;
use tidemill_core::shared::strategy::Strategy;
use tidemill_core::topic::SubscriptionTarget;

pub(super) fn build_session((session, subscriptions): &SessionDetail) -> Session {
    let subscriptions = subscriptions.iter().map(build_subscription).collect();
    Session { summary: build_summary(session), subscriptions }
}

pub(crate) fn build_summary(session: &SessionStatus) -> SessionSummary {
    let queue = &session.queue;
    SessionSummary {
        client_id: session.client_id.to_string(),
        connected: session.host.is_some(),
        host: session.host.as_ref().map(|host| host.id.to_string()),
        protocol_version: version_name(session.version).to_owned(),
        expiry_secs: (session.expiry_secs != u32::MAX).then_some(session.expiry_secs),
        created_time: rfc_3339(session.created_at_ms),
        disconnected_time: session.disconnected_at_ms.map(rfc_3339),
        subscription_count: session.subscription_count as u64,
        lag: build_lag(queue, session.now_ms),
        in_flight: queue.in_flight as u64,
        unacknowledged: queue.open as u64,
        parked: queue.parked as u64,
        last_acknowledgement_time: queue.acked_ms.map(rfc_3339),
        redeliveries: queue.redelivered,
        dropped: build_dropped(queue),
    }
}

fn build_subscription(subscription: &StoredSubscription) -> SessionSubscription {
    SessionSubscription {
        filter: match &subscription.target {
            SubscriptionTarget::Filter(filter) => filter.as_str().to_owned(),
            SubscriptionTarget::Shared(shared) => shared.to_string(),
        },
        qos: subscription.options.qos as u8,
        no_local: subscription.options.no_local,
        retain_as_published: subscription.options.retain_as_published,
        identifier: subscription.identifier,
    }
}

pub(super) fn build_group(group: &GroupStatus) -> Group {
    let members = group.members.iter();
    let mut members: Vec<_> = members
        .map(|(client_id, host)| GroupMember { client_id: client_id.to_string(), host: host.id.to_string() })
        .collect();
    members.sort_unstable();
    Group {
        name: group.name.to_string(),
        share_name: group.target.share().to_string(),
        filter: group.target.filter().as_str().to_owned(),
        strategy: group.strategy.map(|strategy| match strategy {
            Strategy::Random => SharedStrategy::Random,
            Strategy::RoundRobin => SharedStrategy::RoundRobin,
            Strategy::Sticky => SharedStrategy::Sticky,
            Strategy::LeastInFlight => SharedStrategy::LeastInFlight,
            Strategy::HashPublisher => SharedStrategy::HashPublisher,
            Strategy::HashTopic => SharedStrategy::HashTopic,
        }),
        members,
        queue: group.queue.as_ref().map(|queue| GroupQueue {
            lag: build_lag(queue, group.now_ms),
            in_flight: queue.in_flight as u64,
            unacknowledged: queue.open as u64,
            redeliveries: queue.redelivered,
            dropped: build_dropped(queue),
        }),
        end_time: group.ends_at_ms.filter(|at_ms| *at_ms != u64::MAX).map(rfc_3339),
    }
}

pub(crate) fn version_name(version: Version) -> &'static str {
    match version {
        Version::V3_1 => "3.1",
        Version::V3_1_1 => "3.1.1",
        Version::V5 => "5.0",
    }
}

pub(crate) fn build_lag(queue: &QueueStatus, now_ms: u64) -> SessionLag {
    SessionLag {
        messages: queue.waiting.messages,
        bytes: queue.waiting.bytes,
        age_secs: queue.oldest_ms.map(|oldest_ms| now_ms.saturating_sub(oldest_ms) / 1_000),
    }
}

fn build_dropped(queue: &QueueStatus) -> BTreeMap<String, u64> {
    queue.drops.iter().map(|(reason, count)| (reason.name().to_owned(), count)).collect()
}
