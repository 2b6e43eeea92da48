//! Prevents a broker from fencing another installation that runs on the same topics.
//!
//! The installation that writes to partition 0 owns the store. A broker checks this before its first claim, and before each
//! claim of partition group 0. The second check stops one of two installations that started at the same time.

use super::StateTopic;
use crate::KafkaSettings;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_contract::names::Topics;
use tidemill_core::partition::PartitionGroup;
use tidemill_kafka::missing_right;
use tidemill_kafka::state_writer::{ABANDONED_AFTER, LastWrite, Writer, last_write};
use tidemill_store::state::OpenError;

/// The partition groups of a broker share a result for this long.
const RESULT_LIFETIME: Duration = Duration::from_secs(1);

pub(crate) struct InstallationCheck {
    own: Writer,
    /// Recognizes the members of this cluster after the CA of the API server has changed.
    is_member: Box<dyn Fn(&Writer) -> bool + Send + Sync>,
    history: Mutex<History>,
}

/// Why a broker must not claim a partition group.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Obstacle {
    Running(Writer),
    MaybeRunning(Writer),
    Unreadable(String),
}

#[derive(Default)]
struct History {
    has_passed: bool,
    result: Option<(Instant, Result<(), Obstacle>)>,
    /// When the last record of another installation was first read, and its offset.
    watched: Option<(Instant, i64)>,
    /// The offset of the last record of an installation that has stopped.
    adopted: Option<i64>,
}

impl InstallationCheck {
    pub(crate) fn new(own: Writer, is_member: impl Fn(&Writer) -> bool + Send + Sync + 'static) -> Self {
        Self { own, is_member: Box::new(is_member), history: Mutex::default() }
    }

    pub(super) fn own(&self) -> &Writer {
        &self.own
    }

    /// Blocks while it reads from Kafka.
    fn run(&self, settings: &KafkaSettings, group: PartitionGroup) -> Result<(), Obstacle> {
        let mut history = self.history.lock();
        if history.has_passed && group.0 > 0 {
            return Ok(());
        }
        let result = match &history.result {
            Some((at, result)) if at.elapsed() < RESULT_LIFETIME => result.clone(),
            _ => {
                // After the first check, a slow partition 0 must not delay the other groups.
                let read = || self.foreign_write(settings, 0);
                let foreign = if history.has_passed {
                    parking_lot::MutexGuard::unlocked(&mut history, read)
                } else {
                    read()
                };
                let result = foreign.and_then(|foreign| history.judge(foreign, Instant::now()));
                history.has_passed |= result.is_ok();
                history.result = Some((Instant::now(), result.clone()));
                result
            }
        };
        drop(history);
        match result {
            // Partition 0 can be offline. The number of a group is also that of its first partition.
            Err(Obstacle::Unreadable(_))
                if group.0 > 0 && self.foreign_write(settings, group.0)?.is_none() =>
            {
                Ok(())
            }
            result => result,
        }
    }

    fn foreign_write(&self, settings: &KafkaSettings, partition: u16) -> Result<Option<LastWrite>, Obstacle> {
        let last =
            last_write(&settings.client, &settings.topics, partition.into(), settings.message_bytes_max());
        let last = last.map_err(|error| {
            let reason = error.to_string();
            Obstacle::Unreadable(missing_right(&reason, "Read", &settings.topics.state()).unwrap_or(reason))
        })?;
        Ok(last.filter(|last| {
            last.writer.installation != self.own.installation && !(self.is_member)(&last.writer)
        }))
    }
}

impl Obstacle {
    fn describe(&self, topics: &Topics) -> String {
        match self {
            Self::Running(other) => other.conflict(topics),
            Self::MaybeRunning(other) => format!(
                "{} was last used by another installation, {other}; waiting {} s to confirm that it has stopped",
                topics.state(),
                ABANDONED_AFTER.as_secs()
            ),
            Self::Unreadable(reason) => format!("loading failed: {reason}"),
        }
    }
}

impl StateTopic {
    /// Whether this broker is identified, and no other installation can be running. Blocks.
    pub(super) fn is_only_installation(&self) -> bool {
        self.installation.get().is_some() && self.obstacle(PartitionGroup(0)).is_none()
    }

