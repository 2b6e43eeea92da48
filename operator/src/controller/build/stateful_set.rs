//! The StatefulSet of the brokers.

use super::files::build_file_volumes;
use super::pod::{add_defaults, add_settings};
use super::{label_selector, metadata};
use crate::controller::broker_config::kafka::{KAFKA_DIRECTORY, SecretFile, needs_zone, secret_files};
use crate::controller::broker_config::{
    ADMIN_TLS_DIRECTORY, CONFIG_DIRECTORY, DATA_DIRECTORY, TLS_DIRECTORY,
};
use crate::controller::certificates::ClusterIdentity;
use crate::controller::names::{
    ANNOTATION_AUTHORITY, ANNOTATION_CONFIG, ANNOTATION_PARTITION_GROUPS, ANNOTATION_READY_IMAGE,
};
use crate::controller::plan::Plan;
use crate::controller::validate::{Store, ValidatedCluster};
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy};
use k8s_openapi::api::core::v1::{
    Capabilities, ConfigMapVolumeSource, Container, ContainerPort, EmptyDirVolumeSource, EnvVar,
    EnvVarSource, HTTPGetAction, KeyToPath, ObjectFieldSelector, PersistentVolumeClaim,
    PersistentVolumeClaimSpec, PodSecurityContext, PodSpec, PodTemplateSpec, Probe, ProjectedVolumeSource,
    SeccompProfile, SecretProjection, SecretVolumeSource, SecurityContext, TopologySpreadConstraint, Volume,
    VolumeMount, VolumeProjection, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::collections::BTreeMap;
use tidemill_contract::{names, ports};

/// User and group id in the image.
const USER: i64 = 65532;
/// The grace period of a broker that does not drain. `add_defaults` replaces it for the others.
const TERMINATION_GRACE_SECS: i64 = 60;
const VOLUME_SIZE_SHARED: &str = "1Gi";
const VOLUME_SIZE_EMBEDDED: &str = "8Gi";

pub(crate) fn build_stateful_set(
    cluster: &ValidatedCluster,
    plan: &Plan,
    identity: Option<&ClusterIdentity>,
) -> StatefulSet {
    let mut template = pod_template(cluster, plan, identity);
    add_settings(&mut template, &cluster.pod);
    add_defaults(&mut template, cluster);
    let mut annotations =
        BTreeMap::from([(ANNOTATION_READY_IMAGE.to_owned(), plan.ready_image.clone().unwrap_or_default())]);
    if cluster.has_leases() {
        annotations.insert(ANNOTATION_PARTITION_GROUPS.to_owned(), cluster.group_count().to_string());
    }
    StatefulSet {
        metadata: ObjectMeta { annotations: Some(annotations), ..metadata(cluster, cluster.name.clone()) },
        spec: Some(StatefulSetSpec {
            replicas: Some(plan.replicas),
            service_name: Some(cluster.peer_service()),
            // With OrderedReady a broker that cannot start would keep all later ones from starting.
            pod_management_policy: Some("Parallel".to_owned()),
            // The operator evicts the pods. RollingUpdate would restart a broker while another one is down.
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".to_owned()),
                ..StatefulSetUpdateStrategy::default()
            }),
            selector: label_selector(cluster),
            template,
            volume_claim_templates: volume_claims(cluster),
            ..StatefulSetSpec::default()
        }),
        ..StatefulSet::default()
    }
}

