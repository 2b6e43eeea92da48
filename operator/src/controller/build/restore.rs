//! The Jobs of `spec.restore`. Each uses the pod template of a stopped StatefulSet, so it reaches that cluster's store.

use super::files::volume;
use super::metadata;
use crate::controller::broker_config::access::Source;
use crate::controller::broker_config::hash::text_hash;
use crate::controller::names::ANNOTATION_CONFIG;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Volume, VolumeMount,
};
use tidemill_contract::names::LABEL_CLUSTER;
use tidemill_crds::Restore;

const CREDENTIALS_VOLUME: &str = "tidemill-restore";
const CREDENTIALS_DIRECTORY: &str = "/etc/tidemill-restore";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transfer {
    Export,
    Import,
}

/// The claim of the first pod. The StatefulSet controller creates it only together with that pod.
pub(crate) fn build_claim(set: &StatefulSet) -> Option<PersistentVolumeClaim> {
    let mut claim = set.spec.as_ref()?.volume_claim_templates.as_ref()?.first()?.clone();
    claim.metadata.name = Some(format!("{}-{}-0", claim.metadata.name?, set.metadata.name.as_ref()?));
    Some(claim)
}

/// The source can run an earlier release, so both Jobs use `image`. `None` if `set` does not run a broker.
pub(crate) fn build_job(
    cluster: &ValidatedCluster,
    restore: &Restore,
    transfer: Transfer,
    set: &StatefulSet,
    image: &str,
) -> Option<Job> {
    let mut template = set.spec.as_ref()?.template.clone();
    // Services, the disruption budget and the operator must not count the pod as a broker.
    let labels = template.metadata.as_mut()?.labels.as_mut()?;
    labels.remove(LABEL_CLUSTER);
    labels.insert("app.kubernetes.io/component".to_owned(), "restore".to_owned());
    let pod = template.spec.as_mut()?;
    (pod.restart_policy, pod.automount_service_account_token) = (Some("Never".to_owned()), Some(false));
    // The command does not handle signals, and can be repeated.
    pod.termination_grace_period_seconds = Some(1);
    let (container, volumes) = (pod.containers.first_mut()?, pod.volumes.get_or_insert_default());
    volumes.extend(build_claim(set).and_then(|claim| claim.metadata.name).map(|claim_name| Volume {
        name: "data".to_owned(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource { claim_name, read_only: None }),
        ..Volume::default()
    }));
    if let Some(file) = &restore.credentials_file {
        let (name, mount_path) = (CREDENTIALS_VOLUME.to_owned(), CREDENTIALS_DIRECTORY.to_owned());
        volumes.push(volume(name.clone(), Source::of(file), [file.key.as_str()].into_iter()));
        container.volume_mounts.get_or_insert_default().push(VolumeMount {
            name,
            mount_path,
            ..VolumeMount::default()
        });
    }
    let arguments = arguments(cluster, restore, transfer, container.args.as_ref()?.last()?);
    let mut metadata = metadata(cluster, format!("{}-{}", cluster.name, arguments[1]));
    (container.args, container.image) = (Some(arguments), Some(image.to_owned()));
    (container.ports, container.startup_probe, container.liveness_probe, container.readiness_probe) =
        Default::default();
    container.termination_message_policy = Some("FallbackToLogsOnError".to_owned());
    let mut document = serde_json::json!(template);
    document.sort_all_objects();
    // The template does not change with the streams and the live settings.
    metadata.annotations = Some(
        [(
            ANNOTATION_CONFIG.to_owned(),
            format!("{}-{}", cluster.generation, text_hash(&document.to_string())),
        )]
        .into(),
    );
    Some(Job {
        metadata,
        spec: Some(JobSpec { template, backoff_limit: Some(4), ..JobSpec::default() }),
        status: None,
    })
}

fn arguments(cluster: &ValidatedCluster, restore: &Restore, transfer: Transfer, config: &str) -> Vec<String> {
    let (verb, direction) = if transfer == Transfer::Export { ("export", "to") } else { ("import", "from") };
    let url = match &restore.from_cluster {
        Some(source) => format!("{}/{source}-{:.8}", restore.url.trim_end_matches('/'), cluster.uid),
        None => restore.url.clone(),
    };
    let credentials =
        restore.credentials_file.as_ref().map(|file| format!("{CREDENTIALS_DIRECTORY}/{}", file.key));
    let options = [
        (direction, Some(url)),
        ("endpoint", restore.endpoint.clone()),
        ("region", restore.region.clone()),
        ("credentials-file", credentials),
    ];
    // The kubelet would expand `$(NAME)`.
    let options = options
        .into_iter()
        .filter_map(|(name, value)| Some(format!("--{name}={}", value?.replace('$', "$$"))));
    let bridges = (transfer == Transfer::Import && restore.bridges).then_some("--bridges");
    ["backup", verb, "--if-needed", "--config", config]
        .into_iter()
        .chain(bridges)
        .map(str::to_owned)
        .chain(options)
        .collect()
}
