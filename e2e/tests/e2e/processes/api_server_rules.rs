//! What the API server accepts: the schema and the CEL rules of the resource definition, on a real API server.
//!
//! Needs `TIDEMILL_E2E_KUBECONFIG`, a kubeconfig with the right to create definitions and namespaces.

mod operator;
mod stores;

use anyhow::Context;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::Api;
use kube::api::{DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams, ValidationDirective};
use kube::discovery::{Scope, pinned_kind};
use kube::runtime::wait::{await_condition, conditions};
use serde_json::{Value, json};
use std::time::Duration;
use tidemill_crds::{MqttCluster, MqttUser, mqtt_cluster_definition, mqtt_user_definition};
use tidemill_e2e::kubernetes::{client, manifest};

const NAMESPACE: &str = "tidemill-rules";
const ESTABLISH_TIMEOUT: Duration = Duration::from_secs(60);

/// Installs the resource definitions of this source tree and creates a namespace to try them in.
async fn clusters() -> anyhow::Result<Api<MqttCluster>> {
    let client = client().await?;
    let params = PatchParams::apply("tidemill-rules").force();
    let definitions = Api::<CustomResourceDefinition>::all(client.clone());
    for definition in [mqtt_cluster_definition(), mqtt_user_definition()] {
        let name = definition["metadata"]["name"].as_str().context("its name")?;
        definitions.patch(name, &params, &Patch::Apply(&definition)).await?;
        let established = await_condition(definitions.clone(), name, conditions::is_crd_established());
        tokio::time::timeout(ESTABLISH_TIMEOUT, established)
            .await
            .context("definition not established")??;
    }
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
    Api::<Namespace>::all(client.clone()).patch(NAMESPACE, &params, &Patch::Apply(namespace)).await?;
    Ok(Api::namespaced(client, NAMESPACE))
}

fn kafka(changes: &[(&str, Value)]) -> Value {
    // Paused, so that an operator that happens to run there ignores it.
    let spec = json!({"replicas": 3, "kafka": {"bootstrapServers": "kafka:9092"}, "auth": {"anonymous": true}, "paused": true});
    changed(spec, changes)
}

fn embedded(changes: &[(&str, Value)]) -> Value {
    let spec = json!({"replicas": 1, "embedded": {}, "storage": {"size": "1Gi"}, "auth": {"anonymous": true}, "paused": true});
    changed(spec, changes)
}

/// `spec` with the value at each `/`-separated path replaced, or removed where it is null.
fn changed(mut spec: Value, changes: &[(&str, Value)]) -> Value {
    for (path, value) in changes {
        let (parents, key) = path.rsplit_once('/').unwrap_or(("", path));
        let mut target = &mut spec;
        for parent in parents.split('/').filter(|parent| !parent.is_empty()) {
            target = &mut target[parent];
        }
        let entries = target.as_object_mut().expect("the parent of a change is an object");
        if value.is_null() {
            entries.remove(key);
        } else {
            entries.insert((*key).to_owned(), value.clone());
        }
    }
    spec
}

/// The API server's answer to `spec` under `name`. This is a dry run, so nothing is stored.
async fn dry_run(clusters: &Api<MqttCluster>, name: &str, spec: &Value) -> Result<MqttCluster, String> {
    let params = PatchParams::apply("tidemill-rules").force().dry_run();
    let answer = clusters.patch(name, &params, &Patch::Apply(manifest(name, spec))).await;
    answer.map_err(|error| error.to_string())
}

async fn assert_refused(clusters: &Api<MqttCluster>, name: &str, spec: &Value, words: &str) {
    match dry_run(clusters, name, spec).await {
        Ok(_) => panic!("accepted, but should be refused with '{words}': {spec}"),
        Err(answer) => assert!(answer.contains(words), "'{words}' is not in the answer to {spec}: {answer}"),
    }
}

