use super::*;
use crate::controller::build::secrets::build_archives_secret;
use crate::controller::fixtures::healthy;
use crate::controller::streams::take_up;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use tidemill_contract::names::ANNOTATION_TROUBLES;
use tidemill_crds::MqttClusterStatus;

fn bridge(kafka: Value) -> Value {
    json!({"bridges": [{"name": "backend", "kafka": kafka, "out": [{"filter": "a/#", "topic": "events"}]}]})
}

fn with_password(secret: &str) -> Value {
    bridge(json!({"sasl": {"mechanism": "SCRAM-SHA-512", "secretName": secret}}))
}

fn status(cluster: &ValidatedCluster, observed: &Observed) -> MqttClusterStatus {
    build_status(None, cluster, &plan(cluster, observed, IMAGE, now()), observed, now())
}

impl World {
    /// `BridgesReady` as `status reason: message`. Empty if it is absent.
    fn bridges_ready(&self) -> String {
        let conditions = status(&self.cluster, &self.observed).conditions;
        let found = conditions.iter().find(|it| it.type_ == "BridgesReady");
        found.map(|it| format!("{} {}: {}", it.status, it.reason, it.message)).unwrap_or_default()
    }

    /// Updates the Secret with the copies and returns their contents.
    fn copy_credentials(&mut self) -> Vec<Vec<u8>> {
        let mut cluster = self.cluster.clone();
        let catalogs = take_up(&mut cluster, &Observed::default()).unwrap().unwrap();
        let (name, access) = (cluster.archives_secret(), &mut self.observed.access);
        let secret = build_archives_secret(&cluster, &catalogs, access);
        access.secrets.extend(secret.map(|secret| (name.clone(), secret)));
        access.secrets[&name].data.iter().flatten().map(|(_, bytes)| bytes.0.clone()).collect()
    }
}

#[test]
fn a_bridge_restarts_no_pod_and_is_ready_when_every_broker_has_applied_it() {
    let mut world = World::running(kafka_cluster());
    let (template, files) = (world.template(), world.files().clone());

    world.pass(bridge(json!({})));

    assert_eq!(world.template(), template);
    for pod in world.cluster.pods() {
        assert!(world.bridges_ready().starts_with(&format!("False Reconfiguring: waiting for {pod}")));
        let read = tidemill_contract::yaml::parse_config(&world.files()["broker.yaml"]).unwrap();
        world.announce(&pod, "Serving", Some(read.live_hash()));
    }
    assert!(world.bridges_ready().starts_with("True"));
    world.pass(json!({}));
    assert_eq!(
        (world.bridges_ready(), world.template(), world.files().clone()),
        (String::new(), template, files)
    );
}

#[test]
fn invalid_bridges_keep_the_previous_ones_and_other_changes_apply() {
    let mut world = World::running(with(kafka_cluster(), bridge(json!({}))));
    let previous = world.cluster.config.bridges.clone();
    let expect =
        |payload: &str| json!([{"out": {"topic": "a", "payload": payload}, "gives": {"topic": "other"}}]);
    for (key, value, cause) in [
        ("out", json!([{"filter": "a/#/b", "topic": "events"}]), "bridges[backend].out[0].filter"),
        ("expect", expect(""), "bridges[backend].expect"),
        ("expect", expect(&"x".repeat(128 << 10)), "size limit"),
        ("kafka", json!({"tls": {"caSecretName": "a/b"}}), "not a valid Secret name"),
        ("mqtt", json!({"url": "mqtt://hub", "clientId": "a"}), "exactly one of kafka, mqtt and http"),
        (
            "mqtt",
            json!({"url": "mqtt://hub", "clientId": "a", "passwordSecretName": "a"}),
            "requires username",
        ),
        ("schemaRegistry", json!({"url": "https://a", "username": "u"}), "schemaRegistry.passwordSecretName"),
        (
            "schemaRegistry",
            json!({"url": "https://a", "username": "u", "passwordSecretName": "a", "tokenSecretName": "b"}),
            "schemaRegistry.tokenSecretName",
        ),
    ] {
        let mut change = bridge(json!({}));
        (change["bridges"][0][key], change["threads"]) = (value, json!(7));

        world.pass(change.clone());

        let condition = world.bridges_ready();
        assert!(condition.starts_with("False SpecInvalid") && condition.contains(cause), "{condition}");
        assert_eq!((&world.cluster.config.bridges, world.cluster.config.threads), (&previous, Some(7)));
        let mut new = validate(&with(kafka_cluster(), change)).unwrap();
        assert!(select_bridges(&mut new, &Observed::default()).is_err());
    }
}

#[test]
fn a_health_issue_of_a_bridge_changes_no_other_condition() {
    let (cluster, mut observed) = (validate(&with(kafka_cluster(), bridge(json!({})))).unwrap(), healthy(3));
    let mut announce = |key: &str, value: Value| {
        for lease in &mut observed.leases {
            lease.metadata.annotations.get_or_insert_default().insert(key.into(), format!("c {value}"));
        }
        status(&cluster, &observed).conditions
    };
    let before = announce(ANNOTATION_SETTINGS_HASH, json!(cluster.config.live_hash()));

    let issue =
        json!({"affected": "bridges", "since": "2026-11-30T18:02:11Z", "reason": "bridge backend: down"});
    let mut changed = announce(ANNOTATION_TROUBLES, json!([issue]));

    changed.retain(|condition| !before.contains(condition));
    assert_eq!((changed.len(), &*changed[0].type_, &*changed[0].status), (1, "BridgesReady", "False"));
    assert!(changed[0].message.starts_with("demo-0: bridge backend: down"));
}

#[test]
fn credentials_are_copied_while_a_bridge_uses_them() {
    let mut world = World::running(kafka_cluster());
    world.pass(with_password("writer"));
    assert_eq!(world.bridges_ready(), "False SecretMissing: Secret writer does not exist");
    assert!(plan(&world.cluster, &world.observed, IMAGE, now()).unusable_files.is_empty());
    assert!(take_up(&mut world.cluster.clone(), &world.observed).unwrap().is_some(), "pods get the volume");

    for password in [b"one", b"two"] {
        let data = Some([("password".to_owned(), ByteString(password.to_vec()))].into());
        world.observed.access.secrets.insert("writer".to_owned(), Secret { data, ..Secret::default() });
        assert_eq!(world.copy_credentials(), [password]);
    }
    world.pass(with_password("in valid"));
    assert_eq!(world.copy_credentials(), [b"two"]);
    world.pass(json!({}));
    assert!(world.copy_credentials().is_empty());
}

#[test]
fn the_bridges_of_an_embedded_broker_have_an_unknown_state() {
    let world = World::running(with(embedded_cluster(), bridge(json!({"bootstrapServers": "kafka:9092"}))));

    assert!(world.bridges_ready().starts_with("Unknown SingleBroker"));
}
