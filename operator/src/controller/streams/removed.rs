//! Streams and buffers that the spec no longer has. They stay in the catalog until an annotation lists their IDs. Pure.
//!
//! A recreated stream has a new ID, so an annotation that is left on the resource cannot delete it.

use super::Catalogs;
use crate::controller::validate::ValidatedCluster;
use tidemill_contract::streams::{Catalog, MadeStream, Stream};

/// The streams that stay although `wanted` lacks them. A stream that was never released has no messages, and does not stay.
pub(super) fn kept<'a>(
    cluster: &ValidatedCluster,
    catalogs: &'a Catalogs,
    wanted: &[Stream],
) -> Vec<&'a MadeStream> {
    let is_kept = |made: &&MadeStream| {
        catalogs.is_released(&made.definition.name)
            && wanted.iter().all(|stream| stream.name != made.definition.name)
            && !cluster.streams_to_delete.contains(&made.id())
    };
    catalogs.next.streams.iter().filter(is_kept).collect()
}

/// The IDs for `status.removedStreams`. They include deletions that are not released yet.
pub(super) fn ids(cluster: &ValidatedCluster, catalogs: &Catalogs) -> Vec<String> {
    let specified = [cluster.config.buffer_streams(), cluster.streams.definitions.clone()].concat();
    let is_removed = |made: &&MadeStream| specified.iter().all(|stream| stream.name != made.definition.name);
    catalogs.released.streams.iter().filter(is_removed).map(MadeStream::id).collect()
}

/// Applies `tidemill.dev/restore-streams`. The replaced generation keeps its messages until its ID is listed for deletion.
pub(super) fn restore(cluster: &ValidatedCluster, catalog: &mut Catalog, revision_min: u64) {
    let before = catalog.revision;
    for id in &cluster.streams_to_restore {
        catalog.restore(id);
        let restored = catalog.streams.iter().find(|made| made.generation > 0 && made.id() == *id);
        let Some(replaced) = restored.map(|made| MadeStream { generation: 0, ..made.clone() }) else {
            continue;
        };
        if cluster.streams_to_delete.contains(&replaced.id())
            && catalog.deleted.iter().all(|made| made.id() != replaced.id())
        {
            catalog.deleted.push(replaced);
            catalog.revision += 1;
        }
    }
    if catalog.revision > before {
        catalog.revision = catalog.revision.max(revision_min);
    }
}
