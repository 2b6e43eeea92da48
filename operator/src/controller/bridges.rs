//! Decides whether the brokers get the bridges of the spec or keep the previous ones. Pure.

use crate::controller::broker_config::bridges::COPY_SUFFIX;
use crate::controller::dereference::Observed;
use crate::controller::dereference::access::ObservedAccess;
use crate::controller::plan::config_files::template_config;
use crate::controller::streams::{buffers, stored};
use crate::controller::validate::{Refusal, ValidatedCluster};
use serde_json::json;

// Reasons of the condition `BridgesReady`.
pub(crate) const BUFFER_NOT_READY: &str = "BufferNotReady";
pub(crate) const SECRET_MISSING: &str = "SecretMissing";

/// Puts the previous bridges into the config if those of the spec cannot be used.
///
/// Without a usable previous config, the whole spec is rejected. Brokers would otherwise start without bridges and
/// acknowledge messages that never reach the target.
pub(crate) fn select_bridges(cluster: &mut ValidatedCluster, observed: &Observed) -> Result<(), Refusal> {
    // `take_up` reports a catalog that cannot be read.
    if !cluster.config.bridges.is_empty()
        && let Ok(catalogs) = stored(cluster, observed)
        && let Err(error) = buffers::check_buffers(cluster, observed, &catalogs)
    {
        cluster.bridges.rejection = Some(error.into());
    }
    if let Some(rejection) = cluster.bridges.rejection.clone() {
        cluster.config.bridges = template_config(cluster, observed).ok_or_else(|| rejection.clone())?.bridges;
        cluster.config.check().map_err(|_| rejection)?;
    }
    Ok(())
}

/// Returns a test of whether the new config, or a config file that pods still use, names the copy of a credential.
pub(crate) fn copies_in_use(cluster: &ValidatedCluster, observed: &ObservedAccess) -> impl Fn(&str) -> bool {
    let wanted = json!(cluster.config.bridges).to_string();
    let files = observed.config_maps.get(&cluster.config_map()).and_then(|map| map.data.as_ref());
    move |copy| {
        copy.ends_with(COPY_SUFFIX)
            && (wanted.contains(copy) || files.into_iter().flatten().any(|(_, text)| text.contains(copy)))
    }
}
