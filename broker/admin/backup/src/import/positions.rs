//! Moves the positions of inbound Kafka routes. A route has one slot for each partition of the store.

use crate::chunks::Item;
use anyhow::Result;
use std::collections::BTreeMap;
use tidemill_core::partition::Partitioning;
use tidemill_core::stream::field::Field;
use tidemill_core::stream::key::{Address, Part, StreamKey};
use tidemill_core::transfer::Write;

/// The encoding of a slot in the crate `bridges`: the topic ID, whether it is paused, and the offsets.
type Slot = ((Option<String>, bool), BTreeMap<u16, u64>);

pub(super) fn reassign(items: Vec<Item>, partitioning: Partitioning) -> Result<Vec<Write>> {
    let (mut routes, mut writes) = (BTreeMap::<_, Slot>::new(), Vec::new());
    for (key, value) in items {
        let ((topic_id, is_paused), offsets) = Slot::from_bytes(value)?;
        let (merged, all) = routes.entry(StreamKey::decode(key)?.address.stream).or_default();
        if all.is_empty() {
            merged.0.clone_from(&topic_id);
        }
        merged.1 |= is_paused;
        // A partition without an offset is read from its start.
        all.extend(offsets.into_iter().filter(|_| merged.0 == topic_id));
    }
    for (stream, (head, offsets)) in routes {
        for partition in partitioning.partitions() {
            let (address, mut own) = (Address { stream: stream.clone(), partition }, offsets.clone());
            own.retain(|source, _| source % partitioning.partition_count() == partition.0);
            writes.push((
                address.home(partitioning),
                StreamKey { address, part: Part::Bridge }.encode(),
                (head.clone(), own).to_bytes(),
            ));
        }
    }
    Ok(writes)
}
