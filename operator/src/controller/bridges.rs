//! Decides whether the brokers get the bridges of the spec or keep the previous ones. Pure.

use crate::controller::broker_config::bridges::{BridgesError, COPY_SUFFIX};
use crate::controller::dereference::Observed;
use crate::controller::dereference::access::ObservedAccess;
use crate::controller::plan::config_files::{broker, running_members, template_config};
use crate::controller::plan::wanted_image;
use crate::controller::streams::{buffers, stored};
use crate::controller::validate::{Refusal, ValidatedCluster};
use k8s_openapi::api::core::v1::PodSpec;
use kube::ResourceExt;
use serde_json::json;
use tidemill_crds::MqttClusterStatus;

// Reasons of the condition `BridgesReady`.
pub(crate) const BUFFER_NOT_READY: &str = "BufferNotReady";
pub(crate) const IMAGE_TOO_OLD: &str = "ImageTooOld";
pub(crate) const SECRET_MISSING: &str = "SecretMissing";

/// Puts the previous bridges into the config if those of the spec cannot be used.
///
/// Without a usable previous config, the whole spec is rejected. Brokers would otherwise start without bridges and
/// acknowledge messages that never reach the target.
pub(crate) fn select_bridges(
    cluster: &mut ValidatedCluster,
    observed: &Observed,
    status: Option<&MqttClusterStatus>,
    default_image: &str,
) -> Result<(), Refusal> {
    // `take_up` reports a catalog that cannot be read.
    if !cluster.config.bridges.is_empty()
        && let Ok(catalogs) = stored(cluster, observed)
        && let Err(error) = buffers::check_buffers(cluster, observed, &catalogs)
    {
        cluster.bridges.rejection = Some(error.into());
    }
    let previous = || template_config(cluster, observed).map(|config| config.bridges);
    if let Some(rejection) = cluster.bridges.rejection.clone() {
        cluster.config.bridges = previous().ok_or_else(|| rejection.clone())?;
        cluster.config.check().map_err(|_| rejection)?;
    } else if !cluster.config.bridges.is_empty()
        && is_image_too_old(cluster, observed, status, default_image)
        && previous().is_none_or(|bridges| bridges.is_empty())
    {
        cluster.config.bridges.clear();
        cluster.bridges.rejection = Some(BridgesError::ImageTooOld);
    }
    Ok(())
}

/// Brokers up to commit d4fde9e announce no settings hash, and do not start with the key `bridges`.
fn is_image_too_old(
    cluster: &ValidatedCluster,
    observed: &Observed,
    status: Option<&MqttClusterStatus>,
    default_image: &str,
) -> bool {
    let image = wanted_image(cluster, observed, default_image);
    let has_image = |pod: Option<&PodSpec>| pod.and_then(|pod| broker(pod)?.image.as_ref()) == Some(&image);
    let members = running_members(cluster, observed);
    let pods = observed.pods.iter().filter(|pod| has_image(pod.spec.as_ref()));
    let members = pods.filter_map(|pod| members.get(&pod.name_any()));
    let serving: Vec<_> = members.filter(|member| member.state.as_deref() == Some("Serving")).collect();
    if !serving.is_empty() {
        return serving.iter().all(|member| member.settings_hash.is_none());
    }
    // While all brokers are down, the last result applies until the image changes.
    has_image(observed.stateful_set.as_ref().and_then(|set| set.spec.as_ref()?.template.spec.as_ref()))
        && status.is_some_and(|status| status.conditions.iter().any(|it| it.reason == IMAGE_TOO_OLD))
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
