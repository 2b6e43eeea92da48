//! All streams of a cluster at one revision: the content of `streams.yaml`.

use super::{STREAMS_MAX, Stream, check_all};
use crate::config::ConfigError;
use serde::{Deserialize, Serialize};

/// Brokers go by the catalog with the highest revision that any of them has.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Catalog {
    /// Rises with each change.
    pub revision: u64,
    /// Those that are served.
    pub streams: Vec<MadeStream>,
    /// The last 256 that were deleted. Only a stream that is named here loses its messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted: Vec<MadeStream>,
}

/// A stream, told apart from former ones of its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MadeStream {
    /// 0 for the first of its name, else the revision that made it.
    #[serde(default)]
    pub generation: u64,
    /// As it was last given.
    pub definition: Stream,
}

impl MadeStream {
    /// Names its log, its state and its folder in the archive: `chat`, or `chat.7` after an earlier `chat`. So a stream can be
    /// made again while the former one is still being deleted.
    #[must_use]
    pub fn id(&self) -> String {
        match self.generation {
            0 => self.definition.name.clone(),
            generation => format!("{}.{generation}", self.definition.name),
        }
    }
}

impl Catalog {
    /// The stream that is served under `name`.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&MadeStream> {
        self.streams.iter().find(|made| made.definition.name == name)
    }

    /// The catalog that serves `wanted` and has deleted all others. If that is a change, its revision is higher, and at least
    /// `revision_min`.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] for a change of what is fixed.
    pub fn changed_to(&self, wanted: &[Stream], revision_min: u64) -> Result<Self, ConfigError> {
        let revision = revision_min.max(self.revision.saturating_add(1));
        let mut streams = Vec::new();
        for definition in wanted {
            let generation = match self.get(&definition.name) {
                Some(MadeStream { generation, definition: before }) => {
                    definition.hold([
                        (
                            "name",
                            before.buffer_of() == definition.buffer_of(),
                            "a stream and the buffer of a bridge cannot have the same name",
                        ),
                        (
                            "partitions",
                            before.partitions == definition.partitions,
                            "cannot be changed after the stream is created",
                        ),
                        (
                            "key",
                            before.key == definition.key,
                            "cannot be changed after the stream is created",
                        ),
                        (
                            "tenant",
                            before.tenant == definition.tenant,
                            "cannot be changed after the stream is created",
                        ),
                        (
                            "archive",
                            before.archive.is_none() || definition.archive.is_some(),
                            "cannot be removed from an existing stream",
                        ),
                    ])?;
                    *generation
                }
                None if self.deleted.iter().any(|made| made.definition.name == definition.name) => revision,
                None => 0,
            };
            streams.push(MadeStream { generation, definition: definition.clone() });
        }
        streams.sort_by(|one, other| one.definition.name.cmp(&other.definition.name));
        if streams == self.streams {
            return Ok(self.clone());
        }
        let gone =
            self.streams.iter().filter(|made| wanted.iter().all(|one| one.name != made.definition.name));
        let mut deleted: Vec<_> = self.deleted.iter().chain(gone).cloned().collect();
        deleted.drain(..deleted.len().saturating_sub(STREAMS_MAX));
        Ok(Self { revision, streams, deleted })
    }

    /// Makes a stream of the first generation continue the stored stream `id`, such as `chat.7`. Returns the replaced entry.
    pub fn restore(&mut self, id: &str) -> Option<MadeStream> {
        let (name, generation) =
            id.split_once('.').filter(|_| self.deleted.iter().all(|made| made.id() != id))?;
        let generation = generation.parse::<u32>().ok().filter(|generation| *generation > 0)?.into();
        let made = self.streams.iter_mut().find(|made| made.id() == name)?;
        let replaced = made.clone();
        (made.generation, self.revision) = (generation, self.revision.max(generation).saturating_add(1));
        Some(replaced)
    }

    /// Checks it for a cluster with `partitions_max` partitions.
    ///
    /// # Errors
    ///
    /// The first [`ConfigError`].
    pub fn check(&self, partitions_max: u16) -> Result<(), ConfigError> {
        check_all(self.streams.iter().map(|made| &made.definition), partitions_max)?;
        self.deleted.iter().try_for_each(|gone| {
            gone.definition.check(partitions_max)?;
            let is_served = self.streams.iter().any(|made| made.id() == gone.id());
            gone.definition.hold([("generation", !is_served, "is also listed as deleted")])
        })
    }
}
