//! The built objects, byte by byte. `TIDEMILL_UPDATE_GOLDEN=1` writes the files anew; a change in a pod template there
//! restarts the brokers of every user, so look twice.

mod pods;
mod released;

use super::secrets::build_secrets;
use super::*;
use crate::clients::authority::issue;
use crate::controller::certificates::{AdminCredentials, PEER_VALIDITY};
use crate::controller::dereference::Observed;
use crate::controller::fixtures::{
    assert_golden, chosen_access_cluster, chosen_database_clusters, chosen_embedded_cluster,
    chosen_kafka_cluster, chosen_token_cluster, embedded_cluster, identity, kafka_cluster, now, with,
};
use crate::controller::plan::{Surplus, plan};
use crate::controller::validate::validate;
use k8s_openapi::api::core::v1::Secret;
use serde::Serialize;
use serde_json::json;
use tidemill_crds::MqttCluster;

fn built(cluster: &MqttCluster) -> Objects {
    built_with_secrets(cluster).0
}

fn built_with_secrets(cluster: &MqttCluster) -> (Objects, Vec<Secret>) {
    let cluster = validate(cluster).unwrap();
    let plan = plan(&cluster, &Observed::default(), "tidemill/broker:0.3.0", now());
    let pods = cluster.pods();
    let identity =
        cluster.has_leases().then(|| identity(&pods.iter().map(String::as_str).collect::<Vec<_>>()));
    let secrets = identity.iter().flat_map(|identity| build_secrets(&cluster, identity)).collect();
    (build(&cluster, &plan, identity.as_ref()), secrets)
}

fn document(object: &impl Serialize) -> String {
    let value = serde_json::to_value(object).unwrap();
    format!("---\n{}", serde_saphyr::to_string(&value).unwrap())
}

fn documents((objects, secrets): &(Objects, Vec<Secret>)) -> String {
    let mut text = document(&objects.service_account);
    text.extend(objects.role.iter().map(document));
    text.extend(objects.role_binding.iter().map(document));
    text.extend(objects.leases.iter().map(document));
    text.extend(secrets.iter().map(document));
    text.push_str(&document(&objects.config_map));
    text.extend(objects.services.iter().map(document));
    text.extend(objects.disruption_budget.iter().map(document));
    text.push_str(&document(&objects.stateful_set));
    text
}

#[test]
fn a_cluster_on_kafka_is_built_as_checked_in() {
    assert_golden("kafka.yaml", &documents(&built_with_secrets(&kafka_cluster())));
}

#[test]
fn an_embedded_cluster_is_built_as_checked_in() {
    assert_golden("embedded.yaml", &documents(&built_with_secrets(&embedded_cluster())));
}

/// The resource, and the config that its brokers get.
fn resource_and_config(cluster: &MqttCluster) -> String {
    document(cluster) + &document(&built(cluster).config_map)
}

#[test]
fn every_choice_of_the_user_goes_into_the_config_as_checked_in() {
    assert_golden("kafka-choices.yaml", &resource_and_config(&chosen_kafka_cluster()));
    assert_golden("embedded-choices.yaml", &resource_and_config(&chosen_embedded_cluster()));
}

#[test]
fn the_keys_of_the_users_secrets_become_the_files_that_the_config_names() {
    for (name, cluster) in
        [("kafka-secured", chosen_kafka_cluster()), ("kafka-tokens", chosen_token_cluster())]
    {
        let objects = built(&cluster);
        assert_golden(
            &format!("{name}.yaml"),
            &(document(&objects.config_map) + &document(&objects.stateful_set)),
        );
    }
}

#[test]
fn the_secrets_of_a_database_are_mounted_at_the_paths_in_the_config() {
    let describe = |cluster: &MqttCluster| {
        let Objects { config_map, stateful_set, .. } = built(cluster);
        let config: serde_json::Value =
            serde_saphyr::from_str(&config_map.data.unwrap()["broker.yaml"]).unwrap();
        let kind = validate(cluster).unwrap().config.store().kind();
        let mut pod = stateful_set.spec.unwrap().template.spec.unwrap();
        let (mut volumes, mut mounts) =
            (pod.volumes.unwrap(), pod.containers.remove(0).volume_mounts.unwrap());
        volumes.retain(|volume| volume.name.starts_with("files-"));
        mounts.retain(|mount| mount.name.starts_with("files-"));
        document(&json!({kind: config[kind], "volumeMounts": mounts, "volumes": volumes}))
    };

    assert_golden("databases.yaml", &chosen_database_clusters().iter().map(describe).collect::<String>());
}

