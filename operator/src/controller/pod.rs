//! Validates `spec.pod`. Pure.
//!
//! The operator creates pods with its own permissions. A user who may only write an `MqttCluster` must not gain access to
//! nodes or to other workloads' volumes through it (docs/decisions/0023-restrict-pod-settings.md).

use k8s_openapi::api::core::v1::{
    Affinity, EnvVar, LocalObjectReference, Toleration, TopologySpreadConstraint, Volume, VolumeMount,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path};
use tidemill_contract::names;
use tidemill_crds::{KubernetesObject, PodSettings, Text};

/// Volume types that expose nothing but the Secrets and ConfigMaps that the rest of the spec can already name.
const VOLUME_TYPES: [&str; 4] = ["configMap", "secret", "emptyDir", "downwardAPI"];

// In these lists a final `*` matches any suffix. They include names that only some specs use, so that enabling a feature
// cannot cause a collision.
const OWN_LABELS: [&str; 8] = [
    "app.kubernetes.io/name",
    "app.kubernetes.io/component",
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "tidemill.dev/*",
    "controller-revision-hash",
    "statefulset.kubernetes.io/*",
    "apps.kubernetes.io/*",
];
const OWN_VARIABLES: [&str; 6] = [
    names::ENV_MEMBER,
    names::ENV_NAMESPACE,
    names::ENV_POD_UID,
    names::ENV_POD_IP,
    names::ENV_ZONE,
    names::ENV_ALLOW_ROLLBACK,
];
const OWN_VOLUMES: [&str; 8] =
    ["config", "data", "peer-tls", "admin-tls", "kafka", "access", "archives", "files-*"];
const OWN_DIRECTORIES: [&str; 10] = [
    "/etc/tidemill",
    "/etc/tidemill-access",
    "/etc/tidemill-admin-tls",
    "/etc/tidemill-archives",
    "/etc/tidemill-configmaps",
    "/etc/tidemill-kafka",
    "/etc/tidemill-secrets",
    "/etc/tidemill-tls",
    "/var/lib/tidemill",
    "/var/run/secrets/kubernetes.io/serviceaccount",
];
/// A mount here would replace the broker's binary or its libraries.
const CODE_PATHS: [&str; 7] =
    ["/etc/ld.so.cache", "/etc/ld.so.preload", "/lib", "/lib64", "/usr/bin", "/usr/lib", "/usr/lib64"];
const SECURITY_ANNOTATIONS: [&str; 3] = [
    "container.apparmor.security.beta.kubernetes.io/*",
    "container.seccomp.security.alpha.kubernetes.io/*",
    "seccomp.security.alpha.kubernetes.io/*",
];
const CONTROL_PLANE_TAINTS: [&str; 2] =
    ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];

/// A key of `spec.pod` is invalid. Only a change of the spec, or of the operator's allowed volume types, helps.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("pod.{key}: {reason}")]
pub struct PodError {
    pub(super) key: String,
    pub(super) reason: String,
}

/// `spec.pod` in Kubernetes' types.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ValidatedPod {
    pub image_pull_secrets: Vec<LocalObjectReference>,
    pub node_selector: BTreeMap<String, String>,
    pub tolerations: Vec<Toleration>,
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,
    pub affinity: Option<Affinity>,
    pub priority_class_name: Option<String>,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub env: Vec<EnvVar>,
    pub volumes: Vec<Volume>,
    pub volume_mounts: Vec<VolumeMount>,
    pub service_account_annotations: BTreeMap<String, String>,
}

/// Checks everything but the types of the volumes, which depend on the operator's settings.
pub(crate) fn validate_pod(spec: &PodSettings) -> Result<ValidatedPod, PodError> {
    let secrets = spec.image_pull_secrets.iter();
    let pod = ValidatedPod {
        image_pull_secrets: secrets
            .map(|secret| LocalObjectReference { name: secret.name.clone() })
            .collect(),
        node_selector: strings(&spec.node_selector),
        tolerations: parse_list("tolerations", &spec.tolerations)?,
        topology_spread_constraints: parse_list(
            "topologySpreadConstraints",
            &spec.topology_spread_constraints,
        )?,
        affinity: spec.affinity.as_ref().map(|affinity| parse("affinity", affinity)).transpose()?,
        priority_class_name: spec.priority_class_name.clone(),
        labels: strings(&spec.labels),
        annotations: strings(&spec.annotations),
        env: parse_list("env", &spec.env)?,
        volumes: parse_list("volumes", &spec.volumes)?,
        volume_mounts: parse_list("volumeMounts", &spec.volume_mounts)?,
        service_account_annotations: strings(&spec.service_account_annotations),
    };
    check_reserved("labels", pod.labels.keys(), &OWN_LABELS)?;
    check_reserved("annotations", pod.annotations.keys(), &["tidemill.dev/*"])?;
    check_names("env", &pod.env.iter().map(|variable| &variable.name).collect::<Vec<_>>(), &OWN_VARIABLES)?;
    check_names("volumes", &pod.volumes.iter().map(|volume| &volume.name).collect::<Vec<_>>(), &OWN_VOLUMES)?;
    pod.check_mounts()?;
    pod.check_privileges()?;
    Ok(pod)
}