#[tokio::test]
async fn a_new_cluster_is_let_in_or_refused_with_a_plain_reason() -> anyhow::Result<()> {
    let clusters = clusters().await?;

    let accepted = dry_run(&clusters, "fine", &kafka(&[])).await.map_err(anyhow::Error::msg)?;
    assert_eq!(accepted.spec.listeners[0].port, 1883, "the API server fills in the defaults");
    assert_eq!(accepted.status.and_then(|status| status.observed_generation), Some(-1));
    assert_eq!(accepted.spec.kafka.as_ref().map(|kafka| kafka.partitions), Some(32));
    assert_eq!(
        accepted.spec.kafka.and_then(|kafka| kafka.partition_groups),
        None,
        "they follow the partitions"
    );
    let few = kafka(&[("kafka/partitions", json!(8))]);
    dry_run(&clusters, "fine", &few).await.map_err(anyhow::Error::msg)?;
    dry_run(&clusters, "fine", &embedded(&[])).await.map_err(anyhow::Error::msg)?;

    let one_store = "exactly one of kafka, postgres, valkey, hbase and embedded must be set";
    let timings = json!({"renewIntervalSecs": 5, "stopAfterSecs": 10, "leaseDurationSecs": 20});
    let twice = json!([{"name": "a", "port": 1883}, {"name": "b", "port": 1883}]);
    let refused = [
        (kafka(&[("kafka", Value::Null)]), one_store),
        (kafka(&[("embedded", json!({}))]), one_store),
        (embedded(&[("replicas", json!(2))]), "replicas must be 1"),
        (kafka(&[("replicas", json!(-1))]), "spec.replicas"),
        (kafka(&[("replicas", json!(65))]), "spec.replicas"),
        (kafka(&[("kafka/partitions", json!(65))]), "spec.kafka.partitions"),
        (kafka(&[("kafka/partitionGroups", json!(33))]), "partitionGroups must not exceed partitions"),
        (
            kafka(&[("kafka/minInSyncReplicas", json!(4))]),
            "minInSyncReplicas must not exceed replicationFactor",
        ),
        (kafka(&[("kafka/bootstrapServers", json!("no port"))]), "spec.kafka.bootstrapServers"),
        (kafka(&[("storage", json!({"storageClassName": "fast"}))]), "storageClassName requires embedded"),
        (kafka(&[("listeners", twice)]), "two listeners have the same port"),
        (kafka(&[("listeners", json!([{"name": "peers", "port": 1883}]))]), "reserved by the broker"),
        (kafka(&[("listeners", json!([{"name": "a", "port": 7883}]))]), "reserved by the broker"),
        (kafka(&[("listeners", json!([{"name": "a", "port": 8081}]))]), "reserved by the broker"),
        (kafka(&[("resources", json!({"limits": {"memory": "1Gigabyte"}}))]), "spec.resources.limits.memory"),
        (kafka(&[("admin", json!({"tls": {"port": 1883}}))]), "a listener uses the port of the admin API"),
        (kafka(&[("admin", json!({"tls": {"port": 8081}}))]), "reserved by the broker"),
        (kafka(&[("membership", timings)]), "stopAfterSecs must exceed twice renewIntervalSecs"),
        (kafka(&[("membership", json!({"renewIntervalSecs": 5}))]), "must be set together"),
        (kafka(&[("replica", json!(3))]), "replica"),
    ];
    for (spec, words) in &refused {
        assert_refused(&clusters, "refused", spec, words).await;
    }
    for name in ["1st", "a.b", &"x".repeat(41)] {
        assert_refused(&clusters, name, &kafka(&[]), "name is used in pod and Service names").await;
    }
    Ok(())
}

