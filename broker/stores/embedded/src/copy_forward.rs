//! Decides when the live records of the oldest segment are copied to the active segment.
//!
//! Segments are deleted in order. Without copying, one record of a slow queue would keep its segment and all later
//! segments on disk.
//!
//! The thresholds limit write amplification. Between two copies of a record, all segments that existed at the first
//! copy are deleted.
//! - With [`LOG_SHARE`], at most a fifth of their bytes is copied, and at least four fifths are freed.
//! - With [`SEGMENT_SHARE`], at most an eighth of a segment is copied, and at least seven eighths are freed.
//!
//! In the long run, at most 0.25 bytes are therefore copied for each appended byte. While disk space is low, the limit
//! is 1 byte.

use super::segments::SpaceUsage;

/// With no more sealed segments than this nothing is copied: they will probably be trimmed soon.
const SEALED_MIN: usize = 4;
/// The oldest segment is copied when at most this part of it is live.
const SEGMENT_SHARE: u64 = 8;
/// It is copied however much of it is live when at most this part of the whole log is.
const LOG_SHARE: u64 = 5;
/// While the disk is short, both are this.
const SHARE_SHORT: u64 = 2;

/// How much is free on the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Space {
    Ample,
    /// Appends will soon have to wait.
    Short,
    /// Appends wait, or a copy would make them.
    Full,
}

/// Whether the oldest segment is to be copied.
pub(super) fn should_copy(usage: &SpaceUsage, space: Space) -> bool {
    let at_most = |part: u64, share: u64, whole: u64| part.saturating_mul(share) <= whole;
    let (sealed_min, segment_share, log_share) = match space {
        Space::Ample => (SEALED_MIN, SEGMENT_SHARE, LOG_SHARE),
        Space::Short => (0, SHARE_SHORT, SHARE_SHORT),
        Space::Full => return false,
    };
    usage.sealed > sealed_min
        && (at_most(usage.oldest_live_bytes, segment_share, usage.oldest_bytes)
            || at_most(usage.live_bytes, log_share, usage.bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(sealed: usize, live_bytes: u64, oldest_live_bytes: u64) -> SpaceUsage {
        SpaceUsage { sealed, bytes: 1_000, live_bytes, oldest_bytes: 160, oldest_live_bytes }
    }

    #[test]
    fn the_oldest_of_more_than_four_sealed_segments_is_copied_when_little_of_it_or_of_the_log_is_live() {
        let cases = [
            (usage(4, 20, 20), Space::Ample, false),
            (usage(5, 900, 20), Space::Ample, true),
            (usage(5, 900, 21), Space::Ample, false),
            (usage(5, 200, 160), Space::Ample, true),
            (usage(5, 201, 160), Space::Ample, false),
            (usage(1, 900, 80), Space::Short, true),
            (usage(1, 500, 160), Space::Short, true),
            (usage(1, 501, 81), Space::Short, false),
            (usage(0, 0, 0), Space::Short, false),
            (usage(9, 0, 0), Space::Full, false),
        ];

        for (usage, space, expected) in cases {
            assert_eq!(should_copy(&usage, space), expected, "{usage:?} {space:?}");
        }
    }
}