    fn obstacle(&self, group: PartitionGroup) -> Option<Obstacle> {
        self.installation.get()?.run(&self.settings, group).err()
    }

    /// Ends the broker if another installation runs on the topics. Blocks.
    pub(super) fn check_installation(&self, group: PartitionGroup) -> Result<(), OpenError> {
        let Some(obstacle) = self.obstacle(group) else { return Ok(()) };
        let reason = obstacle.describe(&self.settings.topics);
        if matches!(obstacle, Obstacle::Running(_)) {
            self.check.refuse(reason.clone());
        }
        Err(OpenError::Unavailable { group: group.0, reason })
    }

    /// See [`crate::KafkaStorage::wait_until_unused`].
    pub(crate) async fn wait_until_unused(self: &Arc<Self>) -> Result<(), String> {
        let mut is_waiting = false;
        while self.check.has_passed() {
            let state = Arc::clone(self);
            let checked = tokio::task::spawn_blocking(move || state.obstacle(PartitionGroup(0))).await;
            let Ok(Some(obstacle)) = checked else { break };
            let reason = obstacle.describe(&self.settings.topics);
            match obstacle {
                Obstacle::Running(_) => return Err(reason),
                _ if is_waiting => {}
                Obstacle::MaybeRunning(_) => tracing::warn!("{reason}"),
                Obstacle::Unreadable(_) => break,
            }
            is_waiting = true;
            tokio::time::sleep(RESULT_LIFETIME).await;
        }
        Ok(())
    }
}

impl History {
    fn judge(&mut self, foreign: Option<LastWrite>, now: Instant) -> Result<(), Obstacle> {
        let Some(LastWrite { writer, offset, .. }) = foreign.filter(|last| Some(last.offset) != self.adopted)
        else {
            self.watched = None;
            return Ok(());
        };
        // After a Kafka outage, the other installation needs time to write again.
        let was_interrupted = matches!(self.result, Some((_, Err(Obstacle::Unreadable(_)))));
        let (since, first_offset) = self.watched.get_or_insert((now, offset));
        if was_interrupted {
            *since = now;
        }
        if offset > *first_offset {
            return Err(Obstacle::Running(writer));
        }
        if now.duration_since(*since) < ABANDONED_AFTER {
            return Err(Obstacle::MaybeRunning(writer));
        }
        (self.watched, self.adopted) = (None, Some(offset));
        tracing::warn!(previous = %writer, "adopting the Kafka topics of an installation that has stopped");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_kafka::state_writer::Installation;

    fn other() -> Writer {
        Writer { installation: Installation::standalone(), member: "other".to_owned(), incarnation: 1 }
    }

    fn write(offset: i64) -> LastWrite {
        LastWrite { writer: other(), offset, age: Duration::MAX }
    }

    #[test]
    fn a_store_is_adopted_only_after_a_time_without_writes() {
        let start = Instant::now();
        for (offset, elapsed, expected) in [
            (7, ABANDONED_AFTER / 2, Err(Obstacle::MaybeRunning(other()))),
            (7, ABANDONED_AFTER, Ok(())),
            (8, ABANDONED_AFTER, Err(Obstacle::Running(other()))),
        ] {
            let mut history = History::default();
            assert_eq!(history.judge(Some(write(7)), start), Err(Obstacle::MaybeRunning(other())));

            assert_eq!(history.judge(Some(write(offset)), start + elapsed), expected);
        }
    }

    #[test]
    fn an_adoption_applies_to_one_record() {
        let (mut history, start) = (History::default(), Instant::now());
        history.judge(Some(write(7)), start).unwrap_err();

        let results = [7, 7, 9].map(|offset| history.judge(Some(write(offset)), start + ABANDONED_AFTER));

        assert_eq!(results, [Ok(()), Ok(()), Err(Obstacle::MaybeRunning(other()))]);
    }

    #[test]
    fn the_wait_starts_again_after_a_failed_read() {
        let (mut history, start) = (History::default(), Instant::now());
        history.judge(Some(write(7)), start).unwrap_err();
        history.result = Some((start, Err(Obstacle::Unreadable(String::new()))));

        assert_eq!(
            history.judge(Some(write(7)), start + ABANDONED_AFTER),
            Err(Obstacle::MaybeRunning(other()))
        );
    }
}
