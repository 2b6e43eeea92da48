//! Notices partitions whose appends stall although Kafka would take them, and says how soon producers may follow each
//! other.

use std::time::{Duration, Instant};
use tidemill_core::partition::Partition;

/// The timeouts that detect a stalled producer.
#[derive(Debug, Clone, Copy)]
pub(super) struct StallTimeouts {
    /// After this time without progress, the broker queries the state of the partition.
    pub(super) stall: Duration,
    /// The time in which the client must resume after Kafka responds again. It needs up to 2 s to connect.
    pub(super) recovery: Duration,
    /// How long a responsive leader may delay appends. When a replica stops, Kafka waits about 10 s before it continues
    /// without that replica.
    pub(super) failover: Duration,
}

impl StallTimeouts {
    pub(super) const DEFAULT: Self = Self {
        stall: Duration::from_secs(2),
        recovery: Duration::from_millis(2_500),
        failover: Duration::from_secs(15),
    };
}

/// Where each partition with waiting appends stands.
pub(super) struct StallDetector {
    timeouts: StallTimeouts,
    partitions: Vec<Option<Progress>>,
}

#[derive(Debug, Clone, Copy)]
struct Progress {
    /// Sequence number of the oldest append that waits, and since when it is the oldest.
    oldest: u64,
    since: Instant,
    /// Since when Kafka would take appends to the partition.
    writable: Option<Instant>,
}

/// A partition where no append was committed for some time although some wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stall {
    pub(super) partition: Partition,
    pub(super) since: Instant,
    /// Whether Kafka would take appends.
    pub(super) is_writable: bool,
}

impl StallDetector {
    pub(super) fn new(timeouts: StallTimeouts, partitions: usize) -> Self {
        Self { timeouts, partitions: vec![None; partitions] }
    }

    /// Notes the oldest append that waits in each partition.
    pub(super) fn look(&mut self, now: Instant, oldest: impl Iterator<Item = Option<u64>>) {
        for (progress, oldest) in self.partitions.iter_mut().zip(oldest) {
            *progress = match (oldest, *progress) {
                (Some(oldest), Some(progress)) if progress.oldest == oldest => Some(progress),
                (oldest, _) => oldest.map(|oldest| Progress { oldest, since: now, writable: None }),
            };
        }
    }

    /// The partitions that stall. Kafka is to be asked about those to which it does not take appends.
    pub(super) fn stalls(&self, now: Instant) -> Vec<Stall> {
        let progress = self.progress().filter(|(_, it)| now - it.since >= self.timeouts.stall);
        let stall = |(partition, it): (Partition, Progress)| Stall {
            partition,
            since: it.since,
            is_writable: it.writable.is_some(),
        };
        progress.map(stall).collect()
    }

    /// Notes Kafka's answer: of the partitions `asked`, it takes appends to those in `writable`.
    pub(super) fn answered(&mut self, now: Instant, asked: &[Partition], writable: &[Partition]) {
        for partition in asked {
            if let Some(Some(progress)) = self.partitions.get_mut(usize::from(partition.0)) {
                progress.writable = writable.contains(partition).then(|| progress.writable.unwrap_or(now));
            }
        }
    }

    /// The partition that stalls for longest although the producer had time to go on since Kafka takes appends to it.
    /// The producer knows no leader of those in `leaderless`, so that it is not Kafka that lets them wait.
    pub(super) fn stuck(&self, now: Instant, leaderless: &[i32]) -> Option<(Partition, Duration)> {
        let StallTimeouts { recovery, failover, .. } = self.timeouts;
        let is_stuck = |(partition, it): &(Partition, Progress)| {
            let is_lost = leaderless.contains(&partition.0.into());
            (is_lost || now - it.since >= failover)
                && it.writable.is_some_and(|writable| now - writable >= recovery)
        };
        let stuck = self.progress().filter(is_stuck);
        stuck.map(|(partition, it)| (partition, now - it.since)).max_by_key(|(_, waited)| *waited)
    }

