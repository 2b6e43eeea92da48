//! Changes of the image that may migrate the store. Pure.
//!
//! With `allowRollback`, a broker exits instead of migrating. The operator cannot know the release of an image before it
//! runs, so it holds every new image until the store has the newest format.

use super::config_files::running_members;
use crate::controller::dereference::Observed;
use crate::controller::validate::ValidatedCluster;
use tidemill_core::format::STORAGE_FORMAT;

/// The format of the serving brokers, or the last known one. A broker that is joining may not have read the store yet.
pub(super) fn storage_format(cluster: &ValidatedCluster, observed: &Observed) -> Option<u16> {
    let members = running_members(cluster, observed).into_values();
    let serving = members.filter(|member| member.state.as_deref() == Some("Serving"));
    serving.filter_map(|member| member.storage_format).max().or(observed.known_format)
}

/// Whether the pod template must stay, because `image` could need a migration that `allowRollback` forbids.
pub(super) fn is_held(
    cluster: &ValidatedCluster,
    format: Option<u16>,
    image: &str,
    ready_image: Option<&str>,
) -> bool {
    cluster.allow_rollback
        && ready_image.is_some_and(|ready| ready != image)
        && format.is_none_or(|format| format < STORAGE_FORMAT)
}
