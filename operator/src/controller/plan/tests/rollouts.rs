//! Rolling restarts, scaling and full stops.

use super::*;
use crate::controller::fixtures::{
    announce, lease_mut, owned_pod, set_status, start_rollout, terminate, waiting,
};
use k8s_openapi::jiff::SignedDuration;

fn rolling(replicas: i32) -> Observed {
    let mut observed = healthy(replicas);
    start_rollout(&mut observed);
    observed
}

fn step_of(resource: &MqttCluster, observed: &Observed) -> String {
    match decided(resource, observed).step {
        Step::Idle => "idle".to_owned(),
        Step::Evict(pods) => pods.iter().fold("evict".to_owned(), |text, pod| text + " " + &pod.name),
        Step::Wait { obstacle, .. } => format!("wait for {obstacle}"),
        Step::Incompatible { pod } => format!("incompatible {pod}"),
        Step::Finish { revision } => format!("finish {revision}"),
    }
}

fn step(observed: &Observed) -> String {
    step_of(&kafka_cluster(), observed)
}

fn scale_to_zero(observed: &mut Observed) {
    observed.stateful_set.as_mut().unwrap().spec.as_mut().unwrap().replicas = Some(0);
}

#[test]
fn pods_restart_from_the_highest_ordinal_and_the_revision_is_recorded_last() {
    let mut observed = rolling(3);
    for ordinal in [2, 1, 0] {
        let name = format!("demo-{ordinal}");
        assert_eq!(step(&observed), format!("evict {name}"));
        terminate(&mut observed.pods[ordinal]);
        assert_eq!(step(&observed), format!("wait for {name} to terminate"));
        observed.pods.remove(ordinal);
        assert_eq!(step(&observed), format!("wait for {name} to be created"));
        observed.pods.insert(ordinal, Pod { status: None, ..owned_pod(&name, "b") });
        assert_eq!(step(&observed), format!("wait for {name} to become ready"));
        observed.pods[ordinal] = owned_pod(&name, "b");
    }

    assert_eq!(step(&observed), "finish b");
}

#[test]
fn a_ready_pod_stays_until_the_others_are_stable_and_serve_all_groups() {
    let ready_for = |secs| {
        let mut observed = rolling(3);
        let since = (now() - SignedDuration::from_secs(secs)).to_string();
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": since});
        set_status(&mut observed.pods[0], json!({"conditions": [ready]}));
        observed
    };
    let (mut joining, mut unowned) = (rolling(3), rolling(3));
    joining.pods[0] = owned_pod("demo-0", "b");
    announce(&mut joining, 0, names::ANNOTATION_STATE, "Joining");
    lease_mut(&mut unowned, "demo.pg.7").spec = None;

    assert_eq!(step(&ready_for(14)), "wait for demo-0 to stay ready for 15 s");
    assert_eq!(step(&ready_for(15)), "evict demo-2");
    assert_eq!(step(&joining), "wait for demo-0 to serve clients");
    assert_eq!(step(&unowned), "wait for every partition group to have an owner");
}

#[test]
fn crashing_pods_are_replaced_first_and_a_template_that_fails_spreads_no_further() {
    let mut observed = rolling(3);
    set_status(&mut observed.pods[0], waiting("CrashLoopBackOff"));
    set_status(&mut observed.pods[1], waiting("CrashLoopBackOff"));
    assert_eq!(step(&observed), "evict demo-0 demo-1");

    observed.pods[0] = owned_pod("demo-0", "b");
    set_status(&mut observed.pods[0], waiting("ErrImagePull"));

    assert_eq!(step(&observed), "wait for demo-0 to become ready");
}

fn broker_container(state: &serde_json::Value) -> serde_json::Value {
    json!({"containerStatuses": [{"name": "broker", "state": state}]})
}

/// The first updated pod waits for a volume.
fn with_pending_pod() -> Observed {
    let mut observed = rolling(3);
    observed.pods[2] = owned_pod("demo-2", "b");
    set_status(&mut observed.pods[2], broker_container(&json!({"waiting": {"reason": "ContainerCreating"}})));
    observed
}

#[test]
fn unready_pods_are_replaced_only_after_the_updated_pods_have_started() {
    let mut observed = with_pending_pod();
    set_status(&mut observed.pods[0], waiting("CrashLoopBackOff"));
    set_status(&mut observed.pods[1], waiting("CrashLoopBackOff"));
    assert_eq!(step(&observed), "wait for demo-2 to start its broker container");

    let mut deleted = observed.clone();
    terminate(&mut deleted.pods[2]);
    set_status(&mut observed.pods[2], broker_container(&json!({"running": {}})));

    assert_eq!(step(&observed), "evict demo-0 demo-1");
    assert_eq!(step(&deleted), "evict demo-0 demo-1");
}

