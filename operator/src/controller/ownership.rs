//! Whose objects have the names of a cluster's. What belongs to something else is neither changed nor deleted.

use crate::controller::dereference::{Named, Observed};
use crate::controller::names::user_secret;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta, OwnerReference};
use kube::Resource;
use tidemill_crds::MqttCluster;

/// Why the cluster cannot have its objects.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameConflict {
    /// The garbage collector is about to delete it, so the new cluster must not start with it.
    #[error("{0} belongs to a previous MqttCluster with this name; waiting for its deletion")]
    Former(String),
    #[error(
        "name conflict: {} not owned by this MqttCluster, so nothing was changed; delete the conflicting objects or \
         use another name for the MqttCluster",
        are(.0)
    )]
    Taken(Vec<String>),
}

fn describe(named: &Named) -> String {
    format!("{} {}", named.kind, named.metadata.name.as_deref().unwrap_or_default())
}

fn are(objects: &[String]) -> String {
    format!("{} {}", objects.join(", "), if objects.len() == 1 { "is" } else { "are" })
}

impl ValidatedCluster {
    /// Whether the object was made for this cluster.
    pub(crate) fn owns(&self, metadata: &ObjectMeta) -> bool {
        metadata.owner_references.iter().flatten().any(|owner| owner.uid == self.uid)
    }

    /// Whether the object was made for a cluster with this name and has lost its owner reference.
    pub(crate) fn may_adopt(&self, metadata: &ObjectMeta) -> bool {
        let has_label = |(key, value): (&String, &String)| {
            metadata.labels.as_ref().and_then(|labels| labels.get(key)) == Some(value)
        };
        metadata.owner_references.as_ref().is_none_or(Vec::is_empty) && self.labels().iter().all(has_label)
    }
}

/// An object to adopt, and the owner reference that it gets.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Orphan {
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) uid: Option<String>,
    pub(crate) owner: OwnerReference,
    pub(crate) managed_fields: Vec<ManagedFieldsEntry>,
}

/// The objects of the cluster, and the generated Secrets of its users, that have all its labels and no owner.
pub(crate) fn orphans(cluster: &ValidatedCluster, observed: &Observed) -> Vec<Orphan> {
    let named = observed.named.iter().map(|named| (named.kind, &named.metadata));
    let leases = observed.leases.iter().map(|lease| ("Lease", &lease.metadata));
    let of_cluster = named.chain(leases).map(|(kind, metadata)| (kind, metadata, cluster.owner_reference()));
    let generated = observed.access.users.iter().filter(|user| user.spec.password_from.is_none());
    let of_users = generated.filter_map(|user| {
        Some(("Secret", &observed.access.secrets.get(&user_secret(user)?)?.metadata, user.owner_ref(&())?))
    });
    of_cluster
        .chain(of_users)
        .filter(|(_, metadata, _)| cluster.may_adopt(metadata))
        .map(|(kind, metadata, owner)| Orphan {
            kind,
            name: metadata.name.clone().unwrap_or_default(),
            uid: metadata.uid.clone(),
            owner,
            managed_fields: metadata.managed_fields.clone().unwrap_or_default(),
        })
        .collect()
}

/// Checks that nothing else has the names of the cluster's objects.
///
/// # Errors
///
/// [`NameConflict`].
pub fn check_names(cluster: &ValidatedCluster, observed: &Observed) -> Result<(), NameConflict> {
    let of_other_cluster = |metadata: &ObjectMeta| {
        let mut owners = metadata.owner_references.iter().flatten();
        owners.any(|owner| owner.kind == MqttCluster::kind(&()) && owner.uid != cluster.uid)
    };
    let leases =
        observed.leases.iter().map(|lease| Named { kind: "Lease", metadata: lease.metadata.clone() });
    let mut former = observed.named.iter().cloned().chain(leases);
    if let Some(former) = former.find(|named| of_other_cluster(&named.metadata)) {
        return Err(NameConflict::Former(describe(&former)));
    }
    let foreign = observed.named.iter().filter(|named| !cluster.owns(&named.metadata));
    let foreign = foreign.filter(|named| !cluster.may_adopt(&named.metadata));
    let foreign: Vec<_> = foreign.map(describe).collect();
    if foreign.is_empty() { Ok(()) } else { Err(NameConflict::Taken(foreign)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::fixtures::{healthy, kafka_cluster};
    use crate::controller::validate::validate;

    fn cluster() -> ValidatedCluster {
        validate(&kafka_cluster()).unwrap()
    }

    fn named(kind: &'static str, name: &str) -> Named {
        Named { kind, metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() } }
    }

    fn of_cluster(uid: &str) -> Named {
        let mut own = named("Service", "demo-mqtt");
        let mut owner = cluster().owner_reference();
        owner.uid = uid.to_owned();
        own.metadata.owner_references = Some(vec![owner]);
        own
    }

    #[test]
    fn objects_of_others_are_refused_by_name() {
        let mut observed = healthy(3);
        observed.named = vec![of_cluster(&cluster().uid)];
        assert_eq!(check_names(&cluster(), &observed), Ok(()));

        observed.named.extend([named("ServiceAccount", "demo"), named("ConfigMap", "demo-config")]);

        let conflict = check_names(&cluster(), &observed).unwrap_err();
        assert_eq!(
            conflict.to_string(),
            "name conflict: ServiceAccount demo, ConfigMap demo-config are not owned by this MqttCluster, so nothing was \
             changed; delete the conflicting objects or use another name for the MqttCluster"
        );
    }

    #[test]
    fn only_an_object_with_all_labels_and_no_owner_is_adopted() {
        let outcome = |change: fn(&mut ObjectMeta)| {
            let mut service = named("Service", "demo-mqtt");
            service.metadata.labels = Some(cluster().labels());
            change(&mut service.metadata);
            let observed = Observed { named: vec![service], ..Observed::default() };
            (check_names(&cluster(), &observed).is_ok(), orphans(&cluster(), &observed).len())
        };

        assert_eq!(outcome(|_| ()), (true, 1));
        assert_eq!(outcome(|it| it.labels = Some(cluster().selector())), (false, 0));
        assert_eq!(outcome(|it| it.owner_references = Some(vec![OwnerReference::default()])), (false, 0));
        assert_eq!(outcome(|it| it.owner_references = Some(vec![cluster().owner_reference()])), (true, 0));
    }

    #[test]
    fn what_is_left_of_a_former_cluster_of_that_name_is_not_built_upon() {
        let mut observed = healthy(3);
        observed.named = vec![of_cluster("another")];
        assert_eq!(
            check_names(&cluster(), &observed),
            Err(NameConflict::Former("Service demo-mqtt".to_owned()))
        );

        observed.named.clear();
        observed.leases[4].metadata.owner_references = of_cluster("another").metadata.owner_references;
        assert_eq!(
            check_names(&cluster(), &observed),
            Err(NameConflict::Former("Lease demo.pg.1".to_owned()))
        );
    }
}
