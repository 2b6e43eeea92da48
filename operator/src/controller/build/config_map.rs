//! The ConfigMaps with the brokers' config files, the catalogs of streams and the restricted users.

use super::metadata;
use crate::controller::plan::Plan;
use crate::controller::streams::{Catalogs, NEXT_FILE, STREAMS_FILE};
use crate::controller::users::restricted;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::api::core::v1::ConfigMap;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_contract::streams::Catalog;

pub(crate) fn build_config_map(cluster: &ValidatedCluster, plan: &Plan) -> ConfigMap {
    let mut data = plan.config_files.contents.clone();
    data.extend(plan.streams.as_ref().map(|streams| file(STREAMS_FILE, &streams.released)));
    ConfigMap { metadata: metadata(cluster, cluster.config_map()), data: Some(data), ..ConfigMap::default() }
}

/// It has no owner: topics and volume outlive the cluster, and it says which of their logs belong to which stream.
pub(crate) fn build_streams_record(
    cluster: &ValidatedCluster,
    Catalogs { released, next }: &Catalogs,
) -> ConfigMap {
    let mut data = BTreeMap::from([file(STREAMS_FILE, released)]);
    data.extend((next != released).then(|| file(NEXT_FILE, next)));
    without_owner(cluster, cluster.streams_record(), data)
}

/// It has no owner, so that a recreated cluster denies the deleted users.
pub(crate) fn build_restricted_users(cluster: &ValidatedCluster, names: &BTreeSet<String>) -> ConfigMap {
    let lines = names.iter().flat_map(|name| [name, "\n"]).collect();
    without_owner(cluster, cluster.restricted_users_record(), [(restricted::NAMES.to_owned(), lines)].into())
}

fn without_owner(cluster: &ValidatedCluster, name: String, data: BTreeMap<String, String>) -> ConfigMap {
    let mut metadata = metadata(cluster, name);
    metadata.owner_references = None;
    // Argo CD prunes an object without an owner if this label equals the name of an application.
    metadata.labels.get_or_insert_default().remove("app.kubernetes.io/instance");
    ConfigMap { metadata, data: Some(data), ..ConfigMap::default() }
}

/// As JSON, which is YAML too, and which no limit of a YAML parser keeps the operator from reading back.
fn file(name: &str, catalog: &Catalog) -> (String, String) {
    (name.to_owned(), serde_json::to_string(catalog).expect("a catalog of plain types is JSON"))
}
