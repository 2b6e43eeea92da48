//! The state writes of a stream partition.

use super::{Head, StreamPartition};
use crate::stream::field::Field;
use crate::stream::key::Part;
use crate::stream::manifest::Block;
use bytes::Bytes;

impl StreamPartition {
    #[must_use]
    pub fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    /// What has changed; all of it goes into one commit. `None` deletes.
    pub fn poll_writes(&mut self) -> Vec<(Part, Option<Bytes>)> {
        // An empty commit might not show that this owner is fenced.
        if self.changed.is_empty() {
            self.changed.insert(Part::Head);
        }
        std::mem::take(&mut self.changed).into_iter().map(|part| (part.clone(), self.value(&part))).collect()
    }

    fn value(&self, part: &Part) -> Option<Bytes> {
        match part {
            Part::Head => {
                let Self { identity, shape, is_end_lost, open: Block { end: folded, last, .. }, .. } = *self;
                let (edges, appenders) = (self.manifest.edges, self.appenders.clone());
                Some(Head { identity, shape, folded, last, edges, appenders, is_end_lost }.to_bytes())
            }
            Part::Block(first) if *first == self.open.first => Some(self.open.to_bytes()),
            Part::Block(first) => self.manifest.blocks.get(first).map(Field::to_bytes),
            Part::Segment(first) => self.manifest.segments.get(first).map(Field::to_bytes),
            Part::RecentIds(first) => self.ids.chunk(*first).map(Field::to_bytes),
            Part::Consumer(name) => self.consumers.get(name).map(Field::to_bytes),
            Part::Filter(id) => self.filters.value(*id),
            Part::Topics(first) => self.topics.blooms.get(first).map(Field::to_bytes),
            Part::Sent => Some(self.buffer.sent.to_bytes()),
            Part::Bridge => self.buffer.bridge_value.clone(),
            Part::TrackedFrom => Some(self.files.tracked_from.to_bytes()),
            Part::Unlisted(name) => self.files.unlisted.get(name).map(|file| file.is_discarded.to_bytes()),
            Part::Gap(first) => self.losses.gaps.get(first).map(Field::to_bytes),
            Part::Shift(first) => self.losses.shifts.get(first).map(Field::to_bytes),
            Part::Notice(name) => self.notices.get(name).map(Field::to_bytes),
        }
    }
}