#[test]
fn reverting_or_correcting_the_spec_replaces_a_pod_that_never_started() {
    for revision in ["a", "c"] {
        let mut observed = with_pending_pod();
        let status = observed.stateful_set.as_mut().unwrap().status.as_mut().unwrap();
        status.update_revision = Some(revision.to_owned());

        assert_eq!(step(&observed), "evict demo-2", "{revision}");
    }
}

#[test]
fn a_rollout_waits_only_if_the_updated_brokers_alone_lack_kafka() {
    let without_kafka = |ordinals: &[usize]| {
        let mut observed = rolling(3);
        observed.pods[2] = owned_pod("demo-2", "b");
        let troubles = json!([{"affected": "storage", "since": now().to_string(), "reason": "no response"}]);
        for ordinal in ordinals {
            announce(&mut observed, *ordinal, names::ANNOTATION_TROUBLES, &format!("c {troubles}"));
        }
        observed
    };
    let reverted = Observed { stateful_set: healthy(3).stateful_set, ..without_kafka(&[2]) };

    assert!(step(&without_kafka(&[2])).starts_with("wait for demo-2 to reach Kafka"));
    assert!(step(&without_kafka(&[1, 2])).starts_with("wait for demo-2 to reach Kafka"));
    assert_eq!(step(&without_kafka(&[0, 1, 2])), "evict demo-1", "Kafka is down for all brokers");
    assert_eq!(step(&without_kafka(&[0, 1])), "evict demo-1", "the change repairs the connection");
    assert_eq!(step(&reverted), "evict demo-2");
}

#[test]
fn a_ready_pod_stays_until_the_others_are_linked_to_each_other() {
    let linked = |links: [&str; 3]| {
        let mut observed = rolling(3);
        for (ordinal, peers) in links.into_iter().enumerate() {
            announce(&mut observed, ordinal, names::ANNOTATION_REACHABLE, peers);
        }
        step(&observed)
    };

    assert_eq!(linked(["demo-1,demo-2", "demo-2", "demo-0,demo-1"]), "wait for demo-1 to link to demo-0");
    assert_eq!(linked(["demo-1", "demo-0", ""]), "evict demo-2", "its own links do not matter");
}

#[test]
fn reverting_a_wrong_image_replaces_only_the_broken_pod() {
    let mut observed = healthy(3);
    observed.pods[2] = owned_pod("demo-2", "wrong");
    set_status(&mut observed.pods[2], waiting("ImagePullBackOff"));

    assert_eq!(step(&observed), "evict demo-2");
}

#[test]
fn nothing_is_evicted_while_paused_held_scaling_or_before_the_revision_is_known() {
    let held =
        Observed { kafka: Some(KafkaObservation::NoCredentials { reason: String::new() }), ..rolling(3) };
    let away =
        Observed { kafka: Some(KafkaObservation::Unreachable { reason: String::new() }), ..rolling(3) };
    let mut unknown = rolling(3);
    unknown.stateful_set.as_mut().unwrap().metadata.generation = Some(2);

    assert_eq!(step_of(&with(kafka_cluster(), json!({"paused": true})), &rolling(3)), "idle");
    assert_eq!(step_of(&with_replicas(4), &rolling(3)), "idle");
    assert_eq!(step(&held), "idle");
    assert!(step(&unknown).starts_with("wait for the StatefulSet controller"));
    assert_eq!(step(&away), "evict demo-2", "the change may be the fix for Kafka");
}

#[test]
fn a_single_broker_restarts_with_either_store() {
    let on_kafka = Observed { leases: Vec::new(), ..rolling(1) };
    let embedded = Observed { pods: vec![owned_pod("solo-0", "a")], ..on_kafka.clone() };

    assert_eq!(step_of(&with_replicas(1), &on_kafka), "evict demo-0");
    assert_eq!(step_of(&embedded_cluster(), &embedded), "evict solo-0");
}

#[test]
fn surplus_brokers_drain_together_unless_a_remaining_one_is_down() {
    let mut observed = healthy(6);
    assert_eq!(decided(&with_replicas(2), &observed).replicas, 2);

    observed.pods[1].status = None;

    assert_eq!(decided(&with_replicas(2), &observed).replicas, 5);
    assert_eq!(decided(&with_replicas(0), &observed).replicas, 0);
}

/// The first updated pod has joined, but is not ready.
fn with_protocols(outdated: &str, updated: &str) -> Observed {
    let mut observed = rolling(3);
    observed.pods[2] = Pod { status: None, ..owned_pod("demo-2", "b") };
    for (ordinal, protocols) in [outdated, outdated, updated].into_iter().enumerate() {
        announce(&mut observed, ordinal, names::ANNOTATION_PROTOCOL, protocols);
    }
    observed
}

