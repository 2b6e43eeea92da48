//! The queue rules of the config.

use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::config::{self, Config};
use tidemill_core::queue::limits::{QueueLimits, QueuePolicy, TenantLimits};
use tidemill_owner::parts::QueueRules;

/// Builds the queue rules from the config. The broker's replay budget starts full.
pub(super) fn rules(config: &Config) -> QueueRules {
    let (sessions, queue) = (&config.sessions, &config.sessions.queue);
    let limits = QueueLimits {
        messages: queue.messages,
        bytes: queue.bytes,
        age_ms: queue.age_secs.map(|secs| u64::from(secs) * 1_000),
        policy: match queue.policy {
            config::QueuePolicy::DropOldest => QueuePolicy::DropOldest,
            config::QueuePolicy::DropNewest => QueuePolicy::DropNewest,
            config::QueuePolicy::DeadLetter => QueuePolicy::DeadLetter,
        },
        deliveries_max: sessions.max_deliveries,
    };
    let tenants = config.tenants.iter().filter_map(|tenant| {
        let own = tenant.queue?;
        let (messages, bytes) = (own.messages.unwrap_or(limits.messages), own.bytes.unwrap_or(limits.bytes));
        let age_ms = own.age_secs.map(|secs| u64::from(secs) * 1_000).or(limits.age_ms);
        Some((tenant.name.clone(), QueueLimits { messages, bytes, age_ms, ..limits }))
    });
    QueueRules {
        subscriptions_max: usize::try_from(config.limits.subscriptions).unwrap_or(usize::MAX),
        limits,
        tenants: TenantLimits::new(tenants.collect()),
        dead_letter_topic: queue.dead_letter_topic.as_str().into(),
        park_after: Duration::from_secs(sessions.park_after_secs.into()),
        replay_per_queue: sessions.replay_per_session,
        replay_total: sessions.replay_total.map(|per_second| (per_second, Arc::default())),
    }
}
