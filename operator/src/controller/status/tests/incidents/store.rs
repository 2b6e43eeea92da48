//! `StoreReady`, `status.store` and their Events.

use super::*;
use crate::controller::fixtures::{healthy_cluster, postgres_cluster};
use crate::controller::plan::stop::check_groups;
use k8s_openapi::ByteString;
use serde_json::Value;
use tidemill_crds::StoreStatus;

impl History {
    /// Three brokers use generation 1 of the store `a`.
    fn on_postgres() -> Self {
        let observed = healthy_cluster(postgres_cluster(), 3);
        let mut history = Self { resource: postgres_cluster(), observed, now: now(), events: Vec::new() };
        history.set_secret(&[("username", "app"), ("password", "secret\n")]);
        history.report_store(&[0, 1, 2], &json!({}));
        history
    }

    fn set_secret(&mut self, keys: &[(&str, &str)]) {
        let data = keys.iter().map(|&(key, text)| (key.to_owned(), ByteString(text.into())));
        self.observed.access.secrets.entry("login".to_owned()).or_default().data = Some(data.collect());
    }

    fn report_store(&mut self, ordinals: &[usize], changes: &Value) {
        let mut report =
            json!({"kind": "postgres", "state": "Reached", "id": "a", "generation": 1, "version": "15"});
        report.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        for ordinal in ordinals {
            announce(&mut self.observed, *ordinal, names::ANNOTATION_STORE, &format!("c {report}"));
        }
        self.pass(1);
        // Keeps only what the API server would store.
        self.resource = serde_json::from_value(json!(self.resource)).unwrap();
    }

    fn store(&self) -> StoreStatus {
        self.resource.status.clone().unwrap().store.unwrap()
    }
}

#[test]
fn a_warning_of_the_database_leaves_the_cluster_ready() {
    let mut history = History::on_postgres();

    history.report_store(&[0, 1], &json!({"warnings": ["low memory"]}));

    assert_eq!(history.state(condition::READY), ("True", "AllReady"));
    assert_eq!(history.message(condition::STORE_READY), "the database confirms writes; warning: low memory");
    let store = history.store();
    assert_eq!(
        (store.kind.as_str(), store.version.as_deref(), store.last_loss),
        ("postgres", Some("15"), None)
    );
    assert!(store.guarantee.contains("synchronous standby"));
    assert_eq!(history.events, []);
}

#[test]
fn a_failure_names_the_brokers_and_its_cause_once() {
    for state in ["Unreachable", "Refused", "TooFewReplicas"] {
        let mut history = History::on_postgres();
        history.report(0, "topics");

        history.report_store(&[0, 2], &json!({"state": state, "reason": "why"}));

        assert_eq!(history.state(condition::STORE_READY), ("False", state));
        assert_eq!(history.state(condition::READY), ("False", state));
        assert_eq!(history.message(condition::DEGRADED), "demo-0, demo-2: why");
        history.report_store(&[0, 2], &json!({}));
        assert_eq!(history.reasons(), ["StoreUnavailable", "StoreAvailable"]);
    }
}

#[test]
fn the_cluster_is_not_ready_while_all_brokers_connect() {
    let mut history = History::on_postgres();

    history.report_store(&[0], &json!({"state": "Connecting"}));
    assert_eq!(history.state(condition::STORE_READY), ("True", "Reached"));
    history.report_store(&[1, 2], &json!({"state": "Connecting"}));

    assert_eq!(history.state(condition::STORE_READY), ("Unknown", "Connecting"));
    assert_eq!(history.state(condition::READY), ("False", "Connecting"));
    assert_eq!(history.state(condition::DEGRADED), ("False", "Healthy"));
}

#[test]
fn the_report_of_a_previous_pod_is_ignored() {
    let mut history = History::on_postgres();
    history.observed.pods[1].metadata.uid = Some("new".to_owned());

    history.report_store(&[1], &json!({"state": "Refused"}));

    assert_eq!(history.state(condition::STORE_READY), ("True", "Reached"));
}

#[test]
fn each_rollback_is_published_once() {
    let mut history = History::on_postgres();
    let loss = json!({"time": "2026-01-01T00:00:00.5Z", "member": "demo-1", "reason": "rolled back"});
    let second = json!({"generation": 2, "lastLoss": loss});

    history.report_store(&[1], &second);
    history.report_store(&[1], &json!({"state": "Connecting", "id": null}));
    history.report_store(&[0, 1, 2], &second);

    assert_eq!(history.store().last_loss.unwrap().member.as_deref(), Some("demo-1"));
    let note = "a loss of acknowledged data was detected at 2026-01-01T00:00:00Z: rolled back";
    assert_eq!(history.events, [Notice::warning("StoreDataLost", note)]);
    history.report_store(&[0], &json!({"generation": 3, "lastLoss": loss}));
    assert_eq!(history.reasons(), ["StoreDataLost"; 2], "a generation counts even if its time is not later");
}