impl ValidatedPod {
    /// Checks that every volume has one type, which is allowed by default or is in `extra_types`.
    pub(crate) fn check_volume_types(&self, extra_types: &[String]) -> Result<(), PodError> {
        for (index, volume) in self.volumes.iter().enumerate() {
            let (key, fields) = (format!("volumes[{index}]"), to_json(volume));
            let fields = fields.as_object().into_iter().flat_map(serde_json::Map::keys);
            let types: Vec<_> = fields.filter(|field| *field != "name").collect();
            let [type_] = types[..] else {
                return Err(invalid(key, "a volume needs exactly one type, such as configMap"));
            };
            if !VOLUME_TYPES.contains(&type_.as_str()) && !extra_types.contains(type_) {
                let reason = format!(
                    "the volume type {type_} is not allowed; an administrator can add it to extraVolumeTypes in \
                     the operator's chart"
                );
                return Err(invalid(key, reason));
            }
        }
        Ok(())
    }

    fn check_mounts(&self) -> Result<(), PodError> {
        let mut paths = BTreeSet::new();
        for (index, VolumeMount { name, mount_path, .. }) in self.volume_mounts.iter().enumerate() {
            let (key, path) = (format!("volumeMounts[{index}]"), Path::new(mount_path));
            if self.volumes.iter().all(|volume| volume.name != *name) {
                return Err(invalid(key, format!("pod.volumes has no volume named '{name}'")));
            }
            if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
                return Err(invalid(key, "mountPath must be an absolute path without '..'"));
            }
            let overlaps = |own: &&&str| path.starts_with(own) || Path::new(own).starts_with(path);
            if let Some(own) = OWN_DIRECTORIES.iter().chain(&CODE_PATHS).find(overlaps) {
                let reason = format!("{mount_path} overlaps the reserved path {own}; choose another path");
                return Err(invalid(key, reason));
            }
            if !paths.insert(path) {
                return Err(invalid(key, format!("{mount_path} is mounted twice")));
            }
        }
        Ok(())
    }

    fn check_privileges(&self) -> Result<(), PodError> {
        if let Some(name) = self.annotations.keys().find(|name| is_listed(name, &SECURITY_ANNOTATIONS)) {
            return Err(invalid("annotations", format!("{name} would override the pod's security profile")));
        }
        // Where an admission policy restricts images, these would run other code in an approved one.
        if let Some(EnvVar { name, .. }) = self.env.iter().find(|variable| variable.name.starts_with("LD_")) {
            return Err(invalid("env", format!("{name} would change which code the broker loads")));
        }
        if let Some(name) = self.priority_class_name.as_ref().filter(|name| name.starts_with("system-")) {
            let reason =
                format!("{name} is reserved for Kubernetes components; create another PriorityClass");
            return Err(invalid("priorityClassName", reason));
        }
        for (index, toleration) in self.tolerations.iter().enumerate() {
            let taint = toleration.key.as_deref().unwrap_or_default();
            if taint.is_empty() || CONTROL_PLANE_TAINTS.contains(&taint) {
                let reason =
                    "the toleration would allow brokers on control-plane nodes; set key to another taint";
                return Err(invalid(format!("tolerations[{index}]"), reason));
            }
        }
        Ok(())
    }
}

fn check_names(key: &str, names: &[&String], reserved: &[&str]) -> Result<(), PodError> {
    for (index, name) in names.iter().enumerate() {
        if name.is_empty() {
            return Err(invalid(format!("{key}[{index}]"), "name is missing"));
        }
        if names[..index].contains(name) {
            return Err(invalid(key, format!("{name} is listed twice")));
        }
    }
    check_reserved(key, names.iter().copied(), reserved)
}

fn check_reserved<'a>(
    key: &str,
    mut names: impl Iterator<Item = &'a String>,
    reserved: &[&str],
) -> Result<(), PodError> {
    match names.find(|name| is_listed(name, reserved)) {
        Some(name) => Err(invalid(key, format!("{name} is reserved for the operator; remove or rename it"))),
        None => Ok(()),
    }
}

fn is_listed(name: &str, list: &[&str]) -> bool {
    list.iter().any(|entry| entry.strip_suffix('*').map_or(name == *entry, |prefix| name.starts_with(prefix)))
}

pub(super) fn parse_list<T: DeserializeOwned + Serialize>(
    key: &str,
    objects: &[KubernetesObject],
) -> Result<Vec<T>, PodError> {
    objects.iter().enumerate().map(|(index, object)| parse(&format!("{key}[{index}]"), object)).collect()
}

fn parse<T: DeserializeOwned + Serialize>(key: &str, object: &KubernetesObject) -> Result<T, PodError> {
    let given = Value::Object(object.0.clone());
    let parsed = T::deserialize(&given).map_err(|error| invalid(key, error.to_string()))?;
    match unknown_field(&given, &to_json(&parsed)) {
        Some(path) => Err(invalid(format!("{key}{path}"), "unknown field")),
        None => Ok(parsed),
    }
}

