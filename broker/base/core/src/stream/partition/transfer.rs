//! Moves a stream partition to another log. Offsets, timestamps, tokens and consumers stay valid.

use super::StreamPartition;
use crate::partition::Offset;
use crate::stream::key::Part;
use crate::stream::manifest::Block;
use crate::stream::repeats::Appenders;

impl StreamPartition {
    /// Closes the growing block, and returns the blocks in order. It omits those that a bridge has sent.
    pub fn export_blocks(&mut self) -> Vec<Block> {
        self.close_block();
        self.manifest.blocks.values().filter(|block| block.end > self.buffer.sent).cloned().collect()
    }

    /// The start of the first accepted gap at or after `offset`, or [`Offset::MAX`].
    #[must_use]
    pub fn next_gap(&self, offset: Offset) -> Offset {
        self.losses.gaps.range(offset..).next().map_or(Offset::MAX, |(first, _)| *first)
    }

    /// Continues on a log that ends at `log_end`. The caller has archived the blocks, or appends their messages again.
    pub fn replace_log(&mut self, log_end: Offset, is_buffer: bool) {
        self.handle_end(log_end);
        self.close_block();
        let folded = self.folded();
        self.changed.extend(std::mem::take(&mut self.manifest.blocks).into_keys().map(Part::Block));
        self.changed.extend(std::mem::take(&mut self.losses.shifts).into_keys().map(Part::Shift));
        self.changed.extend(std::mem::take(&mut self.files.unlisted).into_keys().map(Part::Unlisted));
        self.manifest.edges.seam = folded;
        if self.manifest.segments.is_empty() {
            self.manifest.edges.start = folded;
        }
        if is_buffer {
            self.buffer.sent = folded;
            self.changed.insert(Part::Sent);
        }
        self.losses.shifts.insert(folded, folded - log_end);
        (self.files.tracked_from, self.appenders) = (folded, Appenders::default());
        self.changed.extend([Part::Head, Part::Shift(folded), Part::TrackedFrom]);
    }
}