#[test]
fn a_store_that_was_emptied_while_the_cluster_was_stopped_is_a_loss() {
    let mut history = History::on_postgres();
    history.resource.spec.replicas = 0;
    history.report_store(&[0, 1, 2], &json!({"id": null}));
    assert_eq!(history.state(condition::STORE_READY), ("Unknown", "Stopped"));
    history.resource.spec.replicas = 3;

    history.report_store(&[0], &json!({"id": "b"}));
    history.report_store(&[2], &json!({"id": "a"}));

    assert_eq!(history.store().id.as_deref(), Some("b"));
    assert!(history.store().last_loss.unwrap().reason.ends_with("from a to b"));
    assert_eq!(history.reasons(), ["StoreDataLost"]);
}

#[test]
fn an_unusable_secret_holds_the_brokers() {
    let not_a_line = "password of Secret login: must be one line of UTF-8 text that is not empty";
    for (password, ca, expected) in [
        (("Password", "secret"), None, "Secret login has no key password"),
        (("password", "\n"), None, not_a_line),
        (("password", "\u{feff} "), None, not_a_line),
        (("password", "a\0"), None, not_a_line),
        (("password", "a\nb"), None, not_a_line),
        (("password", "\nsecret\r\n  \n"), Some("ca"), "Secret ca does not exist"),
        (("password", "secret"), Some("ca"), "Secret ca does not exist"),
        (("password", "secret"), Some("login"), "ca.crt of Secret login: no certificate in PEM format found"),
    ] {
        let mut history = History::on_postgres();
        history.resource.spec.postgres.as_mut().unwrap().tls =
            serde_json::from_value(json!({"caSecretName": ca})).unwrap();
        history.set_secret(&[("username", "app"), ("ca.crt", "text"), password]);

        history.pass(1);

        assert_eq!(history.state(condition::STORE_READY), ("False", "SecretUnusable"));
        assert_eq!(history.message(condition::STORE_READY), expected);
        assert_eq!(history.state(condition::ACCESS_READY), ("True", "NoFault"));
        let cluster = validate(&history.resource).unwrap();
        let mut plan = plan(&cluster, &history.observed, "image", now());
        plan.decide_restarts(&cluster, &history.observed);
        assert!(plan.holds_brokers);
    }
}

#[test]
fn a_rollout_waits_until_the_updated_broker_uses_the_database() {
    let mut history = History::on_postgres();
    start_rollout(&mut history.observed);
    history.observed.pods[2] = owned_pod("demo-2", "b");

    for state in ["Connecting", "Unreachable", "Refused", "TooFewReplicas"] {
        history.report_store(&[2], &json!({"state": state}));
        assert!(history.message(condition::PROGRESSING).contains("waiting for demo-2 to reach the database"));
    }
    history.report_store(&[2], &json!({}));
    assert!(history.message(condition::PROGRESSING).ends_with("restarting demo-1"));
}

#[test]
fn the_partition_groups_of_a_database_cannot_increase() {
    let History { mut resource, observed, .. } = History::on_postgres();
    resource.spec.postgres.as_mut().unwrap().partition_groups = Some(32);

    let refusal = check_groups(&validate(&resource).unwrap(), &observed).unwrap_err();

    assert!(refusal.to_string().starts_with("partitionGroups: cannot change from 16 to 32"));
}

#[test]
fn on_kafka_the_condition_follows_the_connection_and_the_topics() {
    let mut history = History::new();
    assert_eq!(history.state(condition::STORE_READY), ("True", "Reached"));
    assert_eq!(history.store().kind, "kafka");

    history.report(1, "storage");
    history.pass(1);
    assert_eq!(history.state(condition::STORE_READY), ("False", "Unreachable"));

    history.observed.kafka = Some(KafkaObservation::Reached { topics: [].into() });
    history.pass(1);
    assert_eq!(history.state(condition::STORE_READY), ("False", "Refused"));
    assert_eq!(history.reasons(), ["KafkaUnavailable", "TopicLost"]);
}

#[test]
fn a_loss_without_a_store_id_is_published_once() {
    let mut history = History::on_postgres();
    let loss = json!({"time": "2026-01-01T00:00:00Z", "member": "demo-1", "reason": "rolled back"});
    history.report_store(&[0, 1, 2], &json!({"kind": "kafka", "id": null}));

    for loss in [&loss, &loss, &Value::Null] {
        history.report_store(&[1], &json!({"kind": "kafka", "id": null, "lastLoss": loss}));
    }

    assert_eq!(history.store().last_loss.unwrap().reason, "rolled back");
    assert_eq!(history.reasons(), ["StoreDataLost"]);
}