/// The path of a field that parsing dropped. Kubernetes' types ignore unknown fields, which would hide a typing mistake.
fn unknown_field(given: &Value, parsed: &Value) -> Option<String> {
    match given {
        Value::Object(fields) => {
            fields.iter().filter(|(_, value)| !value.is_null()).find_map(|(name, value)| {
                let rest =
                    parsed.get(name).map_or(Some(String::new()), |parsed| unknown_field(value, parsed))?;
                Some(format!(".{name}{rest}"))
            })
        }
        Value::Array(items) => items
            .iter()
            .enumerate()
            .find_map(|(index, item)| Some(format!("[{index}]{}", unknown_field(item, parsed.get(index)?)?))),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
    }
}

fn to_json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).expect("Kubernetes' types are JSON")
}

fn strings(map: &BTreeMap<String, Text>) -> BTreeMap<String, String> {
    map.iter().map(|(key, Text(value))| (key.clone(), value.clone())).collect()
}

fn invalid(key: impl Into<String>, reason: impl Into<String>) -> PodError {
    PodError { key: key.into(), reason: reason.into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn check(pod: Value, extra_types: &[String]) -> Result<(), String> {
        let pod = validate_pod(&serde_json::from_value(pod).unwrap());
        pod.and_then(|pod| pod.check_volume_types(extra_types)).map_err(|error| error.to_string())
    }

    fn mounted_at(path: &str) -> Value {
        json!({"volumes": [{"name": "a", "emptyDir": {}}], "volumeMounts": [{"name": "a", "mountPath": path}]})
    }

    #[test]
    fn mistakes_and_privileges_are_rejected_with_their_key() {
        let apparmor = "container.apparmor.security.beta.kubernetes.io/broker";
        for (pod, expected) in [
            (json!({"affinity": {"nodeAfinity": {}}}), "pod.affinity.nodeAfinity: unknown field"),
            (
                json!({"env": [{"name": "A", "valueFrom": {"secret": {}}}]}),
                "pod.env[0].valueFrom.secret: unknown",
            ),
            (json!({"env": [{"name": "A", "value": 1}]}), "pod.env[0]: invalid type"),
            (json!({"env": [{"value": "a"}]}), "pod.env[0]: name is missing"),
            (json!({"env": [{"name": "A"}, {"name": "A"}]}), "pod.env: A is listed twice"),
            (json!({"env": [{"name": "LD_PRELOAD"}]}), "pod.env: LD_PRELOAD would change"),
            (json!({"annotations": {apparmor: "unconfined"}}), "pod.annotations: container.apparmor"),
            (json!({"priorityClassName": "system-node-critical"}), "pod.priorityClassName: system-"),
            (
                json!({"tolerations": [{"operator": "Exists"}]}),
                "pod.tolerations[0]: the toleration would allow",
            ),
            (
                json!({"tolerations": [{"key": CONTROL_PLANE_TAINTS[0]}]}),
                "pod.tolerations[0]: the toleration would allow",
            ),
            (json!({"volumes": [{"name": "a"}]}), "pod.volumes[0]: a volume needs exactly one type"),
            (
                json!({"volumes": [{"name": "a", "emptyDir": {}, "hostPath": {}}]}),
                "pod.volumes[0]: a volume needs",
            ),
            (
                json!({"volumeMounts": [{"name": "data", "mountPath": "/a"}]}),
                "pod.volumeMounts[0]: pod.volumes has no",
            ),
            (mounted_at("/etc"), "pod.volumeMounts[0]: /etc overlaps"),
            (mounted_at("/etc//./tidemill/a"), "pod.volumeMounts[0]: /etc//./tidemill/a overlaps"),
            (
                mounted_at("/usr/bin/tidemill-broker"),
                "pod.volumeMounts[0]: /usr/bin/tidemill-broker overlaps",
            ),
            (mounted_at("/etc/ld.so.preload"), "pod.volumeMounts[0]: /etc/ld.so.preload overlaps"),
            (mounted_at("/a/../etc/tidemill"), "pod.volumeMounts[0]: mountPath must be"),
            (mounted_at("etc/tidemill"), "pod.volumeMounts[0]: mountPath must be"),
        ] {
            let error = check(pod, &[]).unwrap_err();
            assert!(error.starts_with(expected), "{expected}: {error}");
        }
        assert_eq!(check(mounted_at("/etc/tidemill-extra"), &[]), Ok(()));
    }

    #[test]
    fn other_volume_types_need_the_operators_permission() {
        for type_ in ["hostPath", "persistentVolumeClaim", "csi", "nfs", "projected"] {
            let pod = json!({"volumes": [{"name": "a", type_: {}}]});

            assert!(check(pod.clone(), &[]).unwrap_err().contains("extraVolumeTypes"));
            assert_eq!(check(pod, &[type_.to_owned()]), Ok(()));
        }
    }
}