#[tokio::test]
async fn choices_that_brokers_do_not_take_are_refused_by_their_key() -> anyhow::Result<()> {
    let clusters = clusters().await?;

    let dead_letters = |topic: &str| kafka(&[("sessions", json!({"queue": {"deadLetterTopic": topic}}))]);
    let groups = |names: &[&str]| {
        let groups: Vec<_> = names.iter().map(|name| json!({"name": name, "strategy": "sticky"})).collect();
        embedded(&[("sharedSubscriptions", json!({"strategy": "random", "groups": groups}))])
    };

    let interval = json!({"durability": "interval", "syncIntervalMs": 20});
    let queue = json!({"messages": 1_099_511_627_776_u64, "bytes": 1, "ageSecs": 60, "policy": "dropNewest"});
    let accepted = [
        embedded(&[("embedded", interval), ("threads", json!(1024))]),
        kafka(&[("sessions", json!({"queue": queue, "maxDeliveries": 3, "replayTotal": 4_294_967_295_u32}))]),
        kafka(&[(
            "resources",
            json!({"requests": {"cpu": "0.5", "memory": "1e9"}, "limits": {"memory": "1.5Gi"}}),
        )]),
        dead_letters("$dead/{clientId}"),
        dead_letters("$queue"),
        groups(&["orders-eu", "orders-*"]),
    ];
    for spec in &accepted {
        dry_run(&clusters, "chosen", spec).await.map_err(anyhow::Error::msg)?;
    }

    let refused = [
        (embedded(&[("embedded/durability", json!("always"))]), "spec.embedded.durability"),
        (embedded(&[("embedded/syncIntervalMs", json!(20))]), "requires durability: interval"),
        (
            kafka(&[("kafka/producer", json!("librdkafka")), ("kafka/produceIntervalMs", json!(2))]),
            "requires producer: native",
        ),
        (kafka(&[("threads", json!(0))]), "spec.threads"),
        (kafka(&[("sessions", json!({"queue": {"messages": 0}}))]), "spec.sessions.queue.messages"),
        (kafka(&[("sessions", json!({"queue": {"policy": "drop"}}))]), "spec.sessions.queue.policy"),
        (kafka(&[("sessions", json!({"maxDeliveries": 0}))]), "spec.sessions.maxDeliveries"),
        (dead_letters("lost/#"), "deadLetterTopic must be a topic name"),
        (dead_letters("$SYS/lost"), "deadLetterTopic must be a topic name"),
        (dead_letters("$share/a/lost"), "must not start with $share/ or $queue/"),
        (dead_letters("$queue/lost"), "must not start with $share/ or $queue/"),
        (dead_letters("lost/{clientID}"), "only the placeholder {clientId}"),
        (dead_letters(&"é".repeat(513)), "deadLetterTopic must not exceed 1024 bytes"),
        (groups(&["a/b"]), "a ShareName must not contain /, +, #"),
        (groups(&["a", "a"]), "two entries of sharedSubscriptions.groups have the same name"),
    ];
    for (spec, words) in &refused {
        assert_refused(&clusters, "refused", spec, words).await;
    }
    Ok(())
}

#[tokio::test]
async fn a_secured_kafka_is_described_completely_or_refused() -> anyhow::Result<()> {
    let clusters = clusters().await?;
    let sasl = |sasl: Value| kafka(&[("kafka/tls", json!({})), ("kafka/sasl", sasl)]);
    let token = json!({
        "mechanism": "OAUTHBEARER",
        "secretName": "client",
        "tokenEndpoint": "https://login.example/token",
        "clientId": "tidemill",
    });
    let with = |key: &str, value: &str| {
        let mut token = token.clone();
        token[key] = value.into();
        token
    };

    let iam = json!({"mechanism": "AWS_MSK_IAM", "region": "eu-west-1"});
    let extended = changed(token.clone(), &[("extensions", json!({"logicalCluster": "lkc-1"}))]);
    for accepted in
        [token.clone(), iam, extended, json!({"mechanism": "SCRAM-SHA-512", "secretName": "tidemill"})]
    {
        dry_run(&clusters, "secured", &sasl(accepted)).await.map_err(anyhow::Error::msg)?;
    }

    let refused = [
        (json!({"mechanism": "OAUTHBEARER", "secretName": "client"}), "requires tokenEndpoint and clientId"),
        (with("mechanism", "PLAIN"), "require mechanism: OAUTHBEARER"),
        (with("username", "tidemill"), "username is not allowed with OAUTHBEARER"),
        (with("tokenEndpoint", "login.example"), "spec.kafka.sasl.tokenEndpoint"),
        (json!({"mechanism": "PLAIN"}), "secretName"),
        (json!({"mechanism": "AWS_MSK_IAM"}), "region is required"),
        (json!({"mechanism": "GSSAPI", "secretName": "tidemill"}), "spec.kafka.sasl.mechanism"),
    ];
    for (choice, words) in refused {
        assert_refused(&clusters, "refused", &sasl(choice), words).await;
    }
    Ok(())
}

#[tokio::test]
async fn the_sample_kafka_is_taken_as_it_is() -> anyhow::Result<()> {
    dry_run_sample(include_str!("../../../../deploy/samples/kafka.yaml"), 6).await
}

