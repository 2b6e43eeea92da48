mod rollouts;

use super::*;
use crate::controller::fixtures::{
    all_topics, embedded_cluster, healthy, kafka_cluster, lease, now, ready_pod, with,
};
use crate::controller::plan::step::next_step;
use crate::controller::validate::validate;
use serde_json::json;
use tidemill_crds::MqttCluster;
use tidemill_crds::TopicManagement;

const IMAGE: &str = "tidemill/broker:0.3.0";

fn planned(cluster: &MqttCluster, observed: &Observed) -> Plan {
    plan(&validate(cluster).unwrap(), observed, IMAGE, now())
}

fn decided(resource: &MqttCluster, observed: &Observed) -> Plan {
    let cluster = validate(resource).unwrap();
    let mut plan = plan(&cluster, observed, IMAGE, now());
    plan.decide_restarts(&cluster, observed);
    plan.step = next_step(&cluster, &plan, observed, now());
    plan
}

fn with_replicas(replicas: i32) -> MqttCluster {
    with(kafka_cluster(), json!({"replicas": replicas}))
}

#[test]
fn a_cluster_that_runs_its_spec_is_steady() {
    let plan = planned(&kafka_cluster(), &healthy(3));

    assert_eq!(plan.operation, Operation::Steady);
    assert_eq!(plan.replicas, 3);
    assert!(plan.missing_leases.is_empty());
    assert!(plan.surplus.is_empty());
}

#[test]
fn a_new_cluster_gets_every_lease_and_its_groups_may_be_claimed_at_once() {
    let plan = planned(&kafka_cluster(), &Observed::default());

    assert_eq!(plan.operation, Operation::Create);
    assert_eq!(plan.missing_leases.len(), 3 + 16 + 1);
    for lease in &plan.missing_leases {
        assert_eq!(lease.epoch, i32::from(lease.kind == names::LEASE_GROUP), "{}", lease.name);
    }
}

#[test]
fn a_lost_group_lease_is_made_again_without_the_right_to_claim_at_once() {
    let mut observed = healthy(3);
    observed.leases.retain(|lease| name(&lease.metadata) != "demo.pg.5");

    let plan = planned(&kafka_cluster(), &observed);

    assert_eq!(
        plan.missing_leases,
        [LeaseToCreate { name: "demo.pg.5".to_owned(), kind: names::LEASE_GROUP, epoch: 0 }]
    );
}

#[test]
fn pods_of_a_former_cluster_of_that_name_keep_new_groups_from_being_claimed_at_once() {
    let observed = Observed { pods: vec![ready_pod("demo-0")], ..Observed::default() };

    let plan = planned(&kafka_cluster(), &observed);

    assert!(plan.missing_leases.iter().all(|lease| lease.epoch == 0));
}

#[test]
fn brokers_are_added_all_at_once() {
    let plan = planned(&with_replicas(5), &healthy(3));

    assert_eq!(plan.operation, Operation::Expand);
    assert_eq!(plan.replicas, 5);
    assert_eq!(
        plan.missing_leases.iter().map(|lease| lease.name.as_str()).collect::<Vec<_>>(),
        ["demo.member.demo-3", "demo.member.demo-4"]
    );
}

/// Four brokers, of which the second is not ready. They are removed one at a time.
fn with_unready_broker() -> Observed {
    let mut observed = healthy(4);
    observed.pods[1].status = None;
    observed
}

#[test]
fn the_next_broker_stays_while_the_last_one_still_owns_a_group() {
    let mut observed = with_unready_broker();
    observed.leases.push(lease("demo.member.demo-4", "", 2, Some("Leaving")));
    observed.leases.retain(|lease| name(&lease.metadata) != "demo.pg.0");
    observed.leases.push(lease("demo.pg.0", "demo-4_00000000000000aa_1", 1, None));

    assert_eq!(planned(&with_replicas(2), &observed).replicas, 4);
}

#[test]
fn the_next_broker_stays_while_the_last_one_still_runs() {
    let mut observed = with_unready_broker();
    observed.pods.push(ready_pod("demo-4"));

    assert_eq!(planned(&with_replicas(2), &observed).replicas, 4);
}

#[test]
fn a_cluster_without_a_ready_broker_can_still_be_made_smaller() {
    let mut observed = healthy(4);
    observed.pods.clear();
    observed.leases.push(lease("demo.pg.0", "demo-4_00000000000000aa_1", 1, None));

    assert_eq!(planned(&with_replicas(2), &observed).replicas, 3);
}

#[test]
fn leases_of_brokers_that_are_gone_stay_writable_for_those_who_expire_them() {
    let plan = planned(&with_replicas(2), &healthy(3));

    assert!(plan.granted_leases.contains(&"demo.member.demo-2".to_owned()));
}

#[test]
fn another_default_image_does_not_restart_brokers_that_run() {
    let cluster = validate(&kafka_cluster()).unwrap();

    let plan = plan(&cluster, &healthy(3), "tidemill/broker:9.9.9", now());

    assert_eq!(plan.image, IMAGE);
    assert_eq!(plan.operation, Operation::Steady);
}

#[test]
fn an_image_in_the_spec_rolls_the_brokers() {
    let mut cluster = kafka_cluster();
    cluster.spec.image = Some("registry.example/broker:2".to_owned());

    let plan = planned(&cluster, &healthy(3));

    assert_eq!(plan.image, "registry.example/broker:2");
    assert_eq!(plan.operation, Operation::Roll);
}

