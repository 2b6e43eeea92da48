mod incidents;

use super::*;
use crate::controller::fixtures::{
    all_topics, announce, chosen_access_cluster, healthy, kafka_cluster, lease, now,
};
use crate::controller::plan::plan;
use crate::controller::topics::KafkaObservation;
use crate::controller::validate::validate;
use k8s_openapi::jiff::SignedDuration;
use serde_json::json;
use tidemill_contract::names::ANNOTATION_TROUBLES;

fn reached(cluster: &MqttCluster) -> KafkaObservation {
    KafkaObservation::Reached { topics: all_topics(&validate(cluster).unwrap()) }
}

fn healthy_with_kafka() -> Observed {
    Observed { kafka: Some(reached(&kafka_cluster())), ..healthy(3) }
}

fn status(cluster: &MqttCluster, observed: &Observed) -> MqttClusterStatus {
    status_at(cluster, observed, now())
}

fn status_at(cluster: &MqttCluster, observed: &Observed, time: Timestamp) -> MqttClusterStatus {
    let validated = validate(cluster).unwrap();
    let plan = plan(&validated, observed, "tidemill/broker:0.3.0", now());
    build_status(cluster.status.as_ref(), &validated, &plan, observed, time)
}

fn condition_of<'a>(status: &'a MqttClusterStatus, type_: &str) -> &'a Condition {
    status.conditions.iter().find(|condition| condition.type_ == type_).unwrap()
}

fn status_and_reason<'a>(status: &'a MqttClusterStatus, type_: &str) -> (&'a str, &'a str) {
    let condition = condition_of(status, type_);
    (&condition.status, &condition.reason)
}

#[test]
fn a_healthy_cluster_is_ready_and_says_where_clients_connect() {
    let status = status(&kafka_cluster(), &healthy_with_kafka());

    assert_eq!(status_and_reason(&status, condition::READY), ("True", "AllReady"));
    assert_eq!(status_and_reason(&status, condition::AVAILABLE), ("True", "BrokerReady"));
    assert_eq!(status_and_reason(&status, condition::PROGRESSING), ("False", "Steady"));
    assert_eq!(status_and_reason(&status, condition::DEGRADED), ("False", "Healthy"));
    assert_eq!(status_and_reason(&status, condition::MEMBERSHIP_HEALTHY), ("True", "AllServing"));
    assert_eq!(status_and_reason(&status, condition::TOPICS_READY), ("True", "AsSpecified"));
    assert_eq!(status.endpoints[0].url, "mqtt://demo-mqtt.messaging.svc:1883");
    assert_eq!(status.partition_groups, Some(PartitionGroupsStatus { total: 16, owned: 16, unowned: 0 }));
    assert_eq!(status.members.iter().map(|member| member.partition_groups).sum::<i32>(), 16);
    assert_eq!((status.replicas, status.ready_replicas, status.updated_replicas), (3, 3, 3));
}

#[test]
fn the_same_observation_later_makes_the_same_status() {
    let mut cluster = kafka_cluster();
    let observed = healthy_with_kafka();
    let first = status(&cluster, &observed);
    cluster.status = Some(first.clone());

    let later = now() + SignedDuration::from_hours(5);
    let second = status_at(&cluster, &observed, later);

    assert_eq!(first, second);
}

#[test]
fn a_condition_that_turns_tells_when_and_the_others_keep_their_time() {
    let mut cluster = kafka_cluster();
    cluster.status = Some(status(&cluster, &healthy_with_kafka()));
    let mut observed = healthy_with_kafka();
    observed.kafka = Some(KafkaObservation::Unreachable { reason: "no answer from kafka:9092".to_owned() });
    let later = now() + SignedDuration::from_hours(5);

    let status = status_at(&cluster, &observed, later);

    assert_eq!(status_and_reason(&status, condition::KAFKA_READY), ("False", "Unreachable"));
    assert_eq!(status_and_reason(&status, condition::TOPICS_READY), ("Unknown", "KafkaUnreachable"));
    assert_eq!(
        status_and_reason(&status, condition::AVAILABLE),
        ("True", "BrokerReady"),
        "brokers still take clients"
    );
    assert_eq!(condition_of(&status, condition::KAFKA_READY).last_transition_time.0, later);
    assert_eq!(condition_of(&status, condition::AVAILABLE).last_transition_time.0, now());
}