    /// The next producer gets the same time as the last one.
    pub(super) fn restart(&mut self, now: Instant) {
        for progress in self.partitions.iter_mut().flatten() {
            *progress = Progress { since: now, writable: None, ..*progress };
        }
    }

    fn progress(&self) -> impl Iterator<Item = (Partition, Progress)> {
        let partitions = (0..).map(Partition).zip(&self.partitions);
        partitions.filter_map(|(partition, progress)| Some((partition, (*progress)?)))
    }
}

/// Growing pauses between producers that do not last.
pub(super) struct ReplacementBackoff {
    first: Duration,
    longest: Duration,
    pause: Duration,
    last: Option<Instant>,
}

impl ReplacementBackoff {
    /// The first replacement is due at once, the second after `first`, each further one after twice the pause before, at
    /// most `longest`.
    pub(super) fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, pause: Duration::ZERO, last: None }
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.last.is_none_or(|last| now - last >= self.pause)
    }

    /// A producer was replaced. It begins anew if the last one lasted for more than twice the longest pause.
    pub(super) fn replaced(&mut self, now: Instant) {
        let lasted = self.last.is_some_and(|last| now - last > 2 * self.longest);
        self.pause = if lasted { self.first } else { (2 * self.pause).clamp(self.first, self.longest) };
        self.last = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_producer_is_stuck_if_it_does_not_go_on_after_kafka_answers_again() {
        let began = Instant::now();
        let at = |seconds| began + seconds * SECOND;
        let mut detector = StallDetector::new(StallTimeouts::DEFAULT, 3);
        let asked = [Partition(1), Partition(2)];
        detector.look(at(0), [None, Some(7), Some(8)].into_iter());
        assert!(detector.stalls(at(1)).is_empty());
        let stall = |partition| Stall { partition, since: began, is_writable: false };
        assert_eq!(detector.stalls(at(2)), asked.map(stall));

        detector.answered(at(5), &asked, &[]);
        assert_eq!(detector.stuck(at(60), &[1, 2]), None, "Kafka is away");
        detector.answered(at(60), &asked, &asked);
        detector.look(at(61), [None, Some(7), Some(9)].into_iter());

        assert_eq!(detector.stuck(at(62), &[1, 2]), None, "the client has time to connect");
        assert_eq!(detector.stuck(at(63), &[]), Some((Partition(1), 63 * SECOND)));
        detector.restart(at(64));
        assert_eq!(detector.stuck(at(90), &[1]), None, "nothing is known of the next producer");
    }

    #[test]
    fn a_producer_that_has_sent_its_records_is_spared_while_kafka_waits_for_a_replica_that_stopped() {
        let began = Instant::now();
        let at = |seconds| began + seconds * SECOND;
        let mut detector = StallDetector::new(StallTimeouts::DEFAULT, 1);
        detector.look(at(0), [Some(7)].into_iter());

        detector.answered(at(2), &[Partition(0)], &[Partition(0)]);

        assert_eq!(detector.stuck(at(5), &[0]), Some((Partition(0), 5 * SECOND)), "it has sent nothing");
        assert_eq!(detector.stuck(at(14), &[]), None);
        assert_eq!(detector.stuck(at(15), &[]), Some((Partition(0), 15 * SECOND)));
    }

    #[test]
    fn producers_that_do_not_last_follow_each_other_with_growing_pauses() {
        let began = Instant::now();
        let at = |seconds| began + seconds * SECOND;
        let mut backoff = ReplacementBackoff::new(SECOND, 4 * SECOND);
        let mut due = Vec::new();

        for second in 0..16 {
            if backoff.is_due(at(second)) {
                backoff.replaced(at(second));
                due.push(second);
            }
        }

        assert_eq!(due, [0, 1, 3, 7, 11, 15]);
        backoff.replaced(at(24));
        assert!(backoff.is_due(at(25)), "the last one lasted");
    }
}
