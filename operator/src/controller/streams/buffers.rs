//! Decides which buffers the stream catalog has. Pure.
//!
//! A buffer is released no later than the first config file with its bridge. It can be deleted after the last such file.

use crate::controller::dereference::Observed;
use crate::controller::streams::{Catalogs, STREAMS_FILE};
use crate::controller::validate::ValidatedCluster;
use tidemill_contract::bridges::buffer_name;
use tidemill_contract::config::ConfigError;
use tidemill_contract::streams::{Catalog, Stream, check_all};
use tidemill_contract::yaml::parse_config;

/// Checks the bridges of the spec against its streams and against the existing streams and buffers.
pub(crate) fn check_buffers(
    cluster: &ValidatedCluster,
    observed: &Observed,
    catalogs: &Catalogs,
) -> Result<(), ConfigError> {
    let streams = &cluster.streams.definitions;
    let of_spec = Catalog::default().changed_to(streams, 0)?;
    for bridge in &cluster.config.bridges {
        bridge.check_against(&of_spec)?;
        // A buffer that was never released has no messages, so it can be removed from its bridge.
        if bridge.buffer_stream().is_some() || catalogs.is_released(&buffer_name(&bridge.name)) {
            bridge.check_against(&catalogs.next)?;
        }
    }
    check_all(
        streams.iter().chain(&wanted_buffers(cluster, observed, catalogs)),
        cluster.config.partition_count(),
    )
}

/// The buffers of the selected bridges, and the existing buffers that must not be deleted yet.
pub(super) fn wanted_buffers(
    cluster: &ValidatedCluster,
    observed: &Observed,
    catalogs: &Catalogs,
) -> Vec<Stream> {
    let selected = cluster.config.buffer_streams();
    let is_pending = selected.iter().any(|buffer| !catalogs.is_released(&buffer.name));
    let must_stay = |name: &str| {
        cluster.bridges.rejection.is_some()
            || (catalogs.is_released(name) && (is_pending || is_in_config_file(cluster, observed, name)))
    };
    let existing = catalogs.next.streams.iter().map(|made| &made.definition);
    let kept = existing
        .filter(|stream| {
            stream.buffer_of().is_some() && selected.iter().all(|buffer| buffer.name != stream.name)
        })
        .filter(|buffer| must_stay(&buffer.name));
    selected.iter().chain(kept).cloned().collect()
}

/// A file that cannot be parsed may have the buffer.
fn is_in_config_file(cluster: &ValidatedCluster, observed: &Observed, buffer: &str) -> bool {
    let files = observed.access.config_maps.get(&cluster.config_map()).and_then(|map| map.data.as_ref());
    files.into_iter().flatten().filter(|(name, _)| *name != STREAMS_FILE).any(|(_, text)| {
        parse_config(text)
            .ok()
            .is_none_or(|config| config.buffer_streams().iter().any(|it| it.name == buffer))
    })
}