#[test]
fn a_broker_that_lost_its_lease_degrades_the_cluster_and_its_groups_count_as_unowned() {
    let mut cluster = kafka_cluster();
    let mut observed = healthy_with_kafka();
    cluster.status = Some(status(&cluster, &observed));
    observed.leases.retain(|lease| lease.name_any() != "demo.member.demo-1");
    observed.leases.push(lease("demo.member.demo-1", "", 2, Some("Serving")));

    let status = status(&cluster, &observed);

    assert_eq!(status_and_reason(&status, condition::MEMBERSHIP_HEALTHY), ("False", "NotServing"));
    assert_eq!(status_and_reason(&status, condition::DEGRADED), ("True", "NotServing"));
    assert_eq!(status_and_reason(&status, condition::READY), ("False", "NotServing"));
    assert_eq!(status.members[1].state, "Absent");
    assert_eq!(status.partition_groups.unwrap().unowned, 5);
}

#[test]
fn one_replica_in_kafka_is_said_to_be_not_power_loss_durable() {
    let mut cluster = kafka_cluster();
    let kafka = cluster.spec.kafka.as_mut().unwrap();
    kafka.replication_factor = 1;
    kafka.min_in_sync_replicas = 1;
    let mut observed = healthy_with_kafka();
    observed.kafka = Some(reached(&cluster));

    let status = status(&cluster, &observed);

    assert!(condition_of(&status, condition::TOPICS_READY).message.contains("a power failure can lose"));
}

#[test]
fn a_refused_spec_is_told_in_its_own_words_and_nothing_else_is_forgotten() {
    let mut cluster = kafka_cluster();
    cluster.status = Some(status(&cluster, &healthy_with_kafka()));
    cluster.spec.kafka = None;
    let refusal = validate(&cluster).unwrap_err();

    let status = refused_status(&cluster, &refusal, "", now());

    assert_eq!(status_and_reason(&status, condition::READY), ("False", "SpecInvalid"));
    assert!(
        condition_of(&status, condition::DEGRADED)
            .message
            .starts_with("exactly one of kafka, postgres, valkey, hbase and embedded")
    );
    assert_eq!(status_and_reason(&status, condition::AVAILABLE), ("True", "BrokerReady"));
    assert_eq!(status.ready_replicas, 3);
}

#[test]
fn a_paused_cluster_says_so() {
    let mut cluster = kafka_cluster();
    cluster.spec.paused = true;
    cluster.spec.replicas = 5;

    let status = status(&cluster, &healthy_with_kafka());

    assert_eq!(status_and_reason(&status, condition::PAUSED), ("True", "Paused"));
    assert_eq!(status_and_reason(&status, condition::PROGRESSING), ("False", "Paused"));
    assert_eq!(status_and_reason(&status, condition::AVAILABLE), ("True", "BrokerReady"));
}

#[test]
fn brokers_that_start_are_progress_for_ten_minutes_and_a_degradation_after_that() {
    let mut cluster = kafka_cluster();
    let mut observed = healthy_with_kafka();
    observed.pods[2].status = None;
    cluster.status = Some(status(&cluster, &observed));
    let at = |minutes| status_at(&cluster, &observed, now() + SignedDuration::from_mins(minutes));

    let (soon, late) = (at(9), at(10));

    assert_eq!(status_and_reason(&soon, condition::PROGRESSING), ("True", "Starting"));
    assert_eq!(status_and_reason(&soon, condition::DEGRADED), ("False", "Healthy"));
    assert_eq!(status_and_reason(&late, condition::PROGRESSING), ("False", "Steady"));
    assert_eq!(status_and_reason(&late, condition::DEGRADED), ("True", "BrokersNotReady"));
    assert_eq!(status_and_reason(&late, condition::READY), ("False", "BrokersNotReady"));
}

#[test]
fn topics_that_the_operator_makes_are_no_degradation_and_missing_ones_of_others_are() {
    let mut cluster = kafka_cluster();
    let mut observed = healthy_with_kafka();
    observed.kafka = Some(KafkaObservation::Reached { topics: std::collections::BTreeMap::new() });
    let managed = status(&cluster, &observed);
    cluster.spec.kafka.as_mut().unwrap().topic_management = tidemill_crds::TopicManagement::Observe;
    let others = status(&cluster, &observed);

    assert_eq!(status_and_reason(&managed, condition::TOPICS_READY), ("False", "Creating"));
    assert_eq!(status_and_reason(&managed, condition::DEGRADED), ("False", "Healthy"));
    assert_eq!(status_and_reason(&others, condition::TOPICS_READY), ("False", "Missing"));
    assert_eq!(status_and_reason(&others, condition::DEGRADED), ("True", "Missing"));
}

