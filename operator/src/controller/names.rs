//! Names, labels, annotations and owner of the objects that are built for a cluster.

use crate::controller::validate::ValidatedCluster;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::Resource;
use std::collections::BTreeMap;
use tidemill_contract::names;
use tidemill_crds::{Listener, MqttCluster, MqttUser};

/// Annotation of a pod: hash of its config file. Another value restarts the pods one by one.
pub(crate) const ANNOTATION_CONFIG: &str = "tidemill.dev/config-hash";
/// Annotation of a pod and of the Secret with the brokers' certificates: hash of the certificate authority's
/// certificate.
pub(crate) const ANNOTATION_AUTHORITY: &str = "tidemill.dev/peer-authority";
/// Annotation of the Secret with the brokers' certificates: when each of them expires, as JSON
/// `{"pod": "2027-01-01T00:00:00Z"}`.
pub(crate) const ANNOTATION_EXPIRY: &str = "tidemill.dev/certificates-expire";
/// Annotation of a pod: it has the default requests, the spread over zones and the annotation for the cluster autoscaler.
pub(crate) const ANNOTATION_POD_DEFAULTS: &str = "tidemill.dev/pod-defaults";
/// Annotation of the StatefulSet: the number of partition groups in the config of its pods.
pub(crate) const ANNOTATION_PARTITION_GROUPS: &str = "tidemill.dev/partition-groups";
/// Annotation of the StatefulSet: the last image that was rolled out and became ready. Empty if there is none yet.
pub(crate) const ANNOTATION_READY_IMAGE: &str = "tidemill.dev/last-ready-image";

/// The Secret with the password of `user`. The name of a generated one ends like that of no Secret of a cluster.
pub(crate) fn user_secret(user: &MqttUser) -> Option<String> {
    match &user.spec.password_from {
        _ if user.spec.external => None,
        Some(source) => Some(source.secret_name.clone()),
        None => Some(format!("{}-mqtt", user.metadata.name.as_ref()?)),
    }
}

/// The key of that Secret among the observed Secrets: `NAMESPACE/NAME` outside the namespace of the cluster.
pub(crate) fn user_secret_key(user: &MqttUser) -> Option<String> {
    let name = user_secret(user)?;
    Some(user.foreign_namespace().map_or_else(|| name.clone(), |namespace| format!("{namespace}/{name}")))
}

impl ValidatedCluster {
    /// Name of the pod number `ordinal`, which is also its member name.
    #[must_use]
    pub fn pod(&self, ordinal: i32) -> String {
        format!("{}-{ordinal}", self.name)
    }

    /// Names of the pods that the spec asks for.
    #[must_use]
    pub fn pods(&self) -> Vec<String> {
        (0..self.replicas).map(|ordinal| self.pod(ordinal)).collect()
    }

    #[must_use]
    pub fn listener_service(&self, listener: &Listener) -> String {
        format!("{}-{}", self.name, listener.name)
    }

    /// The headless Service that gives pods their DNS names.
    #[must_use]
    pub fn peer_service(&self) -> String {
        format!("{}-peers", self.name)
    }

    #[must_use]
    pub fn config_map(&self) -> String {
        format!("{}-config", self.name)
    }

    /// The ConfigMap in which the operator keeps the catalogs of streams. No pod mounts it.
    #[must_use]
    pub fn streams_record(&self) -> String {
        format!("{}-streams", self.name)
    }

    /// The ConfigMap with the users that stay denied after their deletion. No pod mounts it.
    #[must_use]
    pub fn restricted_users_record(&self) -> String {
        format!("{}-restricted-users", self.name)
    }

    /// The Secret with copies of the credentials of archives.
    #[must_use]
    pub fn archives_secret(&self) -> String {
        format!("{}-archive-keys", self.name)
    }

    /// The Secret with the key of the certificate authority. No pod mounts it.
    #[must_use]
    pub fn authority_secret(&self) -> String {
        format!("{}-ca", self.name)
    }

    /// The Secret with the brokers' certificates and keys. Every broker mounts it.
    #[must_use]
    pub fn peer_secret(&self) -> String {
        format!("{}-peer-tls", self.name)
    }

    /// The Service of the admin API. No listener can have this name.
    #[must_use]
    pub fn admin_service(&self) -> String {
        format!("{}-admin", self.name)
    }

    /// The Service of the web console, if the brokers have a read-only token.
    #[must_use]
    pub fn console_service(&self) -> Option<String> {
        self.config.admin.accepts_tokens().then(|| format!("{}-console", self.name))
    }

    /// The DNS names of the admin API: those of its Service and of each pod. None of them can be the name of a member.
    #[must_use]
    pub fn admin_hosts(&self) -> Vec<String> {
        let (service, namespace) = (self.admin_service(), &self.namespace);
        let mut hosts = vec![service.clone()];
        for name in [service, format!("*.{}", self.peer_service())] {
            hosts.extend(["", ".svc", ".svc.cluster.local"].map(|end| format!("{name}.{namespace}{end}")));
        }
        hosts
    }

    /// The Secret with the server certificate of the admin API. Every broker mounts it.
    #[must_use]
    pub fn admin_server_secret(&self) -> String {
        format!("{}-admin-tls", self.name)
    }

    /// The Secret with the client certificate for the admin API. No broker mounts it.
    #[must_use]
    pub fn admin_client_secret(&self) -> String {
        format!("{}-admin-client", self.name)
    }

    /// The Secret with password hashes, rules and the key of TLS tickets, if the brokers need one of them.
    #[must_use]
    pub fn access_secret(&self) -> Option<String> {
        self.mounts.has_access_secret.then(|| format!("{}-access", self.name))
    }

    /// The Secret with the credentials of the generated user, if there is one. No broker mounts it.
    #[must_use]
    pub fn default_user_secret(&self) -> Option<String> {
        self.has_default_user.then(|| format!("{}-default-user", self.name))
    }

    /// The labels that select the brokers' pods. They must never change, because the selector of a StatefulSet is
    /// immutable.
    #[must_use]
    pub fn selector(&self) -> BTreeMap<String, String> {
        BTreeMap::from([
            ("app.kubernetes.io/name".to_owned(), "tidemill".to_owned()),
            ("app.kubernetes.io/component".to_owned(), "broker".to_owned()),
            (names::LABEL_CLUSTER.to_owned(), self.name.clone()),
        ])
    }

    /// The labels of all objects.
    #[must_use]
    pub fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.selector();
        labels.insert("app.kubernetes.io/instance".to_owned(), self.name.clone());
        labels.insert("app.kubernetes.io/managed-by".to_owned(), "tidemill-operator".to_owned());
        labels
    }

    /// Makes the garbage collector delete an object together with its cluster.
    #[must_use]
    pub fn owner_reference(&self) -> OwnerReference {
        OwnerReference {
            api_version: MqttCluster::api_version(&()).into_owned(),
            kind: MqttCluster::kind(&()).into_owned(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            controller: Some(true),
            block_owner_deletion: Some(true),
        }
    }
}