/// Validates all `count` objects of a sample.
async fn dry_run_sample(sample: &str, count: usize) -> anyhow::Result<()> {
    let client = clusters().await?.into_client();
    let documents: Vec<DynamicObject> = serde_saphyr::from_multiple(sample)?;
    assert_eq!(documents.len(), count);
    // An unknown field is an error, not a warning.
    let mut params = PatchParams::apply("tidemill-rules").force().dry_run();
    params.field_validation = Some(ValidationDirective::Strict);
    for mut object in documents {
        let types = object.types.as_ref().context("a document without a kind")?;
        let (resource, capabilities) = pinned_kind(&client, &GroupVersionKind::try_from(types)?).await?;
        let api: Api<DynamicObject> = match capabilities.scope {
            Scope::Cluster => Api::all_with(client.clone(), &resource),
            // A dry run makes no namespace.
            Scope::Namespaced => {
                object.metadata.namespace = Some(NAMESPACE.to_owned());
                Api::namespaced_with(client.clone(), NAMESPACE, &resource)
            }
        };
        let name = object.metadata.name.clone().context("a document without a name")?;
        api.patch(&name, &params, &Patch::Apply(&object)).await.with_context(|| format!("{resource:?}"))?;
    }
    Ok(())
}

#[tokio::test]
async fn what_must_not_change_cannot_be_changed_not_even_in_two_steps() -> anyhow::Result<()> {
    let clusters = clusters().await?;
    let params = PatchParams::apply("tidemill-rules").force();
    let prefixed = kafka(&[("kafka/topicPrefix", json!("iot"))]);
    for (name, spec) in [("kept", kafka(&[])), ("prefixed", prefixed.clone()), ("solo", embedded(&[]))] {
        clusters.patch(name, &params, &Patch::Apply(manifest(name, &spec))).await?;
    }

    let to_embedded = kafka(&[("kafka", Value::Null), ("embedded", json!({})), ("replicas", json!(1))]);
    let to_kafka =
        embedded(&[("embedded", Value::Null), ("kafka", json!({"bootstrapServers": "kafka:9092"}))]);
    let refused = [
        ("kept", kafka(&[("kafka/partitions", json!(64))]), "partitions cannot change"),
        ("kept", kafka(&[("kafka/partitionGroups", json!(8))]), "partitionGroups cannot decrease"),
        ("solo", embedded(&[("embedded/partitionGroups", json!(32))]), "partitionGroups cannot change"),
        // A rule on an optional field does not run if the field is missing on one side.
        ("kept", kafka(&[("kafka/topicPrefix", json!("iot"))]), "topicPrefix cannot change"),
        ("prefixed", kafka(&[]), "topicPrefix cannot change"),
        (
            "prefixed",
            changed(prefixed, &[("kafka/topicPrefix", json!("other"))]),
            "topicPrefix cannot change",
        ),
        ("kept", to_embedded, "cannot switch to another store"),
        ("solo", to_kafka, "cannot switch to another store"),
        ("solo", embedded(&[("storage/storageClassName", json!("fast"))]), "storageClassName cannot change"),
    ];
    for (name, spec, words) in &refused {
        assert_refused(&clusters, name, spec, words).await;
    }
    let allowed = kafka(&[
        ("replicas", json!(5)),
        ("image", json!("tidemill/broker:2")),
        ("kafka/bootstrapServers", json!("kafka-b:9092")),
        ("kafka/topicManagement", json!("Observe")),
        // Sets the default explicitly.
        ("kafka/partitionGroups", json!(16)),
        ("paused", json!(false)),
    ]);
    dry_run(&clusters, "kept", &allowed).await.map_err(anyhow::Error::msg)?;
    let grown = kafka(&[("replicas", json!(0)), ("kafka/partitionGroups", json!(32))]);
    dry_run(&clusters, "kept", &grown).await.map_err(anyhow::Error::msg)?;

    for name in ["kept", "prefixed", "solo"] {
        clusters.delete(name, &DeleteParams::default()).await?;
    }
    Ok(())
}

#[tokio::test]
async fn scaling_goes_through_the_scale_subresource() -> anyhow::Result<()> {
    let clusters = clusters().await?;
    let params = PatchParams::apply("tidemill-rules").force();
    clusters.patch("scaled", &params, &Patch::Apply(manifest("scaled", &kafka(&[])))).await?;

    let scale = json!({"spec": {"replicas": 5}});
    clusters.patch_scale("scaled", &PatchParams::default(), &Patch::Merge(scale)).await?;

    assert_eq!(clusters.get("scaled").await?.spec.replicas, 5);
    clusters.delete("scaled", &DeleteParams::default()).await?;
    Ok(())
}

