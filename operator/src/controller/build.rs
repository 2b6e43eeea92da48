//! Builds all objects of a cluster. Pure: the same spec and plan give the same bytes, whatever the operator's version
//! is, so that upgrading the operator restarts no broker.

pub(crate) mod access;
pub(crate) mod config_map;
pub(crate) mod disruption;
pub(crate) mod files;
pub(crate) mod leases;
pub mod monitoring;
pub(crate) mod network_policy;
pub(crate) mod pod;
pub(crate) mod restore;
pub(crate) mod secrets;
pub(crate) mod services;
pub(crate) mod stateful_set;

use crate::controller::certificates::ClusterIdentity;
use crate::controller::plan::Plan;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

/// The objects of a cluster, except for its Secrets, in the order in which they are applied.
#[derive(Debug, Clone, PartialEq)]
pub struct Objects {
    pub service_account: ServiceAccount,
    /// `None` for brokers without leases, which need no access to the API server.
    pub role: Option<Role>,
    pub role_binding: Option<RoleBinding>,
    /// Leases that do not exist yet.
    pub leases: Vec<Lease>,
    pub config_map: ConfigMap,
    /// The headless Service, one per listener, and that of the admin API.
    pub services: Vec<Service>,
    /// `None` for a single broker, because its node could never be drained.
    pub disruption_budget: Option<PodDisruptionBudget>,
    pub stateful_set: StatefulSet,
}

/// `identity` has the certificates that [`Plan::certificates`] asks for; `None` for a cluster that needs none.
#[must_use]
pub fn build(cluster: &ValidatedCluster, plan: &Plan, identity: Option<&ClusterIdentity>) -> Objects {
    let has_leases = cluster.has_leases();
    Objects {
        service_account: access::build_service_account(cluster),
        role: has_leases.then(|| access::build_role(cluster, &plan.granted_leases)),
        role_binding: has_leases.then(|| access::build_role_binding(cluster)),
        leases: plan.missing_leases.iter().map(|lease| leases::build_lease(cluster, lease)).collect(),
        config_map: config_map::build_config_map(cluster, plan),
        services: services::build_services(cluster),
        disruption_budget: (cluster.replicas >= 2).then(|| disruption::build_disruption_budget(cluster)),
        stateful_set: stateful_set::build_stateful_set(cluster, plan, identity),
    }
}

pub(crate) fn metadata(cluster: &ValidatedCluster, name: String) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: Some(cluster.namespace.clone()),
        labels: Some(cluster.labels()),
        owner_references: Some(vec![cluster.owner_reference()]),
        ..ObjectMeta::default()
    }
}

fn label_selector(cluster: &ValidatedCluster) -> LabelSelector {
    LabelSelector { match_labels: Some(cluster.selector()), match_expressions: None }
}

#[cfg(test)]
mod tests;
