//! Decides which archive files are written and deleted. A partition deletes only files that its state lists, because a
//! copy of the state, such as a backup, has the same identity and uses the same archive.

use super::{HOUR_MS, StreamPartition};
use crate::partition::Offset;
use crate::stream::key::Part;
use crate::stream::manifest::Block;
use crate::stream::segment::{Segment, SegmentName};
use crate::time::Now;
use std::collections::{BTreeMap, BTreeSet};

/// The temporary file of an unfinished upload is deleted at this age.
pub const GRACE_MS: u64 = 24 * HOUR_MS;
/// An upload that has timed out may still complete, so the name of an absent file is kept for this long.
const LATE_UPLOAD_MS: u64 = HOUR_MS;

#[derive(Debug, Default)]
pub(super) struct Files {
    /// Files that end at or below this offset may be older than the records of uploads.
    pub(super) tracked_from: Offset,
    pub(super) unlisted: BTreeMap<SegmentName, Unlisted>,
    is_sweep_due: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Unlisted {
    /// The upload has failed, or retention has dropped the segment. Otherwise the outcome of the upload is unknown, and
    /// the original of this state may have committed it.
    pub(super) is_discarded: bool,
    /// By the monotonic clock.
    since_ms: u64,
}

/// The result of comparing a listing of the archive with the state.
#[derive(Debug, Default)]
pub struct Sweep {
    /// May be deleted once all changes up to the making of this value are committed and synced.
    pub deletable: Vec<String>,
    /// Segments of this partition that another copy of the state has written. While there are any, nothing is deletable.
    pub unknown: Vec<SegmentName>,
    finished: Vec<SegmentName>,
}

impl Files {
    pub(super) fn insert(&mut self, name: SegmentName, is_discarded: bool, now: Now) {
        self.unlisted.insert(name, Unlisted { is_discarded, since_ms: now.monotonic_ms });
    }
}

impl StreamPartition {
    /// The blocks of the next segment, if one is due, and that segment without its seal. `number` is random.
    #[must_use]
    pub fn plan_segment(&self, epoch: u32, number: u32) -> Option<(Vec<Block>, Segment)> {
        let blocks = self.manifest.plan(&self.rules.archive?, self.now.unix_ms)?;
        let Block { end, last, .. } = *blocks.last()?;
        let name = SegmentName { first: self.seam(), end, epoch, identity: self.identity, number };
        let messages = blocks.iter().map(|block| block.messages).sum();
        Some((blocks, Segment { name, seal: Default::default(), messages, last }))
    }

    /// The upload may start when this is committed and synced.
    pub fn begin_upload(&mut self, name: SegmentName) {
        self.files.insert(name, false, self.now);
        self.changed.insert(Part::Unlisted(name));
    }

    /// The segment is written, and was read back.
    pub fn handle_archived(&mut self, segment: Segment) {
        if segment.name.first != self.seam() {
            return self.discard_file(segment.name);
        }
        self.manifest.add(segment, self.now.unix_ms, &mut self.changed);
        self.forget_file(segment.name);
    }

    /// The next sweep deletes this file. It must not be in the manifest.
    pub fn discard_file(&mut self, name: SegmentName) {
        self.files.insert(name, true, self.now);
        self.files.is_sweep_due = true;
        self.changed.insert(Part::Unlisted(name));
    }

    fn forget_file(&mut self, name: SegmentName) {
        self.changed.extend(self.files.unlisted.remove(&name).map(|_| Part::Unlisted(name)));
    }

    /// Whether a file was discarded since the last call.
    pub fn poll_sweep_due(&mut self) -> bool {
        std::mem::take(&mut self.files.is_sweep_due)
    }

    /// The segments of the manifest, except those that were given up as lost.
    pub fn readable_segments(&self) -> impl Iterator<Item = &Segment> {
        self.manifest.segments.values().filter(|segment| !self.is_lost(segment))
    }

    /// Whether all of `segment` was given up.
    #[must_use]
    pub fn is_lost(&self, Segment { name, .. }: &Segment) -> bool {
        self.losses.count(name.first..name.end) == name.end - name.first
    }

    /// `listed` has the name and modification time of each file. The caller writes no segment until the sweep is over.
    #[must_use]
    pub fn plan_sweep<'a>(&self, listed: impl IntoIterator<Item = (&'a str, u64)>) -> Sweep {
        let (mut sweep, mut present) = (Sweep::default(), BTreeSet::new());
        let is_expired = |name: &SegmentName| name.end <= self.manifest.edges.start;
        for (file, modified_ms) in listed {
            let Some(name) = SegmentName::parse(file).filter(|name| name.identity == self.identity) else {
                continue;
            };
            if file != name.to_string() {
                let is_old = self.trusted_ms().saturating_sub(modified_ms) >= GRACE_MS;
                sweep.deletable.extend(is_old.then(|| file.to_owned()));
                continue;
            }
            present.insert(name);
            let unlisted = self.files.unlisted.get(&name);
            if self.manifest.segments.get(&name.first).is_some_and(|segment| segment.name == name) {
                continue;
            }
            if unlisted.is_none() && name.end > self.files.tracked_from {
                sweep.unknown.push(name);
            } else if is_expired(&name) || unlisted.is_some_and(|file| file.is_discarded) {
                sweep.deletable.push(file.to_owned());
                sweep.finished.push(name);
            }
        }
        if !sweep.unknown.is_empty() {
            sweep = Sweep { unknown: sweep.unknown, ..Sweep::default() };
        }
        let absent = self.files.unlisted.iter().filter(|(name, file)| {
            !present.contains(name) && self.now.monotonic_ms.saturating_sub(file.since_ms) >= LATE_UPLOAD_MS
        });
        sweep.finished.extend(absent.map(|(name, _)| *name));
        sweep
    }

    /// The deletable files are deleted.
    pub fn handle_swept(&mut self, sweep: &Sweep) {
        sweep.finished.iter().for_each(|name| self.forget_file(*name));
    }
}
