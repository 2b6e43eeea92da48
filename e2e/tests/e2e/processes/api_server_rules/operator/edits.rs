//! Wrong edits, and their reversal.

use super::{NAME, World, embedded};
use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use tidemill_crds::{MqttCluster, MqttUser};
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::kafka;
use tidemill_operator::clients::kafka_access::KafkaAccess;

fn spec(changes: &[(&str, Value)]) -> Value {
    let streams = json!([{"name": "orders", "filters": ["orders/#"]}]);
    embedded(&[&[("auth", json!({})), ("streams", streams)], changes].concat())
}

fn misspelled() -> (&'static str, Value) {
    ("pod", json!({"affinity": {"nodeAfinity": {}}}))
}

async fn add_user(world: &World) -> Result<()> {
    let user = MqttUser::new("pump", serde_json::from_value(json!({"cluster": NAME}))?);
    world.api::<MqttUser>().create(&PostParams::default(), &user).await?;
    Ok(())
}

async fn has_password(world: &World) -> Result<bool> {
    let data = world.secret("solo-access").await?;
    Ok(data["passwords"].0.starts_with(b"pump:"))
}

async fn reason(world: &World, type_: &str) -> Result<String> {
    Ok(world.condition(type_).await?.context("the condition")?.reason)
}

async fn patch_status(world: &World, status: Value) -> Result<MqttCluster> {
    Ok(world
        .api()
        .patch_status(NAME, &PatchParams::default(), &Patch::Merge(json!({"status": status})))
        .await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_is_revoked_while_the_spec_cannot_be_applied() -> Result<()> {
    let acl = json!({"rules": [{"allow": ["all"], "topics": ["a/#/b"]}]});
    let listeners = json!([{"name": "taken", "protocol": "mqtt", "port": 1884}]);
    for (edit, expected) in [
        (misspelled(), "SpecInvalid"),
        (("acl", acl), "SpecInvalid"),
        (("listeners", listeners), "ReconcileFailed"),
    ] {
        let world = World::new(&format!("revoke-{}", edit.0)).await?;
        let foreign = json!({"metadata": {"name": "solo-taken"}, "spec": {"clusterIP": "None"}});
        world.api::<Service>().create(&PostParams::default(), &serde_json::from_value(foreign)?).await?;
        add_user(&world).await?;
        world.apply(&spec(&[])).await?;
        assert!(has_password(&world).await?);
        let before = world.stateful_set().await?.spec;

        world.api::<MqttUser>().delete("pump", &DeleteParams::default()).await?;
        assert_eq!(world.apply(&spec(&[edit])).await.is_ok(), expected == "SpecInvalid");

        assert!(!has_password(&world).await?);
        assert_eq!(reason(&world, "Ready").await?, expected);
        assert_eq!(world.stateful_set().await?.spec, before);
        world.finish().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_follows_the_pods_while_the_spec_is_invalid() -> Result<()> {
    let world = World::new("invalid-status").await?;
    world.apply(&spec(&[])).await?;
    patch_status(&world, json!({"readyReplicas": 1})).await?;

    world.apply(&spec(&[misspelled()])).await?;

    let status = world.status().await?;
    assert_eq!(
        (status.ready_replicas, status.valid_generation, status.observed_generation),
        (0, Some(1), Some(2))
    );
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_valid_spec_is_not_applied_during_a_pause() -> Result<()> {
    let world = World::new("stale-spec").await?;
    world.apply(&spec(&[])).await?;
    add_user(&world).await?;

    world.apply(&spec(&[misspelled(), ("paused", json!(true))])).await?;

    assert!(!has_password(&world).await?);
    world.finish().await
}

/// An operator with fewer checks has accepted the spec, or the copy of the last valid spec is lost.
#[tokio::test(flavor = "multi_thread")]
async fn users_and_certificates_stay_current_in_every_state_that_blocks_the_spec() -> Result<()> {
    for state in ["newer-check", "no-copy", "old-crd", "failed-write"] {
        let world = World::new(state).await?;
        let (maps, secrets) = (world.api::<ConfigMap>(), world.api::<Secret>());
        let mut wanted = spec(&[("admin", json!({"tls": {}}))]);
        add_user(&world).await?;
        world.apply(&wanted).await?;
        assert!(has_password(&world).await?);
        let before = world.stateful_set().await?.spec;
        let jwt = json!({"jwksUrl": "https://login.example/keys"});
        match state {
            "newer-check" => {
                wanted["auth"]["jwt"] = jwt;
                let copy = Patch::Merge(json!({"data": {"spec.json": wanted.to_string()}}));
                maps.patch("solo-valid-spec", &PatchParams::default(), &copy).await?;
            }
            "no-copy" => {
                wanted["auth"]["jwt"] = jwt;
                maps.delete("solo-valid-spec", &DeleteParams::default()).await?;
            }
            "old-crd" => drop(patch_status(&world, json!({"schemaV3": false})).await?),
            _ => wanted["pod"] = json!({"serviceAccountAnnotations": {"not a name": "a"}}),
        }
        world.api::<MqttUser>().delete("pump", &DeleteParams::default()).await?;
        let expiry = json!({"tidemill.dev/certificates-expire": r#"{"tls": "2020-01-01T00:00:00Z"}"#});
        let due = Patch::Merge(json!({"metadata": {"annotations": expiry}}));
        let certificate = secrets.patch("solo-admin-tls", &PatchParams::default(), &due).await?.data;

        assert_eq!(world.apply(&wanted).await.is_err(), state == "failed-write", "{state}");

        assert!(!has_password(&world).await?, "{state}");
        assert!(secrets.get("solo-admin-tls").await?.data != certificate, "{state}");
        assert_eq!(world.stateful_set().await?.spec, before, "{state}");
        world.finish().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rules_of_an_invalid_spec_apply_if_they_are_valid_and_their_settings_are_unchanged() -> Result<()>
{
    let world = World::new("invalid-rules").await?;
    let acl =
        |topic, otherwise| json!({"rules": [{"deny": ["all"], "topics": [topic]}], "otherwise": otherwise});
    world.apply(&spec(&[("acl", acl("first", "allow"))])).await?;

    for (topic, otherwise) in [("second", "allow"), ("a/#/b", "allow"), ("third", "deny")] {
        world.apply(&spec(&[("acl", acl(topic, otherwise)), misspelled()])).await?;

        let files = world.secret("solo-access").await?;
        let rules = String::from_utf8_lossy(&files["cluster.yaml"].0);
        assert!(rules.contains("second"), "{topic}: {rules}");
    }
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_in_the_url_of_a_bridge_is_copied_to_no_config_map() -> Result<()> {
    let world = World::new("url-password").await?;
    world.apply(&spec(&[])).await?;
    for (key, target) in [
        ("http", json!({"url": "https://site:secret-7@hub.example/in"})),
        ("http", json!({"url": "https://site:a@b/secret-7@hub.example"})),
        ("schemaRegistry", json!({"url": "site:secret-7@hub.example"})),
    ] {
        let mut bridge = json!({"name": "hub", "out": [{"filter": "a/#"}], key: target});
        if key == "schemaRegistry" {
            bridge["http"] = json!({"url": "https://hub.example"});
        }

        world.apply(&spec(&[("bridges", json!([bridge]))])).await?;

        assert_eq!(reason(&world, "BridgesReady").await?, "SpecInvalid");
        let maps = json!(world.api::<ConfigMap>().list(&ListParams::default()).await?.items).to_string();
        assert!(maps.contains("hub.example") && !maps.contains("secret-7"), "{maps}");
    }
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resource_without_the_schema_marker_is_not_reconciled() -> Result<()> {
    let world = World::new("schema").await?;
    assert!(world.apply(&spec(&[])).await?.has_current_schema(), "the API server sets the marker");
    let before = world.stateful_set().await?;
    // Other tests use the same CRD, so this one cannot install an older version.
    patch_status(&world, json!({"schemaV3": false})).await?;

    let stored = world.apply(&embedded(&[])).await?;

    assert_eq!(world.stateful_set().await?.spec, before.spec);
    assert_eq!(world.api::<MqttCluster>().get(NAME).await?, stored);
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_is_deleted_only_by_the_annotation_and_with_a_valid_spec() -> Result<()> {
    let world = World::new("removed").await?;
    let without = spec(&[("streams", json!([]))]);
    let is_deleted_by = async |spec: &Value| {
        world.apply(spec).await?;
        let files = world.config_map("solo-streams").await?;
        anyhow::Ok(files["streams.yaml"].contains("deleted"))
    };
    world.apply(&spec(&[])).await?;
    assert!(!is_deleted_by(&without).await?);
    assert_eq!(world.status().await?.removed_streams, ["orders"]);

    let patch = Patch::Merge(json!({"metadata": {"annotations": {"tidemill.dev/delete-streams": "orders"}}}));
    world.api::<MqttCluster>().patch(NAME, &PatchParams::default(), &patch).await?;

    assert!(!is_deleted_by(&spec(&[misspelled()])).await?);
    assert!(is_deleted_by(&without).await?);
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topics_of_another_running_installation_are_not_changed() -> Result<()> {
    let world = World::new("copy").await?;
    let mut spec = world.on_kafka(1)?;
    spec["kafka"]["topicPrefix"] = json!(world.namespace);
    let mut config = json!({"member": "original", "kafka": spec["kafka"]});
    config["kafka"]["createTopics"] = json!(true);

    let _original = Broker::with_json(config).await?.loaded().await?;
    let admin =
        tidemill_kafka::Admin::connect(&KafkaAccess::open(&kafka()?).settings(), "test", super::PATIENCE)?;
    let topics = ["log", "stream-orders"].map(|suffix| format!("{}.{suffix}", world.namespace));
    let before = admin.describe(&topics).await?;
    spec["limits"] = json!({"maximumPacketBytes": 4 << 20});
    spec["streams"] = json!([{"name": "orders", "filters": ["orders/#"]}]);

    for _ in 0..2 {
        world.apply(&spec).await?;
    }

    assert_eq!(admin.describe(&topics).await?, before);
    let degraded = world.condition("Degraded").await?.context("Degraded")?;
    assert_eq!(degraded.reason, "InUse");
    assert!(degraded.message.contains("standalone (broker original)"), "{}", degraded.message);
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undone_random_edit_deletes_no_stream_and_restores_the_access_files() -> Result<()> {
    let world = World::new("random-edits").await?;
    let acl = json!({"rules": [{"allow": ["all"], "topics": ["orders/#"]}]});
    let (remote, out) =
        (json!({"url": "mqtt://127.0.0.1:1", "clientId": "site"}), json!([{"filter": "a", "topic": "b"}]));
    let original = spec(&[("acl", acl), ("bridges", json!([{"name": "hub", "mqtt": remote, "out": out}]))]);
    add_user(&world).await?;
    world.apply(&original).await?;
    let access = world.api::<Secret>().get("solo-access").await?.data;
    for (description, edited) in
        tidemill_e2e::edits::wrong_edits(&original, &["streams", "bridges", "acl"], 30)?
    {
        // The API server rejects many edits.
        if world.store(&edited).await.is_err() {
            continue;
        }
        world.apply(&edited).await?;
        world.apply(&original).await?;
        let files = world.config_map("solo-streams").await?;
        let catalog: tidemill_contract::streams::Catalog = serde_json::from_str(&files["streams.yaml"])?;
        let generations = ["orders", "bridge-hub"].map(|name| catalog.get(name).map(|made| made.generation));
        assert_eq!((generations, catalog.deleted.len()), ([Some(0); 2], 0), "{description}");
        assert!(world.api::<Secret>().get("solo-access").await?.data == access, "{description}");
    }
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_has_users_only_while_a_tenant_lists_its_namespace() -> Result<()> {
    let (world, team) = (World::new("platform").await?, World::new("team").await?);
    let user = MqttUser::new(
        "pump",
        serde_json::from_value(json!({"cluster": NAME, "clusterNamespace": world.namespace}))?,
    );
    team.api::<MqttUser>().create(&PostParams::default(), &user).await?;
    add_user(&world).await?;
    let listed = json!([{"name": "a", "namespaces": [team.namespace], "queue": {"ageSecs": 60}}]);
    let mut passwords = Vec::new();
    for tenants in [&listed, &listed, &json!([{"name": "a", "queue": {"ageSecs": 60}}])] {
        world.apply(&spec(&[("tenants", tenants.clone())])).await?;
        let access = world.secret("solo-access").await?;
        assert_eq!(access["passwords"].0.starts_with(b"a/pump:"), *tenants == listed);
        let own = team.api::<Secret>().get("pump-mqtt").await?.data.context("data")?;
        assert_eq!(own["username"].0, b"a/pump");
        passwords.push(own["password"].clone());
    }
    assert_eq!(passwords[0], passwords[1]);
    assert_ne!(passwords[0], world.secret("pump-mqtt").await?["password"]);
    let rejected = world.apply(&spec(&[("tenants", json!([{"name": "a", "isolated": false}]))])).await.err();
    assert!(format!("{rejected:?}").contains("isolated cannot change"), "{rejected:?}");
    team.finish().await?;
    world.finish().await
}