#[test]
fn listeners_users_and_rules_are_built_as_checked_in() {
    let Objects { config_map, services, stateful_set, .. } = built(&chosen_access_cluster());

    assert_golden(
        "access.yaml",
        &(document(&config_map) + &document(&services[1]) + &document(&stateful_set)),
    );
}

#[test]
fn the_same_cluster_builds_the_same_bytes() {
    assert_eq!(
        documents(&built_with_secrets(&kafka_cluster())),
        documents(&built_with_secrets(&kafka_cluster()))
    );
}

#[test]
fn the_pod_template_does_not_depend_on_the_operator_or_the_number_of_brokers() {
    let mut larger = kafka_cluster();
    larger.spec.replicas = 5;
    let template = |cluster: &MqttCluster| document(&built(cluster).stateful_set.spec.unwrap().template);

    let before = template(&kafka_cluster());

    assert_eq!(before, template(&larger));
    let version = env!("CARGO_PKG_VERSION");
    let without_image = before.replace("tidemill/broker:0.3.0", "");
    assert!(!without_image.contains(version), "the operator's version {version} is in the pod template");
}

#[test]
fn brokers_may_write_their_own_leases_and_nothing_else() {
    let objects = built(&kafka_cluster());
    let rules = objects.role.unwrap().rules.unwrap();

    let writing: Vec<_> =
        rules.iter().filter(|rule| rule.verbs.iter().any(|verb| verb == "update")).collect();

    let allowed = ["get", "list", "watch", "update"];
    assert!(rules.iter().flat_map(|rule| &rule.verbs).all(|verb| allowed.contains(&verb.as_str())));
    assert_eq!(writing.len(), 1);
    let names = writing[0].resource_names.as_ref().unwrap();
    assert!(names.iter().all(|name| name.starts_with("demo.")), "{names:?}");
    assert_eq!(names.len(), 3 + 16 + 1, "members, groups, view");
}

#[test]
fn no_pod_mounts_the_key_of_the_authority() {
    let (objects, secrets) = built_with_secrets(&kafka_cluster());
    let volumes = objects.stateful_set.spec.unwrap().template.spec.unwrap().volumes.unwrap();
    let mounted: Vec<_> = volumes.into_iter().filter_map(|volume| volume.secret?.secret_name).collect();

    assert_eq!(mounted, ["demo-peer-tls"]);
    let peer = &secrets[1];
    assert!(peer.data.as_ref().unwrap().keys().all(|key| key != "ca.key"));
}

#[test]
fn a_single_broker_has_no_disruption_budget() {
    assert!(built(&embedded_cluster()).disruption_budget.is_none());
    assert!(built(&kafka_cluster()).disruption_budget.is_some());
}

fn with_admin_api(cluster: MqttCluster) -> ValidatedCluster {
    validate(&with(cluster, json!({"admin": {"tls": {}}}))).unwrap()
}

#[test]
fn a_cluster_with_the_admin_api_is_built_as_checked_in() {
    let cluster = with_admin_api(embedded_cluster());
    let plan = plan(&cluster, &Observed::default(), "tidemill/broker:0.3.0", now());
    let [server, client] = ["server", "client"].map(|end| identity(&[end]).peers[end].clone());
    let identity = ClusterIdentity { admin: Some(AdminCredentials { server, client }), ..identity(&[]) };

    let built = (build(&cluster, &plan, Some(&identity)), build_secrets(&cluster, &identity));
    assert_golden("admin.yaml", &documents(&built));
}

#[test]
fn objects_of_the_admin_api_stay_until_renewal_and_its_service_goes_with_it() {
    let cluster = with_admin_api(kafka_cluster());
    let pass = |observed: &Observed, at| {
        let plan = plan(&cluster, observed, "image", at);
        assert_eq!(plan.surplus, []);
        let identity = issue(plan.certificates.as_ref().unwrap(), "demo", at).unwrap();
        let services = build(&cluster, &plan, Some(&identity)).services;
        let [authority, peer_tls, admin_server, admin_client] =
            <[_; 4]>::try_from(build_secrets(&cluster, &identity)).unwrap().map(Some);
        Observed { services, authority, peer_tls, admin_server, admin_client, ..Observed::default() }
    };

    let first = pass(&Observed::default(), now());
    let renewed = pass(&first, now() + PEER_VALIDITY / 2);
    let without = plan(&validate(&kafka_cluster()).unwrap(), &first, "image", now());

    assert_eq!(pass(&first, now()), first);
    assert!(renewed.admin_server != first.admin_server && renewed.admin_client != first.admin_client);
    assert_eq!(without.surplus, [Surplus::Service("demo-admin".to_owned())]);
}
