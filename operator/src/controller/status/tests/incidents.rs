//! Conditions and Events over several passes.

mod store;
mod upgrade;

use super::*;
use crate::controller::fixtures::{lease_mut, owned_pod, set_status, start_rollout, terminate, waiting};
use crate::controller::plan::step::next_step;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use tidemill_contract::names;

/// A healthy cluster after its first pass.
struct History {
    resource: MqttCluster,
    observed: Observed,
    now: Timestamp,
    events: Vec<Notice>,
}

impl History {
    fn new() -> Self {
        let mut history = Self {
            resource: kafka_cluster(),
            observed: healthy_with_kafka(),
            now: now(),
            events: Vec::new(),
        };
        history.pass(0);
        history
    }

    /// Makes two passes after `secs`. The second one must publish nothing.
    fn pass(&mut self, secs: i64) {
        self.now += SignedDuration::from_secs(secs);
        for is_first in [true, false] {
            let (cluster, old) = (validate(&self.resource).unwrap(), self.resource.status.as_ref());
            self.observed.known_topics = old.map(|old| old.topics.clone()).unwrap_or_default();
            self.observed.known_format = old.and_then(|old| Some(old.storage_format.as_ref()?.active));
            let mut plan = plan(&cluster, &self.observed, "tidemill/broker:0.3.0", self.now);
            plan.step = next_step(&cluster, &plan, &self.observed, self.now);
            let (status, events) = build_report(old, &cluster, &plan, &self.observed, self.now);
            assert!(is_first || events.is_empty(), "{events:?}");
            self.resource.status = Some(status);
            self.events.extend(events);
        }
    }

    fn state(&self, type_: &str) -> (&str, &str) {
        status_and_reason(self.resource.status.as_ref().unwrap(), type_)
    }

    fn message(&self, type_: &str) -> &str {
        &condition_of(self.resource.status.as_ref().unwrap(), type_).message
    }

    fn reasons(&self) -> Vec<&str> {
        self.events.iter().map(|event| event.reason).collect()
    }

    fn report(&mut self, ordinal: usize, affected: &str) {
        let trouble = json!([{"affected": affected, "since": self.now.to_string(), "reason": "why"}]);
        announce(&mut self.observed, ordinal, names::ANNOTATION_TROUBLES, &format!("c {trouble}"));
    }
}

#[test]
fn a_pod_that_cannot_start_is_named_with_its_reason() {
    let unschedulable = json!({"conditions": [
        {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "Insufficient cpu"},
    ]});
    for (status, expected) in [
        (waiting("ImagePullBackOff"), "pod demo-2 cannot pull the image wrong (ErrImagePull)"),
        (
            waiting("CrashLoopBackOff"),
            "pod demo-2 exits repeatedly (CrashLoopBackOff): OOMKilled, exit code 137",
        ),
        (unschedulable, "pod demo-2 cannot be scheduled (Unschedulable): Insufficient cpu"),
    ] {
        let mut history = History::new();
        start_rollout(&mut history.observed);
        history.observed.pods[2] = owned_pod("demo-2", "b");
        set_status(&mut history.observed.pods[2], status);

        history.pass(1);

        assert_eq!(history.state(condition::READY), ("False", "PodFailing"));
        assert_eq!(history.message(condition::DEGRADED), expected);
        assert!(history.message(condition::PROGRESSING).ends_with("waiting for demo-2 to become ready"));
        assert_eq!(history.reasons(), ["PodFailing", "RolloutStarted"]);
    }
}

#[test]
fn a_pod_that_is_not_created_degrades_the_cluster_after_two_minutes() {
    let mut history = History::new();
    history.observed.pods.pop();
    history.pass(1);
    assert_eq!(history.state(condition::DEGRADED), ("False", "Healthy"));

    history.pass(120);

    assert!(history.message(condition::DEGRADED).starts_with("pod demo-2 was not created"));
}

#[test]
fn a_draining_broker_is_not_ready_but_no_error() {
    let mut history = History::new();
    terminate(&mut history.observed.pods[1]);
    announce(&mut history.observed, 1, names::ANNOTATION_STATE, "Draining");
    history.pass(1);
    assert_eq!(history.resource.status.as_ref().unwrap().ready_replicas, 2);
    assert_eq!(history.state(condition::MEMBERSHIP_HEALTHY), ("True", "AllServing"));

    lease_mut(&mut history.observed, "demo.member.demo-1").spec = None;
    history.pass(1);

    assert_eq!(history.state(condition::DEGRADED), ("False", "Healthy"));
    assert_eq!(history.events, []);
}

