//! The streams that have state but no definition.

use super::definition::rules;
use bytes::Bytes;
use std::collections::BTreeMap;
use tidemill_contract::streams::Stream;
use tidemill_core::partition::Partition;
use tidemill_core::stream::key::Part;
use tidemill_core::stream::partition::StreamPartition;
use tidemill_core::time::Now;

/// For each stream ID, the state entries that show its fixed settings.
#[derive(Debug, Clone, Default)]
pub(crate) struct UndefinedStreams(BTreeMap<String, Vec<(Part, Bytes)>>);

impl UndefinedStreams {
    /// Adds the state of one partition.
    pub(super) fn add(&mut self, id: &str, entries: &[(Part, Bytes)]) {
        let head = entries.iter().find(|(part, _)| matches!(part, Part::Head));
        let segment = entries.iter().find(|(part, _)| matches!(part, Part::Segment(_)));
        self.0.entry(id.to_owned()).or_default().extend(head.into_iter().chain(segment).cloned());
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The ID of the stored stream that `stream` continues. Fails if its fixed settings differ.
    pub(crate) fn continued_by(&self, stream: &Stream, partitions_max: u16) -> Result<Option<&str>, String> {
        let Some((id, entries)) = self.0.iter().find(|(id, _)| id.split('.').next() == Some(&stream.name))
        else {
            return Ok(None);
        };
        let fits = |partitions: &u16| {
            let rules = rules(&Stream { partitions: *partitions, ..stream.clone() }, usize::MAX);
            let now = Now { unix_ms: 0, monotonic_ms: 0 };
            StreamPartition::load(Partition(0), entries.clone(), rules, 0, now)
                .ok()
                .is_none_or(|stored| stored.fits_rules())
        };
        match std::iter::once(stream.partitions).chain(1..=partitions_max).find(fits) {
            Some(partitions) if partitions == stream.partitions => Ok(Some(id)),
            Some(partitions) => {
                Err(format!("the stored stream of this name requires partitions: {partitions}"))
            }
            None => Err("the stored stream of this name has another key, or has an archive".to_owned()),
        }
    }
}