fn pod_template(
    cluster: &ValidatedCluster,
    plan: &Plan,
    identity: Option<&ClusterIdentity>,
) -> PodTemplateSpec {
    let mut annotations = BTreeMap::from([(ANNOTATION_CONFIG.to_owned(), plan.config_hash.clone())]);
    if let Some(identity) = identity {
        annotations.insert(ANNOTATION_AUTHORITY.to_owned(), identity.authority_hash());
    }
    let user = (!cluster.gives_user_ids).then_some(USER);
    PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(cluster.labels()),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        }),
        spec: Some(PodSpec {
            service_account_name: Some(cluster.name.clone()),
            automount_service_account_token: Some(cluster.has_leases()),
            termination_grace_period_seconds: Some(TERMINATION_GRACE_SECS),
            security_context: Some(PodSecurityContext {
                run_as_non_root: Some(true),
                run_as_user: user,
                run_as_group: user,
                fs_group: user,
                seccomp_profile: Some(SeccompProfile {
                    type_: "RuntimeDefault".to_owned(),
                    ..SeccompProfile::default()
                }),
                ..PodSecurityContext::default()
            }),
            topology_spread_constraints: Some(vec![TopologySpreadConstraint {
                max_skew: 1,
                topology_key: "kubernetes.io/hostname".to_owned(),
                when_unsatisfiable: "ScheduleAnyway".to_owned(),
                label_selector: Some(label_selector(cluster)),
                ..TopologySpreadConstraint::default()
            }]),
            containers: vec![container(cluster, plan)],
            volumes: Some(volumes(cluster)),
            ..PodSpec::default()
        }),
    }
}

fn container(cluster: &ValidatedCluster, plan: &Plan) -> Container {
    let listeners = cluster.listeners.iter().map(|listener| port(&listener.name, listener.port));
    let own = [port("peers", ports::PEERS), port("admin", ports::ADMIN)];
    // It has no name, because a listener may have any but those two.
    let admin_tls = cluster.admin_port.map(|number| ContainerPort { name: None, ..port("", number) });
    Container {
        name: "broker".to_owned(),
        image: Some(plan.image.clone()),
        image_pull_policy: Some("IfNotPresent".to_owned()),
        args: Some(vec![
            "serve".to_owned(),
            "--config".to_owned(),
            format!("{CONFIG_DIRECTORY}/{}", plan.config_files.name),
        ]),
        env: Some(environment(cluster)),
        ports: Some(listeners.chain(own).chain(admin_tls).collect()),
        // Loading the state can take minutes; the liveness probe begins after it.
        startup_probe: Some(probe("/healthz", 2, 150)),
        liveness_probe: Some(probe("/healthz", 10, 3)),
        readiness_probe: Some(probe("/readyz", 2, 2)),
        resources: cluster.resources.clone(),
        security_context: Some(SecurityContext {
            allow_privilege_escalation: Some(false),
            read_only_root_filesystem: Some(true),
            capabilities: Some(Capabilities {
                drop: Some(vec!["ALL".to_owned()]),
                ..Capabilities::default()
            }),
            ..SecurityContext::default()
        }),
        volume_mounts: Some(volume_mounts(cluster)),
        ..Container::default()
    }
}

fn port(name: &str, number: u16) -> ContainerPort {
    ContainerPort {
        name: Some(name.to_owned()),
        container_port: i32::from(number),
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    }
}

fn environment(cluster: &ValidatedCluster) -> Vec<EnvVar> {
    let mut environment = vec![
        env(names::ENV_MEMBER, "metadata.name"),
        env(names::ENV_NAMESPACE, "metadata.namespace"),
        env(names::ENV_POD_UID, "metadata.uid"),
        env(names::ENV_POD_IP, "status.podIP"),
    ];
    if let Store::Kafka { kafka, .. } = &cluster.store
        && needs_zone(kafka)
    {
        // Empty where Kubernetes does not give pods this label.
        environment.push(env(names::ENV_ZONE, "metadata.labels['topology.kubernetes.io/zone']"));
    }
    if cluster.allow_rollback {
        let (name, value) = (names::ENV_ALLOW_ROLLBACK.to_owned(), Some("true".to_owned()));
        environment.push(EnvVar { name, value, value_from: None });
    }
    environment
}

fn env(name: &str, field: &str) -> EnvVar {
    EnvVar {
        name: name.to_owned(),
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector {
                field_path: field.to_owned(),
                ..ObjectFieldSelector::default()
            }),
            ..EnvVarSource::default()
        }),
        ..EnvVar::default()
    }
}

fn probe(path: &str, period_secs: i32, failures: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String("admin".to_owned()),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period_secs),
        timeout_seconds: Some(3),
        failure_threshold: Some(failures),
        ..Probe::default()
    }
}