#[test]
fn a_lost_broker_and_its_failover_are_reported_once_each() {
    let mut history = History::new();
    lease_mut(&mut history.observed, "demo.member.demo-1").spec = None;
    history.pass(1);
    assert_eq!(history.reasons(), ["BrokerLost"]);

    for group in (1..16).step_by(3) {
        let name = format!("demo.pg.{group}");
        *lease_mut(&mut history.observed, &name) = lease(&name, "demo-0_aa", 2, None);
    }
    history.pass(1);

    assert_eq!(history.reasons(), ["BrokerLost", "FailoverCompleted"]);
}

#[test]
fn a_slow_kafka_is_called_slow_and_the_conditions_do_not_change_until_it_is_quiet() {
    let mut history = History::new();
    history.report(0, "appends");
    history.pass(1);
    let conditions = history.resource.status.clone().unwrap().conditions;
    assert_eq!(history.state(condition::READY), ("False", "Slow"));

    for (ordinal, affected) in [(0, "storage"), (1, "appends"), (2, "storage")] {
        history.report(ordinal, affected);
        history.pass(3);
        assert_eq!(history.resource.status.as_ref().unwrap().conditions, conditions);
        history.observed.leases = healthy(3).leases;
        history.pass(1);
        history.pass(14);
        assert_eq!(history.resource.status.as_ref().unwrap().conditions, conditions);
    }
    history.pass(1);

    assert_eq!(history.state(condition::READY), ("True", "AllReady"));
    assert_eq!(history.reasons(), ["KafkaUnavailable", "KafkaAvailable"]);
}

#[test]
fn a_lost_topic_is_reported_once_with_the_whole_command() {
    let mut history = History::new();
    let mut topics = all_topics(&validate(&history.resource).unwrap());
    topics.remove("messaging.demo.log");
    history.observed.kafka = Some(KafkaObservation::Reached { topics });

    history.pass(1);

    assert_eq!(history.reasons(), ["TopicLost"]);
    assert_eq!(history.events[0].note, history.message(condition::TOPICS_READY));
}

#[test]
fn a_split_names_the_missing_links_and_then_the_verdict() {
    let mut history = History::new();
    for (ordinal, peers) in ["demo-2", "demo-2", "demo-0,demo-1"].into_iter().enumerate() {
        announce(&mut history.observed, ordinal, names::ANNOTATION_REACHABLE, peers);
    }
    history.pass(1);
    assert_eq!(history.state(condition::READY), ("False", "NotLinked"));
    assert_eq!(
        history.message(condition::READY),
        "demo-0 is not linked to demo-1; demo-1 is not linked to demo-0"
    );

    let view = lease_mut(&mut history.observed, "demo.view").annotations_mut();
    view.insert(names::ANNOTATION_VERDICT.to_owned(), "7=demo-0=demo-1:00ff".to_owned());
    history.pass(10);

    assert_eq!(history.reasons(), ["NetworkSplit"]);
    assert!(history.events[0].note.ends_with("demo-0 removed demo-1 from the cluster"));
}

#[test]
fn a_broker_that_cannot_join_blocks_no_sessions() {
    let mut history = History::new();
    announce(&mut history.observed, 1, names::ANNOTATION_STATE, "Joining");
    announce(&mut history.observed, 1, names::ANNOTATION_REACHABLE, "");
    history.report(1, "partitionGroups");

    history.pass(1);

    assert_eq!(
        history.message(condition::DEGRADED),
        "not serving: demo-1; demo-1 is not linked to demo-0, demo-2"
    );
}

#[test]
fn a_vanished_majority_gets_the_command_but_a_wrong_clock_does_not() {
    let mut history = History::new();
    for ordinal in [1, 2] {
        announce(&mut history.observed, ordinal, names::ANNOTATION_MODE, "hold");
        let spec =
            lease_mut(&mut history.observed, &format!("demo.member.demo-{ordinal}")).spec.as_mut().unwrap();
        (spec.renew_time, spec.lease_duration_seconds) = (Some(MicroTime(now())), Some(9));
    }
    announce(&mut history.observed, 0, names::ANNOTATION_REACHABLE, "demo-1,demo-2");
    history.pass(20);
    assert_eq!(history.state(condition::DEGRADED), ("False", "Healthy"));

    announce(&mut history.observed, 0, names::ANNOTATION_REACHABLE, "");
    history.pass(1);

    let command = |pod| {
        format!(
            "kubectl annotate lease demo.member.{pod} --namespace messaging --overwrite tidemill.dev/declared-dead=u"
        )
    };
    let expected = format!("run: {} && {}", command("demo-1"), command("demo-2"));
    assert!(history.message(condition::READY).ends_with(&expected), "{}", history.message(condition::READY));
    assert_eq!(history.reasons(), ["MajorityLost"]);
}

