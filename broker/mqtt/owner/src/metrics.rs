//! The metrics of the owner.

mod hand_over;

pub use hand_over::{HandOverMetrics, Phase};

use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidemill_core::owner::OwnerCounts;
use tidemill_core::partition::Partition;
use tidemill_core::queue::limits::{DropReason, Drops};

/// Number of queues that are shown, those with the most messages first.
pub const TOP: usize = 10;

/// Counters and gauges of all groups of this broker. Cheap to clone.
#[derive(Debug, Clone)]
pub struct OwnerMetrics {
    /// Groups being served, loaded or not.
    pub groups: IntGauge,
    /// Partitions that are refused: their log or state does not fit, or is damaged.
    pub partitions_refused: IntGauge,
    /// Persistent sessions of the loaded groups.
    pub sessions: IntGauge,
    /// Attached clients, including those with clean sessions.
    pub attached: IntGauge,
    /// Of these, those with persistent sessions.
    pub attached_sessions: IntGauge,
    /// Records read at the head of a partition.
    pub records_read: IntCounter,
    /// Records read behind the head, for single queues.
    pub records_read_behind: IntCounter,
    /// Messages handed to hosts.
    pub deliveries: IntCounter,
    /// Of these, those handed out again.
    pub redeliveries: IntCounter,
    /// Acknowledged messages that were missing when they had to be handed out, or never arrived.
    pub records_lost: IntCounter,
    /// Records that are missing in the sequence of an origin.
    pub sequence_faults: IntCounter,
    /// Records that were in the log before: a replaced producer appended them again.
    pub records_repeated: IntCounter,
    /// Records that were passed over because nobody can read them.
    pub records_unreadable: IntCounter,
    /// Messages that expired before they were handed out.
    pub expired_messages: IntCounter,
    pub expired_sessions: IntCounter,
    pub commits: IntCounter,
    /// Commits with an unknown outcome, repeated.
    pub commits_unknown: IntCounter,
    /// Groups that ended because another owner has opened them.
    pub fenced: IntCounter,
    /// Connections that were replaced by newer ones.
    pub taken_over: IntCounter,
    /// Durable subscriptions refused because their gate was not passed.
    pub gates_closed: IntCounter,
    /// Messages that queues gave up, by reason.
    queue_drops: IntCounterVec,
    /// Queues beyond 4/5 of a bound.
    pub queues_near_limit: IntGauge,
    /// Queues that cannot continue because a record that they need is damaged.
    pub queues_stopped: IntGauge,
    /// Messages kept outside the log for silent receivers.
    pub parked_messages: IntCounter,
    pub dead_letters: IntCounter,
    pub hand_over: HandOverMetrics,
    /// Messages that wait in the longest queues, by rank.
    top: IntGaugeVec,
    largest: Arc<Mutex<BTreeMap<Partition, Vec<u64>>>>,
}

