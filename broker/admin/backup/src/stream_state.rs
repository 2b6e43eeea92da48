//! The state of a stream partition outside of an owner.

use crate::chunks::Item;
use anyhow::Result;
use bytes::Bytes;
use std::collections::BTreeMap;
use tidemill_contract::streams::Stream;
use tidemill_core::stream::key::{Address, Part, StreamKey};
use tidemill_core::stream::partition::StreamPartition;
use tidemill_core::time::Now;
use tidemill_runtime::clock::unix_ms;
use tidemill_runtime::random::random_u64;
use tidemill_streams::owner::definition::rules;

pub(crate) struct StreamState {
    pub(crate) address: Address,
    pub(crate) partition: StreamPartition,
    parts: BTreeMap<Part, Bytes>,
}

impl StreamState {
    pub(crate) fn load(definition: &Stream, address: Address, parts: Vec<(Part, Bytes)>) -> Result<Self> {
        let (rules, now) = (rules(definition, usize::MAX), Now { unix_ms: unix_ms(), monotonic_ms: 0 });
        let partition =
            StreamPartition::load(address.partition, parts.clone(), rules, random_u64() as u32, now)?;
        Ok(Self { address, partition, parts: parts.into_iter().collect() })
    }

    /// All entries, with the changes since the load.
    pub(crate) fn into_items(mut self) -> Vec<Item> {
        for (part, value) in self.partition.poll_writes() {
            self.parts.remove(&part);
            self.parts.extend(value.map(|value| (part, value)));
        }
        self.parts
            .into_iter()
            .map(|(part, value)| (StreamKey { address: self.address.clone(), part }.encode(), value))
            .collect()
    }
}
