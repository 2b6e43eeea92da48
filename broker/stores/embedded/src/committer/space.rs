//! Blocks appends until the disk has free space.

use super::super::copy_forward::Space;
use super::super::disk::is_full;
use super::super::log::{Inner, TrimRequest};
use super::{Committer, Stopped};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tidemill_store::intake::Phase;

/// Pause between two tries while the disk is full.
const FULL_PAUSE: Duration = Duration::from_secs(1);

impl Committer {
    /// Repeats `action` until the disk is not full. Meanwhile the log is congested and floors are still applied,
    /// because they make space. This includes `checked`, the trims of the batch that waits.
    pub(super) fn when_there_is_space(
        &mut self,
        checked: &mut Vec<TrimRequest>,
        action: &mut dyn FnMut(&Inner) -> io::Result<()>,
    ) -> Result<(), Stopped> {
        let log = Arc::clone(&self.log);
        let mut full = Full { log: &log, is_full: false };
        loop {
            let outcome = match self.space() {
                Space::Full => Err(io::ErrorKind::StorageFull.into()),
                Space::Ample | Space::Short => action(&log),
            };
            match outcome {
                Ok(()) => break,
                Err(error) if is_full(&error) => full.begin(),
                Err(error) => {
                    log.health.fail(format!("cannot write to {}: {error}", log.directory.display()));
                    return Err(Stopped);
                }
            }
            let trims = self.take_trims();
            checked.extend(self.check_trims(trims));
            self.apply_trims(std::mem::take(checked))?;
            log.intake.pause(FULL_PAUSE);
            if log.intake.phase() != Phase::Open || log.health.is_closed() {
                return Err(Stopped);
            }
        }
        if full.is_full {
            tracing::info!(directory = %log.directory.display(), "disk space is available again");
            // A pause can have consumed the notification for a request that is still queued.
            log.intake.poke();
        }
        Ok(())
    }

    /// Blocks the appends of a stream while the remaining space is reserved for sessions. Trims and offset skips
    /// continue.
    pub(super) fn spare_space(&mut self) -> Result<(), Stopped> {
        let Some(spared) = self.log.spared_bytes else { return Ok(()) };
        let log = Arc::clone(&self.log);
        let mut full = Full { log: &log, is_full: false };
        while log.disk.available(&log.directory).is_ok_and(|free| free < spared) {
            full.begin();
            self.turn(Vec::new(), self.take_trims(), self.take_losses(), Phase::Open)?;
            self.sync()?;
            if self.copying.is_none() && !self.is_removing {
                log.intake.pause(FULL_PAUSE);
            }
            if log.intake.phase() != Phase::Open || log.is_closed() {
                return Err(Stopped);
            }
        }
        Ok(())
    }

    /// How much is free. A file system that does not tell is written to until it refuses.
    pub(super) fn space(&self) -> Space {
        let reserved = self.budget.reserved_bytes;
        match self.log.disk.available(&self.log.directory) {
            Ok(free) if free < reserved => Space::Full,
            Ok(free) if free < reserved.saturating_add(self.log.spared_bytes.unwrap_or(reserved)) => {
                Space::Short
            }
            Ok(_) | Err(_) => Space::Ample,
        }
    }
}

/// Shows in log, metrics and back-pressure that the disk is full, until it is dropped.
struct Full<'a> {
    log: &'a Inner,
    is_full: bool,
}

impl Full<'_> {
    fn begin(&mut self) {
        // Set before the stall, so that the metric shows the cause as soon as the log is congested.
        // Repeated, because another log that no longer waits has set it to 0.
        self.log.metrics.waits_for_space.set(1);
        if !self.is_full {
            let directory = &self.log.directory;
            tracing::error!(directory = %directory.display(), "disk is full; durable publishes are blocked");
            self.log.intake.congestion.stall();
        }
        self.is_full = true;
    }
}

impl Drop for Full<'_> {
    fn drop(&mut self) {
        if self.is_full {
            self.log.metrics.waits_for_space.set(0);
            self.log.intake.congestion.unstall();
        }
    }
}