impl OwnerMetrics {
    /// Makes the metrics and registers them.
    ///
    /// # Errors
    ///
    /// [`prometheus::Error`] when `registry` has one of them already: a mistake of the caller.
    pub fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let plain = |name: &str, help: &str| {
            let counter = IntCounter::new(name, help)?;
            registry.register(Box::new(counter.clone()))?;
            Ok::<_, prometheus::Error>(counter)
        };
        let of_queues = |name: &str, help: &str| {
            let gauge = IntGauge::new(name, help)?;
            registry.register(Box::new(gauge.clone()))?;
            Ok::<_, prometheus::Error>(gauge)
        };
        let counter = |name: &str, help: &str| plain(&format!("tidemill_owner_{name}_total"), help);
        let gauge = |name: &str, help: &str| of_queues(&format!("tidemill_owner_{name}"), help);
        Ok(Self {
            queue_drops: register_drops(registry)?,
            queues_near_limit: of_queues(
                "tidemill_queues_near_limit",
                "Queues above 80% of one of their limits",
            )?,
            queues_stopped: of_queues("tidemill_queues_stopped", "Queues stopped at a corrupt record")?,
            parked_messages: plain(
                "tidemill_queue_parked_messages_total",
                "Messages moved from the message log to the backlog log",
            )?,
            dead_letters: plain("tidemill_queue_dead_letters_total", "Dead letters published")?,
            top: register_top(registry)?,
            largest: Arc::default(),
            hand_over: HandOverMetrics::register(registry)?,
            groups: gauge("groups", "Partition groups being served")?,
            partitions_refused: gauge(
                "refused_partitions",
                "Partitions rejected because of data loss or corruption in their message log or state",
            )?,
            sessions: gauge("sessions", "Persistent sessions")?,
            attached: gauge("attached_clients", "Clients attached at this owner")?,
            attached_sessions: gauge(
                "attached_sessions",
                "Clients with persistent sessions attached at this owner",
            )?,
            records_read: counter("records_read", "Records read at the head of a partition")?,
            records_read_behind: counter("records_read_behind", "Records read again for lagging queues")?,
            deliveries: counter("deliveries", "Messages sent to the subscriber's broker")?,
            redeliveries: counter("redeliveries", "Messages resent to the subscriber's broker")?,
            records_lost: counter("records_lost", "Acknowledged messages that were missing at delivery")?,
            sequence_faults: counter("sequence_faults", "Records missing from a broker's sequence")?,
            records_repeated: counter(
                "records_repeated",
                "Duplicate records in the message log that were not delivered again",
            )?,
            records_unreadable: counter(
                "records_unreadable",
                "Records skipped because they are corrupt or were written by another program",
            )?,
            expired_messages: counter("expired_messages", "Messages that expired before delivery")?,
            expired_sessions: counter("expired_sessions", "Sessions that expired")?,
            commits: counter("commits", "State commits")?,
            commits_unknown: counter("commits_unknown", "Commits retried because their outcome was unknown")?,
            fenced: counter("fenced", "Partition groups for which this broker was fenced by another owner")?,
            taken_over: counter("taken_over", "Connections replaced by newer ones")?,
            gates_closed: counter("gates_closed", "Durable subscriptions whose routes were not confirmed")?,
        })
    }

    /// Updates the gauges for the change in one group.
    pub fn count_clients(&self, before: OwnerCounts, after: OwnerCounts) {
        let change = |gauge: &IntGauge, before: usize, after: usize| {
            if before != after {
                let count = |count| i64::try_from(count).unwrap_or(i64::MAX);
                gauge.add(count(after) - count(before));
            }
        };
        change(&self.attached, before.attached, after.attached);
        change(&self.attached_sessions, before.attached_sessions, after.attached_sessions);
        change(&self.sessions, before.sessions, after.sessions);
    }

    /// Counts what queues gave up.
    pub fn count_drops(&self, drops: &Drops) {
        for (reason, messages) in drops.iter().filter(|(_, messages)| *messages > 0) {
            if reason == DropReason::Expired {
                self.expired_messages.inc_by(messages);
            }
            self.queue_drops.with_label_values(&[reason.name()]).inc_by(messages);
        }
    }

    /// Messages that queues gave up for `reason`.
    #[must_use]
    pub fn dropped(&self, reason: DropReason) -> u64 {
        self.queue_drops.with_label_values(&[reason.name()]).get()
    }

    /// The longest queues of a partition, at most [`TOP`] of them; none when it is not served here any more.
    pub fn set_largest(&self, partition: Partition, largest: Vec<u64>) {
        let mut all = self.largest.lock();
        if largest.is_empty() {
            all.remove(&partition);
        } else {
            all.insert(partition, largest);
        }
        let mut ranked: Vec<u64> = all.values().flatten().copied().collect();
        drop(all);
        ranked.sort_unstable_by(|one, other| other.cmp(one));
        ranked.resize(TOP, 0);
        for (index, messages) in ranked.into_iter().enumerate() {
            let rank = (index + 1).to_string();
            self.top.with_label_values(&[&rank]).set(i64::try_from(messages).unwrap_or(i64::MAX));
        }
    }
}

fn register_drops(registry: &Registry) -> Result<IntCounterVec, prometheus::Error> {
    let options = Opts::new("tidemill_queue_dropped_messages_total", "Messages dropped from queues");
    let drops = IntCounterVec::new(options, &["reason"])?;
    registry.register(Box::new(drops.clone()))?;
    for reason in DropReason::ALL {
        // Present from the start, so that an alert sees the first drop.
        drops.with_label_values(&[reason.name()]);
    }
    Ok(drops)
}

fn register_top(registry: &Registry) -> Result<IntGaugeVec, prometheus::Error> {
    let options = Opts::new("tidemill_queue_lag_messages_top", "Backlog of the longest queues, in messages");
    let top = IntGaugeVec::new(options, &["rank"])?;
    registry.register(Box::new(top.clone()))?;
    Ok(top)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_queues_of_all_partitions_are_ranked_and_those_of_one_that_is_gone_are_not() {
        let metrics = OwnerMetrics::register(&Registry::new()).unwrap();
        let top = || [1, 2, 3].map(|rank: u32| metrics.top.with_label_values(&[&rank.to_string()]).get());

        metrics.set_largest(Partition(0), vec![70, 10]);
        metrics.set_largest(Partition(1), vec![50]);
        assert_eq!(top(), [70, 50, 10]);

        metrics.set_largest(Partition(0), Vec::new());
        assert_eq!(top(), [50, 0, 0]);
    }
}
