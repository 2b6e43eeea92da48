//! The runs that were used last, of all streams together. A run never changes, wherever it was read.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidemill_core::partition::Offset;
use tidemill_core::stream::entry::Run;

/// Beyond this, the runs go that were not used for longest.
const BYTES_MAX: usize = 96 << 20;

/// The number of a served partition, and the first offset of a run.
type Key = (u64, Offset);

#[derive(Default)]
pub(super) struct Cache(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    runs: BTreeMap<Key, Slot>,
    by_use: BTreeMap<u64, Key>,
    uses: u64,
    bytes: usize,
}

struct Slot {
    run: Arc<Run>,
    bytes: usize,
    used: u64,
}

impl Cache {
    pub(super) fn get(&self, partition: u64, offset: Offset) -> Option<Arc<Run>> {
        let Kept { runs, by_use, uses, .. } = &mut *self.0.lock();
        let (key, slot) = runs
            .range_mut((partition, 0)..=(partition, offset))
            .next_back()
            .filter(|(_, slot)| offset < slot.run.offsets.end)?;
        *uses += 1;
        by_use.remove(&std::mem::replace(&mut slot.used, *uses));
        by_use.insert(*uses, *key);
        Some(Arc::clone(&slot.run))
    }

    pub(super) fn insert(&self, partition: u64, run: Arc<Run>) {
        let (key, bytes) = ((partition, run.offsets.start), run.held_bytes());
        // Freed after the lock.
        let mut gone = Vec::new();
        let mut kept = self.0.lock();
        // A row group takes the place of its blocks.
        while let Some((&inside, _)) = kept.runs.range(key..(partition, run.offsets.end)).next() {
            gone.push(kept.remove(inside));
        }
        while kept.bytes + bytes > tidemill_runtime::memory::scaled(BYTES_MAX)
            && let Some((_, oldest)) = kept.by_use.pop_first()
        {
            gone.push(kept.remove(oldest));
        }
        kept.uses += 1;
        kept.bytes += bytes;
        let used = kept.uses;
        kept.by_use.insert(used, key);
        kept.runs.insert(key, Slot { run, bytes, used });
    }

    pub(super) fn clear(&self, partition: u64) {
        let mut kept = self.0.lock();
        while let Some((&key, _)) = kept.runs.range((partition, 0)..=(partition, Offset::MAX)).next() {
            kept.remove(key);
        }
    }
}

impl Kept {
    fn remove(&mut self, key: Key) -> Option<Slot> {
        let slot = self.runs.remove(&key)?;
        self.by_use.remove(&slot.used);
        self.bytes -= slot.bytes;
        Some(slot)
    }
}
