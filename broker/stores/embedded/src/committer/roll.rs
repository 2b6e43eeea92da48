//! Seals the active segment and starts the next one.

use super::super::format::{Base, SegmentHeader};
use super::super::log::LossRequest;
use super::super::segment::Segment;
use super::{Committer, Durability, Stopped, new_salt, now_ms};
use std::sync::Arc;
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::{Bounds, Loss, ReadError};

impl Committer {
    /// Seals the active segment and begins the next; the offsets of `skipped` are given up in between. What is sealed
    /// is synced, so that only the last segment can be torn.
    pub(super) fn roll(&mut self, skipped: &[(Partition, Offset)]) -> Result<(), Stopped> {
        self.sync()?;
        let mut bases: Vec<_> = self
            .next
            .iter()
            .zip(&self.floors)
            .map(|(offset, floor)| Base { offset: *offset, floor: *floor, skipped: 0 })
            .collect();
        for (partition, until) in skipped {
            let base = &mut bases[usize::from(partition.0)];
            let more = until.saturating_sub(base.offset);
            base.skipped += more;
            base.offset += more;
        }
        let number = self.active.header.number + 1;
        let header = SegmentHeader { number, salt: new_salt(), created_ms: now_ms(), bases };
        let mut created = None;
        self.when_there_is_space(&mut Vec::new(), &mut |log| {
            created = Some(Segment::create(&log.directory, header.clone(), &log.disk, &log.metrics)?);
            Ok(())
        })?;
        let next = Arc::new(created.expect("there is space, so it was created"));
        self.next = next.header.bases.iter().map(|base| base.offset).collect();
        self.log.segments.write().push(Arc::clone(&next));
        let sealed = std::mem::replace(&mut self.active, next);
        self.batch = 0;
        // Without the index a later start makes it from the segment.
        self.when_there_is_space(&mut Vec::new(), &mut |log| sealed.seal(&log.metrics))?;
        self.remove_segments()?;
        self.plan_copying();
        Ok(())
    }

    pub(super) fn take_losses(&self) -> Vec<LossRequest> {
        std::mem::take(&mut *self.log.losses.lock())
    }

    /// Continues partitions above the offsets that the state knows and the log has lost, or may have.
    pub(super) fn skip_lost(&mut self, losses: Vec<LossRequest>) -> Result<(), Stopped> {
        let mut skipped = Vec::new();
        let mut skipped_unsynced = Vec::new();
        let mut replies = Vec::new();
        for LossRequest { partition, until, loss, reply } in losses {
            let Some(tail) = self.log.tails.get(usize::from(partition.0)) else { continue };
            let Bounds { start, end } = tail.bounds();
            if until <= end {
                // The caller may have stopped waiting.
                let _ = reply.send(Ok(()));
            } else if loss.is_none() {
                skipped_unsynced.push(partition);
                skipped.push((partition, until));
                replies.push(reply);
            } else if loss == Some(Loss::Foreseen) && self.unsynced.durability() == Durability::Fsync {
                let (partition, offset) = (partition.0, until);
                let _ = reply.send(Err(ReadError::OutOfRange { partition, offset, start, end }));
            } else {
                tracing::error!(
                    partition = partition.0,
                    lost = until - end,
                    from = end,
                    until,
                    "message log ends before the processed offset; acknowledged records were lost"
                );
                self.log.metrics.lost_offsets.inc_by(until - end);
                skipped.push((partition, until));
                replies.push(reply);
            }
        }
        if skipped.is_empty() {
            return Ok(());
        }
        let rolled = self.roll(&skipped);
        if rolled.is_ok() {
            for (partition, _) in skipped {
                let index = usize::from(partition.0);
                self.log.tails[index].skip(self.next[index]);
            }
            skipped_unsynced.into_iter().for_each(|partition| self.log.offset_skips.mark_done(partition));
        }
        for reply in replies {
            let _ = reply.send(if rolled.is_ok() { Ok(()) } else { Err(ReadError::Closed) });
        }
        rolled
    }
}