#[test]
fn an_api_outage_is_reported_once_when_most_brokers_missed_their_renewals() {
    let mut history = History::new();
    for (ordinal, gap, events) in
        [(0, "100-160", 0), (1, "101-161", 1), (2, "99-165", 1), (0, "200-230", 1), (1, "201-230", 2)]
    {
        announce(&mut history.observed, ordinal, names::ANNOTATION_RENEWAL_GAP, gap);

        history.pass(1);

        assert_eq!(history.reasons(), vec!["KubernetesApiOutage"; events]);
    }
}

#[test]
fn a_cluster_with_no_replicas_is_ready_but_not_available() {
    let mut resource = kafka_cluster();
    resource.spec.replicas = 0;
    let mut observed = Observed { pods: Vec::new(), leases: Vec::new(), ..healthy_with_kafka() };
    observed.stateful_set.as_mut().unwrap().spec.as_mut().unwrap().replicas = Some(0);

    let status = status(&resource, &observed);

    assert_eq!(status_and_reason(&status, condition::READY), ("True", "Stopped"));
    assert_eq!(status_and_reason(&status, condition::AVAILABLE), ("False", "Stopped"));
}

#[test]
fn more_brokers_than_partition_groups_are_healthy_with_a_note() {
    let mut resource = kafka_cluster();
    resource.spec.replicas = 20;

    let status = status(&resource, &healthy(20));

    assert_eq!(status_and_reason(&status, condition::READY), ("True", "AllReady"));
    let message = &condition_of(&status, condition::MEMBERSHIP_HEALTHY).message;
    assert!(message.contains("20 brokers share 16 partition groups"), "{message}");
}

#[test]
fn a_long_note_loses_whole_clauses() {
    let note = Notice::warning("Any", format!("a topic is missing; run: {}", "ä".repeat(600))).note;

    assert_eq!(note, "a topic is missing");
}

#[test]
fn a_delayed_stop_names_the_pod_and_publishes_no_event() {
    let mut history = History::new();
    history.resource.spec.kafka.as_mut().unwrap().partition_groups = Some(32);
    terminate(&mut history.observed.pods[1]);

    history.pass(1);

    assert_eq!(history.state(condition::PROGRESSING), ("True", "Settling"));
    assert!(history.message(condition::PROGRESSING).starts_with("waiting for demo-1 to terminate before"));
    assert_eq!(history.events, []);
}

#[test]
fn a_stopped_cluster_ignores_the_leases_of_killed_brokers() {
    let mut history = History::new();
    history.report(0, "memory");
    history.resource.spec.replicas = 0;
    history.observed.stateful_set.as_mut().unwrap().spec.as_mut().unwrap().replicas = Some(0);
    history.observed.pods.truncate(1);
    history.pass(1);
    assert_eq!(history.state(condition::DEGRADED), ("True", "MemoryHigh"));

    history.observed.pods.clear();
    history.pass(1);

    assert_eq!(history.state(condition::DEGRADED), ("False", "Healthy"));
    assert_eq!(history.state(condition::READY), ("True", "Stopped"));
    assert!(history.resource.status.as_ref().unwrap().members.is_empty());
    assert_eq!(history.events, []);
}

#[test]
fn a_pod_that_was_declared_dead_is_named_until_it_is_replaced() {
    let mut history = History::new();
    announce(&mut history.observed, 1, names::ANNOTATION_DECLARED_DEAD, "u");
    lease_mut(&mut history.observed, "demo.member.demo-1").spec = None;
    history.observed.pods[1].status = None;
    history.pass(1);
    assert_eq!(
        history.message(condition::DEGRADED),
        "pod demo-1 was declared dead and cannot join again, so it must be deleted: kubectl delete pod demo-1 \
         --namespace messaging"
    );

    history.observed.pods[1].metadata.uid = Some("new".to_owned());
    history.pass(1);

    assert_eq!(history.state(condition::DEGRADED), ("True", "BrokersNotReady"));
}

