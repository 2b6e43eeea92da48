//! `tidemill-operator leases`: the leases of brokers that coordinate through Kubernetes without an `MqttCluster`.

use crate::controller::apply::{ApplyError, create_lease};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use kube::Client;
use kube::api::ObjectMeta;
use std::collections::BTreeMap;
use tidemill_contract::config::{Config, Coordination};
use tidemill_contract::names;

#[derive(Debug, thiserror::Error)]
pub enum LeasesError {
    #[error("the config has coordination: local, which uses no leases; set coordination: kubernetes")]
    NoCoordination,
    /// The name of a member is part of its lease's name.
    #[error("invalid member name '{0}': use only a-z, 0-9 and '-'")]
    Member(String),
    #[error(transparent)]
    Apply(#[from] ApplyError),
}

/// Whether brokers of the cluster may have run before its leases are created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum History {
    /// Some may have, and may still run. Groups start at epoch 0: brokers claim them only after every broker that runs
    /// has had the time to renew its lease.
    Unknown,
    /// None has. Groups start at epoch 1, and brokers claim them at once.
    New,
}

/// The leases of a cluster: one per member, one per partition group, and one for the view.
///
/// # Errors
///
/// [`LeasesError::NoCoordination`] and [`LeasesError::Member`]: the input is wrong.
pub fn leases_of(config: &Config, members: &[String], history: History) -> Result<Vec<Lease>, LeasesError> {
    match config.coordination {
        Coordination::Kubernetes => {}
        Coordination::Local => return Err(LeasesError::NoCoordination),
    }
    let cluster = &config.cluster.0;
    let mut leases = Vec::new();
    for member in members {
        let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if member.is_empty() || !member.bytes().all(plain) {
            return Err(LeasesError::Member(member.clone()));
        }
        leases.push(empty_lease(cluster, names::member_lease(cluster, member), names::LEASE_MEMBER, 0));
    }
    let groups = config.group_count();
    let epoch = match history {
        History::Unknown => 0,
        History::New => 1,
    };
    let group_lease =
        |group| empty_lease(cluster, names::group_lease(cluster, group), names::LEASE_GROUP, epoch);
    leases.extend((0..groups).map(group_lease));
    leases.push(empty_lease(cluster, names::view_lease(cluster), names::LEASE_VIEW, 0));
    Ok(leases)
}

/// Creates those of `leases` that do not exist yet.
///
/// # Errors
///
/// [`LeasesError::Apply`]. It is safe to try again.
pub async fn create_leases(client: &Client, namespace: &str, leases: &[Lease]) -> Result<(), LeasesError> {
    for lease in leases {
        create_lease(client, namespace, lease).await?;
    }
    Ok(())
}

fn empty_lease(cluster: &str, name: String, kind: &str, epoch: i32) -> Lease {
    Lease {
        metadata: ObjectMeta {
            name: Some(name),
            labels: Some(BTreeMap::from([
                (names::LABEL_CLUSTER.to_owned(), cluster.to_owned()),
                (names::LABEL_LEASE.to_owned(), kind.to_owned()),
            ])),
            ..ObjectMeta::default()
        },
        spec: Some(LeaseSpec { lease_transitions: Some(epoch), ..LeaseSpec::default() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube::ResourceExt;

    fn config(yaml: &str) -> Config {
        serde_saphyr::from_str(yaml).unwrap()
    }

    #[test]
    fn every_member_and_group_and_the_view_get_a_lease() {
        let config =
            config("{cluster: lab, coordination: kubernetes, embedded: {partitions: 4, partitionGroups: 2}}");

        let leases = leases_of(&config, &["a".to_owned(), "b".to_owned()], History::Unknown).unwrap();

        let names: Vec<_> = leases.iter().map(ResourceExt::name_any).collect();
        assert_eq!(names, ["lab.member.a", "lab.member.b", "lab.pg.0", "lab.pg.1", "lab.view"]);
        assert!(leases.iter().all(|lease| lease.spec.as_ref().unwrap().lease_transitions == Some(0)));
    }

    #[test]
    fn a_config_without_coordination_is_refused() {
        let refused = leases_of(&config("{}"), &["a".to_owned()], History::New);

        assert!(matches!(refused, Err(LeasesError::NoCoordination)));
    }

    #[test]
    fn a_member_whose_name_makes_no_object_name_is_refused() {
        let refused = leases_of(&config("coordination: kubernetes"), &["A.b".to_owned()], History::New);

        assert!(matches!(refused, Err(LeasesError::Member(_))));
    }
}