#[tokio::test]
async fn keys_of_listeners_and_users_fit_each_other_or_are_refused() -> anyhow::Result<()> {
    let clusters = clusters().await?;
    let with = |key, value| kafka(&[(key, value)]);
    let listener =
        |keys| with("listeners", json!([changed(keys, &[("name", json!("a")), ("port", json!(8082))])]));
    let every_key = serde_saphyr::from_str(include_str!("../../../../operator/tests/specs/access.yaml"))?;
    let every_key = changed(every_key, &[("kafka", kafka(&[])["kafka"].take())]);

    for spec in [every_key, with("auth", Value::Null), with("auth", json!({})), listener(json!({}))] {
        dry_run(&clusters, "access", &spec).await.map_err(anyhow::Error::msg)?;
    }

    let refused = [
        (listener(json!({"protocol": "wss"})), "tls is required for mqtts, wss"),
        (listener(json!({"tls": {"secretName": "a"}})), "not allowed for other protocols"),
        (listener(json!({"path": "/mqtt"})), "requires the protocol ws or wss"),
        (
            listener(json!({"protocol": "mqtts", "tls": {"secretName": "a", "userName": "subject"}})),
            "require caFile",
        ),
        (listener(json!({"service": {"externalTrafficPolicy": "Local"}})), "NodePort or LoadBalancer"),
        (listener(json!({"service": {"loadBalancerClass": "a"}})), "require the type LoadBalancer"),
        (with("auth/jwt", json!({})), "jwt requires jwksUrl"),
        (with("auth/passwordFiles", json!([{"key": "a"}])), "exactly one of secretName and configMapName"),
        (with("auth/passwordFiles", json!([{"secretName": "a", "key": ".."}])), "passwordFiles[0].key"),
        (with("acl", json!({"rules": [{"allow": ["all"], "users": []}]})), "rules[0].users"),
    ];
    for (spec, words) in &refused {
        assert_refused(&clusters, "refused", spec, words).await;
    }
    Ok(())
}

#[tokio::test]
async fn the_sample_user_is_taken_and_keeps_its_name_and_cluster() -> anyhow::Result<()> {
    let users = Api::<MqttUser>::namespaced(clusters().await?.into_client(), NAMESPACE);
    let params = PatchParams::apply("tidemill-rules").force();
    let sample: Value = serde_saphyr::from_str(include_str!("../../../../deploy/samples/user.yaml"))?;
    users.patch("pump-7", &params, &Patch::Apply(&sample)).await?;

    let refused = [
        (json!({"cluster": "other"}), "cluster cannot change"),
        (json!({"username": "other"}), "username cannot change"),
        (json!({"external": true, "passwordFrom": {"secretName": "a"}}), "not allowed for an external user"),
        (json!({"rules": [{"allow": ["all"], "topics": []}]}), "rules[0].topics"),
    ];
    for (spec, words) in refused {
        let answer =
            users.patch("pump-7", &PatchParams::default(), &Patch::Merge(json!({"spec": spec}))).await;
        let answer = answer.unwrap_err().to_string();
        assert!(answer.contains(words), "{words}: {answer}");
    }
    users.delete("pump-7", &DeleteParams::default()).await?;
    Ok(())
}

#[tokio::test]
async fn a_stream_keeps_its_partitions_its_key_and_an_archive_that_lasts() -> anyhow::Result<()> {
    let clusters = clusters().await?;
    let every_key: Value =
        serde_saphyr::from_str(include_str!("../../../../operator/tests/specs/streams.yaml"))?;
    let with = |key, value| {
        let stream = changed(every_key["streams"][0].clone(), &[(key, value)]);
        kafka(&[("streams", json!([stream]))])
    };
    let stored = manifest("streams", &with("deliveries", json!("untilAcked")));
    clusters.patch("streams", &PatchParams::apply("tidemill-rules").force(), &Patch::Apply(stored)).await?;

    for spec in [with("filters", json!(["#"])), with("name", json!("other")), kafka(&[])] {
        dry_run(&clusters, "streams", &spec).await.map_err(anyhow::Error::msg)?;
    }
    for (spec, words) in [
        (with("partitions", Value::Null), "partitions of a stream cannot change"),
        (with("partitions", json!(33)), "must not have more partitions than the cluster"),
        (with("key", Value::Null), "key of a stream cannot change"),
        (with("archive", Value::Null), "archive cannot be removed"),
        (
            with("archive/url", json!("file:///var/lib/tidemill/archive")),
            "a file:// archive requires embedded",
        ),
        (with("hotFor", json!("1 day")), "streams[0].hotFor"),
    ] {
        assert_refused(&clusters, "streams", &spec, words).await;
    }
    clusters.delete("streams", &DeleteParams::default()).await?;
    Ok(())
}