fn observing(mut cluster: MqttCluster) -> MqttCluster {
    cluster.spec.kafka.as_mut().unwrap().topic_management = TopicManagement::Observe;
    cluster
}

#[test]
fn topics_are_created_only_when_managed() {
    let reached = KafkaObservation::Reached { topics: std::collections::BTreeMap::new() };
    let observed = Observed { kafka: Some(reached), ..Observed::default() };
    let changes = |cluster: &MqttCluster| {
        let validated = validate(cluster).unwrap();
        plan(&validated, &observed, IMAGE, now()).changes_topics(&validated)
    };

    assert!(changes(&kafka_cluster()));
    assert!(!changes(&observing(kafka_cluster())));
}

/// The plan for larger packets than the topics allow, before and after the topics have changed.
fn larger_packets(cluster: MqttCluster) -> [Plan; 2] {
    let topics = all_topics(&validate(&cluster).unwrap());
    let observed = Observed { kafka: Some(KafkaObservation::Reached { topics }), ..healthy(3) };
    let larger = validate(&with(cluster, json!({"limits": {"maximumPacketBytes": 2 << 20}}))).unwrap();
    let mut before = plan(&larger, &observed, IMAGE, now());
    let mut after = before.clone();
    before.decide_restarts(&larger, &observed);
    after.topics.alterations.clear();
    after.decide_restarts(&larger, &observed);
    [before, after]
}

#[test]
fn brokers_restart_with_a_larger_limit_only_when_their_topics_allow_it() {
    let [before, after] = larger_packets(kafka_cluster());

    assert_eq!(before.operation, Operation::Roll);
    assert_eq!(before.topics.alterations.len(), 5);
    assert!(before.holds_brokers);
    assert!(!after.holds_brokers);
}

#[test]
fn brokers_whose_topics_somebody_else_has_to_change_go_on_as_they_are() {
    let [before, _] = larger_packets(observing(kafka_cluster()));

    assert!(before.holds_brokers);
}

#[test]
fn a_kafka_that_is_away_keeps_nobody_from_restarting() {
    let away = KafkaObservation::Unreachable { reason: "no answer".to_owned() };
    let observed = Observed { kafka: Some(away), ..healthy(3) };

    let plan = decided(&with(kafka_cluster(), json!({"threads": 2})), &observed);

    assert_eq!(plan.operation, Operation::Roll);
    assert!(!plan.holds_brokers);
}

#[test]
fn nobody_restarts_without_the_secrets_that_the_spec_names() {
    let missing = KafkaObservation::NoCredentials { reason: "Secret a does not exist".to_owned() };
    let observed = Observed { kafka: Some(missing), ..healthy(3) };

    let plan = decided(&with(kafka_cluster(), json!({"threads": 2})), &observed);

    assert!(plan.holds_brokers);
}

#[test]
fn an_embedded_cluster_has_no_leases_and_no_certificates() {
    let plan = planned(&embedded_cluster(), &Observed::default());

    assert!(plan.missing_leases.is_empty());
    assert_eq!(plan.certificates, None);
}

#[test]
fn the_service_of_a_removed_listener_is_surplus_and_that_of_somebody_else_is_not() {
    let mut observed = healthy(3);
    let owner = validate(&kafka_cluster()).unwrap().owner_reference();
    let service = |name: &str| k8s_openapi::api::core::v1::Service {
        metadata: k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta {
            name: Some(name.to_owned()),
            owner_references: Some(vec![owner.clone()]),
            ..Default::default()
        },
        ..Default::default()
    };
    observed.services = ["demo-peers", "demo-mqtt", "demo-old", "with-copied-labels"].map(service).into();
    observed.services[3].metadata.owner_references = None;

    assert_eq!(planned(&kafka_cluster(), &observed).surplus, [Surplus::Service("demo-old".to_owned())]);
}

#[test]
fn a_cluster_that_is_applied_again_waits_for_the_former_pods_during_their_grace_period() {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::{OwnerReference, Time};
    let waits = |grace_left_secs: Option<i64>, has_owner: bool| {
        let mut observed = Observed { pods: healthy(1).pods, ..Observed::default() };
        let metadata = &mut observed.pods[0].metadata;
        metadata.deletion_timestamp =
            grace_left_secs.map(|secs| Time(Timestamp::from_second(now().as_second() + secs).unwrap()));
        metadata.owner_references = has_owner.then(|| vec![OwnerReference::default()]);
        awaits_former_pods(&observed, now())
    };

    assert!(waits(Some(20), true) && waits(None, true));
    assert!(!waits(Some(-1), true) && !waits(None, false));
    assert!(!awaits_former_pods(&healthy(3), now()));
}

#[test]
fn the_service_of_a_removed_listener_stays_while_a_pod_has_the_listener() {
    let (mut cluster, mut observed) = (validate(&kafka_cluster()).unwrap(), healthy(3));
    let objects = crate::controller::build::build(&cluster, &plan(&cluster, &observed, "image", now()), None);
    observed.services = objects.services;
    observed.pods[0].spec = objects.stateful_set.spec.unwrap().template.spec;
    cluster.listeners[0].name = "renamed".to_owned();

    assert_eq!(surplus(&cluster, &observed), []);
    observed.pods.clear();
    assert_eq!(surplus(&cluster, &observed), [Surplus::Service("demo-mqtt".to_owned())]);
}
