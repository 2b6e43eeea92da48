//! Indexes a corrupt segment of a stream, so that its intact records stay readable. The segment is not changed.

use super::disk::{Disk, FileAt};
use super::format::{FrameBody, RunKind};
use super::inspect::walk::{Step, Walk};
use super::segment::{PlacedRecord, Runs, Segment};
use std::io::{self, Read};
use tidemill_core::partition::Offset;

/// Returns the runs and the floor of each partition. The offset of a corrupt record gets the position of the corruption, so
/// that reading it fails.
pub(super) fn salvage(segment: &Segment, disk: &dyn Disk) -> io::Result<(Runs, Vec<Offset>)> {
    let (header, mut bytes) = (&segment.header, Vec::new());
    FileAt { disk, file: &*segment.file()?, position: 0 }.read_to_end(&mut bytes)?;
    let mut runs = Runs::new(header);
    let mut floors: Vec<_> = header.bases.iter().map(|base| base.floor).collect();
    // The positions of a partition must not decrease.
    let (mut corrupt_at, mut last_positions) = (0, vec![0; floors.len()]);
    for step in Walk::new(&bytes, header) {
        let (range, frame) = match step {
            Step::Frame(range, frame, _) => (range, frame),
            Step::Damage(range, _) => {
                corrupt_at = u32::try_from(range.start).map_err(io::Error::other)?;
                continue;
            }
        };
        let (partition, offset) = (frame.partition, frame.offset);
        let position = u32::try_from(range.start).map_err(io::Error::other)?;
        let record =
            PlacedRecord { partition, kind: RunKind::Own, offset, position, bytes: range.end - range.start };
        match frame.body {
            FrameBody::Floor => {
                let floor = &mut floors[usize::from(partition.0)];
                *floor = offset.max(*floor);
            }
            FrameBody::Copy { .. } => runs.push(PlacedRecord { kind: RunKind::Copied, ..record }),
            FrameBody::Record { .. } => {
                // A segment has fewer records than bytes.
                let next = runs.next(partition).filter(|next| (*next..next + range.end).contains(&offset));
                let Some(next) = next else { continue };
                let last = std::mem::replace(&mut last_positions[usize::from(partition.0)], position);
                for offset in next..offset {
                    runs.push(PlacedRecord { offset, position: corrupt_at.max(last), bytes: 0, ..record });
                }
                runs.push(record);
            }
        }
    }
    Ok((runs, floors))
}