/// The status of a cluster whose broker `demo-1` reports one health issue.
fn status_with_issue(affected: &str, numbers: &[u16], reason: &str) -> MqttClusterStatus {
    let mut observed = healthy_with_kafka();
    let issue =
        json!({"affected": affected, "numbers": numbers, "since": "2026-11-30T18:02:11Z", "reason": reason});
    announce(&mut observed, 1, ANNOTATION_TROUBLES, &format!("c [{issue}]"));
    status(&kafka_cluster(), &observed)
}

#[test]
fn brokers_that_kafka_does_not_answer_are_named_with_since_when_although_it_answers_the_operator() {
    let status = status_with_issue("storage", &[], "Kafka does not answer");

    let expected = "demo-1: Kafka does not answer (since 2026-11-30T18:02:11Z)";
    assert_eq!(status_and_reason(&status, condition::KAFKA_READY), ("False", "NotReachedByBrokers"));
    for type_ in [condition::KAFKA_READY, condition::DEGRADED, condition::READY] {
        assert_eq!(condition_of(&status, type_).message, expected);
    }
}

#[test]
fn a_cluster_with_sessions_that_wait_is_not_ready_and_says_which_and_why() {
    let status = status_with_issue("partitionGroups", &[3, 5], "damaged");

    assert_eq!(status_and_reason(&status, condition::KAFKA_READY), ("True", "Reached"));
    assert_eq!(status_and_reason(&status, condition::READY), ("False", "UsersNotServed"));
    assert_eq!(
        condition_of(&status, condition::DEGRADED).message,
        "demo-1: sessions in partition groups 3, 5 are blocked: damaged (since 2026-11-30T18:02:11Z)"
    );
}

#[test]
fn a_wrong_clock_needs_attention_and_is_not_taken_for_users_who_wait() {
    let status = status_with_issue("clock", &[], "ahead");

    assert_eq!(status_and_reason(&status, condition::DEGRADED), ("True", "ClockOff"));
}

#[test]
fn trouble_with_access_leaves_the_cluster_ready_and_lack_of_memory_does_not() {
    let [access, memory] = ["access", "memory"].map(|affected| status_with_issue(affected, &[], "why"));

    assert_eq!(status_and_reason(&access, condition::ACCESS_READY), ("False", "ReportedByBrokers"));
    assert_eq!(status_and_reason(&access, condition::READY), ("True", "AllReady"));
    assert_eq!(status_and_reason(&memory, condition::READY), ("False", "MemoryHigh"));
}

#[test]
fn brokers_are_not_restarted_into_a_missing_secret() {
    let (cluster, observed) = (validate(&chosen_access_cluster()).unwrap(), healthy_with_kafka());
    let mut plan = plan(&cluster, &observed, "image", now());

    plan.decide_restarts(&cluster, &observed);

    let status = build_status(None, &cluster, &plan, &observed, now());
    assert_eq!(status_and_reason(&status, condition::PROGRESSING), ("False", "Held"));
    assert!(condition_of(&status, condition::READY).message.contains("Secret web-tls does not exist"));
    assert_eq!(status.endpoints[0].url, "wss://demo-web.messaging.svc:443/mqtt");
}

#[test]
fn a_cluster_is_not_available_while_no_partition_group_has_an_owner() {
    let mut observed = healthy_with_kafka();
    let release = |observed: &mut Observed, group: u16| {
        let name = format!("demo.pg.{group}");
        observed.leases.retain(|lease| lease.name_any() != name);
        observed.leases.push(lease(&name, "", 0, None));
    };
    (1..16).for_each(|group| release(&mut observed, group));
    let one_owned = status(&kafka_cluster(), &observed);
    release(&mut observed, 0);

    let none_owned = status(&kafka_cluster(), &observed);

    assert_eq!(status_and_reason(&one_owned, condition::AVAILABLE), ("True", "BrokerReady"));
    assert_eq!(status_and_reason(&none_owned, condition::AVAILABLE), ("False", "NoGroupOwned"));
}

#[test]
fn a_retained_topic_below_its_minimum_is_reported_and_holds_no_broker() {
    let cluster = validate(&kafka_cluster()).unwrap();
    let mut topics = all_topics(&cluster);
    let retained = topics.get_mut("messaging.demo.retained").unwrap();
    retained.settings.insert("min.compaction.lag.ms".to_owned(), "0".to_owned());
    let observed = Observed { kafka: Some(KafkaObservation::Reached { topics }), ..healthy(3) };
    let mut plan = plan(&cluster, &observed, "tidemill/broker:0.3.0", now());
    plan.decide_restarts(&cluster, &observed);

    let status = build_status(None, &cluster, &plan, &observed, now());

    assert!(plan.changes_topics(&cluster) && !plan.holds_brokers);
    assert_eq!(status_and_reason(&status, condition::TOPICS_READY), ("False", "BelowMinimum"));
}