#[test]
fn a_failed_mount_is_reported_after_seconds_and_a_failed_attachment_after_a_minute() {
    for (reason, note, secs) in [
        ("FailedMount", r#"MountVolume.SetUp failed for volume "extra" : configmap "typo" not found"#, 10),
        ("FailedAttachVolume", r#"Multi-Attach error for volume "data""#, 60),
    ] {
        let mut history = History::new();
        start_rollout(&mut history.observed);
        history.observed.pods[2] = owned_pod("demo-2", "b");
        let scheduled =
            json!({"type": "PodScheduled", "status": "True", "lastTransitionTime": now().to_string()});
        set_status(&mut history.observed.pods[2], json!({"conditions": [scheduled]}));
        let event = json!({"metadata": {}, "regarding": {"uid": "u"}, "reason": reason, "note": note});
        history.observed.pod_events = vec![serde_json::from_value(event).unwrap()];
        history.pass(secs - 1);
        assert_eq!(history.state(condition::DEGRADED), ("False", "Healthy"));

        history.pass(1);

        let expected = format!("pod demo-2 cannot mount a volume ({reason}): {note}");
        assert_eq!(history.message(condition::DEGRADED), expected);
    }
}

#[test]
fn loading_the_state_degrades_the_cluster_only_after_15_seconds() {
    let mut history = History::new();
    let trouble = json!([{"affected": "partitionGroups", "since": now().to_string(), "reason": "the state is loading"}]);
    announce(&mut history.observed, 0, names::ANNOTATION_TROUBLES, &format!("c {trouble}"));
    history.pass(14);
    assert_eq!(history.state(condition::DEGRADED), ("False", "Healthy"));
    let again = next_load_report(&validate(&history.resource).unwrap(), &history.observed, history.now);
    assert_eq!(again, Some(std::time::Duration::from_secs(1)));

    history.pass(1);

    assert_eq!(history.state(condition::DEGRADED), ("True", "UsersNotServed"));
}

#[test]
fn the_holders_of_restored_leases_are_not_lost_brokers() {
    let renewed = now() - SignedDuration::from_hours(1);
    for (created, is_lost) in [(now(), false), (renewed - SignedDuration::from_hours(1), true)] {
        let mut history = History::new();
        history.resource.status = None;
        for ordinal in 0..3 {
            history.observed.pods[ordinal].metadata.uid = Some("new".to_owned());
            announce(&mut history.observed, ordinal, names::ANNOTATION_MODE, "hold");
            let lease = lease_mut(&mut history.observed, &format!("demo.member.demo-{ordinal}"));
            lease.metadata.creation_timestamp = Some(Time(created));
            let spec = lease.spec.as_mut().unwrap();
            (spec.renew_time, spec.lease_duration_seconds) = (Some(MicroTime(renewed)), Some(9));
        }
        history.pass(1);
        for pod in ["demo-0", "demo-1", "demo-2"] {
            let name = format!("demo.member.{pod}");
            *lease_mut(&mut history.observed, &name) =
                lease(&name, &format!("{pod}_new_b_d"), 2, Some("Serving"));
        }
        history.pass(1);

        let reasons = history.reasons();
        assert_eq!(reasons.contains(&"MajorityLost"), is_lost, "{reasons:?}");
        assert_eq!(reasons.contains(&"BrokerLost"), is_lost, "{reasons:?}");
    }
}

#[test]
fn a_scale_in_keeps_the_last_ready_broker_and_a_new_template_still_replaces_the_others() {
    let mut history = History::new();
    history.resource.spec.replicas = 1;
    for ordinal in 0..2 {
        history.observed.pods[ordinal] = owned_pod(&format!("demo-{ordinal}"), "a");
        set_status(&mut history.observed.pods[ordinal], waiting("CrashLoopBackOff"));
    }

    history.pass(1);
    assert!(history.message(condition::PROGRESSING).ends_with("demo-2 stays until another broker is ready"));

    start_rollout(&mut history.observed);
    history.pass(1);
    assert!(history.message(condition::PROGRESSING).ends_with("restarting demo-0, demo-1"));
}

#[test]
fn earlier_exits_are_not_reported_for_a_broker_that_was_ready_afterward() {
    for (unready_since, is_reported) in [("2025-12-31T23:59:40Z", true), ("2025-12-31T23:59:59Z", false)] {
        let mut history = History::new();
        let status = json!({
            "conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": unready_since}],
            "containerStatuses": [{
                "restartCount": 2,
                "state": {"running": {"startedAt": "2025-12-31T23:59:50Z"}},
                "lastState": {"terminated": {"exitCode": 1}},
            }],
        });
        set_status(&mut history.observed.pods[2], status);

        history.pass(1);

        assert_eq!(history.message(condition::DEGRADED).contains("exits repeatedly"), is_reported);
    }
}