fn volume_mounts(cluster: &ValidatedCluster) -> Vec<VolumeMount> {
    let mount = |name: &str, path: &str, read_only: bool| VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        read_only: read_only.then_some(true),
        ..VolumeMount::default()
    };
    let mut mounts = vec![mount("config", CONFIG_DIRECTORY, true), mount("data", DATA_DIRECTORY, false)];
    if cluster.has_leases() {
        mounts.push(mount("peer-tls", TLS_DIRECTORY, true));
    }
    mounts.extend(cluster.admin_port.map(|_| mount("admin-tls", ADMIN_TLS_DIRECTORY, true)));
    if kafka_secrets(cluster).is_some() {
        mounts.push(mount("kafka", KAFKA_DIRECTORY, true));
    }
    mounts.extend(
        build_file_volumes(cluster).iter().map(|files| mount(&files.volume.name, &files.directory, true)),
    );
    mounts
}

fn volumes(cluster: &ValidatedCluster) -> Vec<Volume> {
    let mut volumes = vec![Volume {
        name: "config".to_owned(),
        config_map: Some(ConfigMapVolumeSource {
            name: cluster.config_map(),
            ..ConfigMapVolumeSource::default()
        }),
        ..Volume::default()
    }];
    if cluster.has_leases() {
        volumes.push(secret_volume("peer-tls", cluster.peer_secret()));
    }
    volumes.extend(cluster.admin_port.map(|_| secret_volume("admin-tls", cluster.admin_server_secret())));
    volumes.extend(kafka_secrets(cluster));
    volumes.extend(build_file_volumes(cluster).into_iter().map(|files| files.volume));
    if cluster.store.is_shared() {
        volumes.push(Volume {
            name: "data".to_owned(),
            empty_dir: Some(EmptyDirVolumeSource {
                size_limit: Some(volume_size(cluster)),
                ..EmptyDirVolumeSource::default()
            }),
            ..Volume::default()
        });
    }
    volumes
}

fn secret_volume(name: &str, secret: String) -> Volume {
    Volume {
        name: name.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret),
            default_mode: Some(0o440),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    }
}

/// The keys that brokers need of the user's Secrets, as files. Kubernetes replaces them when the Secrets change.
fn kafka_secrets(cluster: &ValidatedCluster) -> Option<Volume> {
    let Store::Kafka { kafka, .. } = &cluster.store else { return None };
    let source = |SecretFile { secret, key, file }: SecretFile<'_>| VolumeProjection {
        secret: Some(SecretProjection {
            name: secret.to_owned(),
            items: Some(vec![KeyToPath { key: key.to_owned(), path: file.to_owned(), mode: None }]),
            optional: None,
        }),
        ..VolumeProjection::default()
    };
    let sources: Vec<_> = secret_files(kafka).into_iter().map(source).collect();
    (!sources.is_empty()).then(|| Volume {
        name: "kafka".to_owned(),
        projected: Some(ProjectedVolumeSource { default_mode: Some(0o440), sources: Some(sources) }),
        ..Volume::default()
    })
}

fn volume_claims(cluster: &ValidatedCluster) -> Option<Vec<PersistentVolumeClaim>> {
    if cluster.store.is_shared() {
        return None;
    }
    Some(vec![PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some("data".to_owned()),
            labels: Some(cluster.selector()),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            storage_class_name: cluster.storage.storage_class_name.clone(),
            resources: Some(VolumeResourceRequirements {
                requests: Some(BTreeMap::from([("storage".to_owned(), volume_size(cluster))])),
                ..VolumeResourceRequirements::default()
            }),
            ..PersistentVolumeClaimSpec::default()
        }),
        ..PersistentVolumeClaim::default()
    }])
}

pub(crate) fn volume_size(cluster: &ValidatedCluster) -> Quantity {
    let default = match cluster.store {
        Store::Kafka { .. } | Store::Database => VOLUME_SIZE_SHARED,
        Store::Embedded => VOLUME_SIZE_EMBEDDED,
    };
    Quantity(cluster.storage.size.clone().unwrap_or_else(|| default.to_owned()))
}