#[test]
fn a_release_without_a_common_protocol_starts_when_all_brokers_are_stopping() {
    let outcome = |observed: &Observed| {
        let plan = decided(&kafka_cluster(), observed);
        (plan.operation, plan.replicas)
    };
    let mut observed = with_protocols("3-4", "5-5");
    assert_eq!(outcome(&observed), (Operation::Stop(StopCause::NewerProtocol), 0));

    scale_to_zero(&mut observed);
    observed.pods.truncate(1);
    assert_eq!(outcome(&observed), (Operation::Stop(StopCause::OutdatedPods), 0));

    terminate(&mut observed.pods[0]);
    assert_eq!(outcome(&observed), (Operation::Roll, 3));

    observed.pods.clear();
    assert_eq!(outcome(&observed), (Operation::Expand, 3));
    assert_eq!(outcome(&with_protocols("5-5", "5-6")), (Operation::Roll, 3));
}

#[test]
fn a_downgrade_without_a_common_protocol_halts_and_reverting_it_stops_no_other_broker() {
    let mut observed = with_protocols("5-5", "3-4");
    assert_eq!(step(&observed), "incompatible demo-2");

    observed.stateful_set = healthy(3).stateful_set;

    assert_eq!(step(&observed), "evict demo-2");
}

fn with_groups(groups: u16) -> MqttCluster {
    let mut cluster = kafka_cluster();
    cluster.spec.kafka.as_mut().unwrap().partition_groups = Some(groups);
    cluster
}

#[test]
fn more_partition_groups_get_their_config_and_leases_only_when_no_broker_runs() {
    let mut observed = healthy(3);
    for _ in 0..2 {
        let plan = decided(&with_groups(32), &observed);
        assert_eq!((plan.operation, plan.replicas), (Operation::Stop(StopCause::MoreGroups), 0));
        assert!(plan.holds_brokers && plan.missing_leases.is_empty());
        scale_to_zero(&mut observed);
    }

    observed.pods.clear();
    let plan = decided(&with_groups(32), &observed);

    assert_eq!((plan.operation, plan.replicas, plan.holds_brokers), (Operation::Expand, 3, false));
    assert_eq!(plan.missing_leases.iter().filter(|lease| lease.epoch == 1).count(), 16);
}

#[test]
fn the_stop_for_more_groups_does_not_begin_while_a_pod_may_never_terminate() {
    let unready = |reason: Option<&str>, containers: &str| {
        let mut observed = healthy(3);
        let conditions = json!([
            {"type": "Ready", "status": "False", "reason": reason},
            {"type": "ContainersReady", "status": containers},
        ]);
        set_status(&mut observed.pods[1], json!({"conditions": conditions}));
        observed
    };
    let mut terminating = healthy(3);
    terminate(&mut terminating.pods[1]);

    for mut observed in [terminating, unready(None, "True")] {
        let plan = decided(&with_groups(32), &observed);
        assert_eq!((plan.replicas, plan.holds_brokers, plan.missing_leases.len()), (3, true, 0));
        assert_eq!(decided(&with(with_groups(32), json!({"replicas": 0})), &observed).replicas, 0);
        scale_to_zero(&mut observed);
        assert_eq!(decided(&with_groups(32), &observed).replicas, 0, "a stop that has begun continues");
    }
    for observed in
        [unready(Some("ContainersNotReady"), "False"), unready(Some("ReadinessGatesNotReady"), "True")]
    {
        assert_eq!(decided(&with_groups(32), &observed).replicas, 0, "the kubelet reports");
    }
}

#[test]
fn with_strict_identity_more_groups_wait_until_every_lease_is_released_or_declared_dead() {
    let strict = with(with_groups(32), json!({"membership": {"strictIdentity": true}}));
    let mut observed = Observed { pods: Vec::new(), ..healthy(1) };
    scale_to_zero(&mut observed);
    assert_eq!(decided(&strict, &observed).replicas, 0);

    announce(&mut observed, 0, names::ANNOTATION_DECLARED_DEAD, "u");

    assert_eq!(decided(&strict, &observed).replicas, 3);
}

#[test]
fn brokers_are_not_stopped_if_they_could_not_start_or_only_a_lease_is_missing() {
    let held =
        Observed { kafka: Some(KafkaObservation::NoCredentials { reason: String::new() }), ..healthy(3) };
    let mut without_lease = healthy(3);
    without_lease.leases.retain(|lease| name(&lease.metadata) != "demo.pg.15");

    let plan = decided(&with_groups(32), &held);

    assert_eq!((plan.replicas, plan.missing_leases.len()), (3, 0));
    assert_eq!(decided(&kafka_cluster(), &without_lease).operation, Operation::Steady);
}

#[test]
fn fewer_partition_groups_are_rejected_with_the_cause() {
    let refusal = stop::check_groups(&validate(&with_groups(8)).unwrap(), &healthy(3)).unwrap_err();

    assert!(refusal.to_string().starts_with("kafka.partitionGroups: cannot decrease from 16 to 8, because"));
}
