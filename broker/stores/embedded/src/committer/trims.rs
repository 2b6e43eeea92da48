//! Applies new trim points, and deletes unneeded segments.

use super::super::log::TrimRequest;
use super::{Committer, Stopped};
use std::sync::Arc;
use tidemill_store::{Bounds, ReadError};

/// Most segments that one turn removes. Appends wait meanwhile, and removing a file can take long.
const REMOVED_PER_TURN: usize = 8;

impl Committer {
    pub(super) fn take_trims(&self) -> Vec<TrimRequest> {
        std::mem::take(&mut *self.log.trims.lock())
    }

    /// Answers requests whose floor is out of range or changes nothing; returns the others, whose floors are taken.
    pub(super) fn check_trims(&mut self, trims: Vec<TrimRequest>) -> Vec<TrimRequest> {
        let mut moving = Vec::new();
        for trim in trims {
            let partition = usize::from(trim.partition.0);
            let Some(tail) = self.log.tails.get(partition) else { continue };
            let Bounds { start, end } = tail.bounds();
            let floor = &mut self.floors[partition];
            if trim.floor > end {
                let (partition, offset) = (trim.partition.0, trim.floor);
                let error = ReadError::OutOfRange { partition, offset, start, end };
                answer(trim, Err(error));
            } else if trim.floor <= *floor {
                answer(trim, Ok(()));
            } else {
                *floor = trim.floor;
                moving.push(trim);
            }
        }
        moving
    }

    pub(super) fn apply_trims(&mut self, trims: Vec<TrimRequest>) -> Result<(), Stopped> {
        if trims.is_empty() {
            return Ok(());
        }
        for trim in &trims {
            self.log.tails[usize::from(trim.partition.0)].trim(trim.floor);
        }
        self.log.segments.write().trim_copies(&self.floors);
        if let Err(stopped) = self.remove_segments() {
            super::refuse_trims(trims);
            return Err(stopped);
        }
        self.plan_copying();
        for trim in trims {
            answer(trim, Ok(()));
        }
        Ok(())
    }

    /// Removes the oldest segment as long as every floor is at or beyond the beginning of the next one, at most
    /// [`REMOVED_PER_TURN`] times.
    pub(super) fn remove_segments(&mut self) -> Result<(), Stopped> {
        self.is_removing = false;
        for _ in 0..REMOVED_PER_TURN {
            let oldest = {
                let segments = self.log.segments.read();
                let Some((oldest, next)) = segments.oldest_sealed() else { return Ok(()) };
                if next.header.bases.iter().zip(&self.floors).any(|(base, floor)| base.offset > *floor) {
                    return Ok(());
                }
                Arc::clone(oldest)
            };
            // Floors and copies must be on the disk before the segment that they replace is gone.
            self.sync()?;
            self.log.segments.write().remove_oldest();
            if self.copying.as_ref().is_some_and(|copying| copying.is_of(&oldest)) {
                self.copying = None;
            }
            // A file that stays is removed after the next start or by the administrator; nothing reads it.
            if let Err(error) = oldest.remove() {
                tracing::warn!(segment = %oldest.path.display(), %error, "cannot remove an unused segment");
            }
        }
        self.is_removing = true;
        Ok(())
    }
}

pub(super) fn answer(trim: TrimRequest, result: Result<(), ReadError>) {
    // Who asked may have stopped waiting; the floor counts anyway.
    let _ = trim.reply.send(result);
}
