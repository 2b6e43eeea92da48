//! The keys of the config file and those of the resource. These tests fail when a key is added on one side only.

use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tidemill_contract::config::Config;

/// Keys as `a.b[].c`, each with the words that it takes; none if it takes something else than one of a few words.
pub(super) type Keys = BTreeMap<String, BTreeSet<String>>;

/// Keys of the config file that the operator sets, because they follow from Kubernetes or from what is mounted.
const OF_THE_OPERATOR: [&str; 72] = [
    // The pod's name, by the environment.
    "member",
    // The resource's name.
    "cluster",
    // The resource has the ports.
    "listeners[].address",
    "admin.address",
    "admin.tls.address",
    // The Secret that the operator makes.
    "admin.tls.adminCommonNames[]",
    "admin.tls.caFile",
    "admin.tls.certificateFile",
    "admin.tls.keyFile",
    "listeners[].tls.ticketKeyFile",
    // In Kubernetes the admin API takes certificates.
    "admin.tokenFile",
    // The resource has `secretName`.
    "listeners[].tls.certificateFile",
    "listeners[].tls.keyFile",
    // Has `streams` of the resource.
    "streamsFile",
    // The volume.
    "data.directory",
    // The resource has `topicManagement`: topics are the operator's business.
    "kafka.createTopics",
    // The resource has Secrets instead of files.
    "bridges[].kafka.tls.caFile",
    "bridges[].kafka.tls.certificateFile",
    "bridges[].kafka.tls.keyFile",
    "bridges[].kafka.tls.keyPasswordFile",
    "bridges[].kafka.sasl.usernameFile",
    "bridges[].kafka.sasl.passwordFile",
    "bridges[].kafka.sasl.clientSecretFile",
    "bridges[].kafka.sasl.caFile",
    "bridges[].kafka.sasl.credentialsFile",
    "bridges[].mqtt.passwordFile",
    "bridges[].mqtt.tls.caFile",
    "bridges[].mqtt.tls.certificateFile",
    "bridges[].mqtt.tls.keyFile",
    "bridges[].http.passwordFile",
    "bridges[].http.tokenFile",
    "bridges[].http.tls.caFile",
    "bridges[].http.tls.certificateFile",
    "bridges[].http.tls.keyFile",
    "bridges[].schemaRegistry.passwordFile",
    "bridges[].schemaRegistry.tokenFile",
    "bridges[].schemaRegistry.tls.caFile",
    "bridges[].schemaRegistry.tls.certificateFile",
    "bridges[].schemaRegistry.tls.keyFile",
    "kafka.tls.caFile",
    "kafka.tls.certificateFile",
    "kafka.tls.keyFile",
    "kafka.tls.keyPasswordFile",
    "kafka.sasl.usernameFile",
    "kafka.sasl.passwordFile",
    "kafka.sasl.clientSecretFile",
    "kafka.sasl.caFile",
    "kafka.sasl.credentialsFile",
    "hbase.tls.caFile",
    "hbase.tls.certificateFile",
    "hbase.tls.keyFile",
    "postgres.passwordFile",
    "postgres.tls.caFile",
    "postgres.tls.certificateFile",
    "postgres.tls.keyFile",
    "postgres.urlFile",
    "postgres.usernameFile",
    "valkey.passwordFile",
    "valkey.sentinel.passwordFile",
    "valkey.sentinel.usernameFile",
    "valkey.tls.caFile",
    "valkey.tls.certificateFile",
    "valkey.tls.keyFile",
    "valkey.urlFile",
    "valkey.usernameFile",
    // Follows from the store.
    "coordination",
    // The resource's namespace.
    "membership.namespace",
    // The pod's address, and the Secret with the certificates.
    "peers.address",
    "peers.advertised",
    "peers.tls.caFile",
    "peers.tls.certificateFile",
    "peers.tls.keyFile",
];

/// Keys of the resource that are no business of a broker.
const OF_KUBERNETES: [&str; 52] = [
    "acl.expect[]",
    "acl.rules[]",
    "auth.mqttUsers",
    "admin.tls.port",
    "bridges[].kafka.sasl.caSecretName",
    "bridges[].kafka.sasl.secretName",
    "bridges[].kafka.tls.caSecretName",
    "bridges[].kafka.tls.secretName",
    "bridges[].mqtt.passwordSecretName",
    "bridges[].mqtt.tls.caSecretName",
    "bridges[].mqtt.tls.secretName",
    "bridges[].http.passwordSecretName",
    "bridges[].http.tokenSecretName",
    "bridges[].http.tls.caSecretName",
    "bridges[].http.tls.secretName",
    "bridges[].schemaRegistry.passwordSecretName",
    "bridges[].schemaRegistry.tokenSecretName",
    "bridges[].schemaRegistry.tls.caSecretName",
    "bridges[].schemaRegistry.tls.secretName",
    "image",
    "kafka.sasl.caSecretName",
    "kafka.sasl.secretName",
    "kafka.tls.caSecretName",
    "kafka.tls.secretName",
    "kafka.topicManagement",
    "listeners[].port",
    "listeners[].service",
    "listeners[].tls.secretName",
    "monitoring",
    "networkPolicy.admin[]",
    "networkPolicy.clients[]",
    "networkPolicy.egress[]",
    "networkPolicy.metrics[]",
    "paused",
    "pod",
    "replicas",
    "resources",
    "restore",
    "storage.size",
    "storage.storageClassName",
    "tenants[].namespaces[]",
    "hbase.tls.caSecretName",
    "hbase.tls.secretName",
    "postgres.secretName",
    "postgres.tls.caSecretName",
    "postgres.tls.secretName",
    "postgres.urlFrom",
    "valkey.secretName",
    "valkey.sentinel.secretName",
    "valkey.tls.caSecretName",
    "valkey.tls.secretName",
    "valkey.urlFrom",
];

/// Maps, and what the config file has no keys for. Each counts as one key.
const WHOLE: [&str; 27] = [
    "acl.rules[]",
    "admin.jwt.claims",
    "auth.http.login.body",
    "auth.http.login.headers",
    "auth.http.rights.body",
    "auth.http.rights.headers",
    "auth.jwt.claims",
    "bridges[].expect[].gives.headers",
    "bridges[].expect[].in.headers",
    "bridges[].expect[].out.properties",
    "bridges[].http.headers",
    "bridges[].in[].decode.imports",
    "bridges[].in[].encode.imports",
    "bridges[].kafka.client",
    "bridges[].out[].decode.imports",
    "bridges[].out[].encode.imports",
    "bridges[].kafka.sasl.extensions",
    "bridges[].out[].headers",
    "kafka.client",
    "kafka.sasl.extensions",
    "listeners[].service",
    "monitoring",
    "pod",
    "postgres.urlFrom",
    "resources",
    "restore",
    "valkey.urlFrom",
];

/// Where the config file has a path, the resource has a key of a Secret or ConfigMap.
fn names_files(path: &str) -> bool {
    ["File", "Files", "Files[]", "files[]"].iter().any(|end| path.ends_with(end))
}

fn is_whole(path: &str) -> bool {
    WHOLE.contains(&path) || names_files(path)
}

#[test]
fn every_key_of_the_config_file_is_in_the_resource_or_set_by_the_operator() {
    let (file, resource) = (config_keys(), resource_keys());
    let without = |keys: &Keys, others: &Keys| -> BTreeSet<String> {
        keys.keys().filter(|&key| !others.contains_key(key)).cloned().collect()
    };

    assert_eq!(
        without(&file, &resource),
        OF_THE_OPERATOR.map(str::to_owned).into(),
        "only in the config file"
    );
    assert_eq!(without(&resource, &file), OF_KUBERNETES.map(str::to_owned).into(), "only in the resource");
    for (key, words) in &file {
        assert!(resource.get(key).is_none_or(|of_resource| of_resource == words), "{key}: {words:?}");
    }
}

/// The keys that stand in both, and mean the same.
pub(super) fn shared_keys() -> BTreeSet<String> {
    let file = config_keys();
    resource_keys().into_keys().filter(|key| file.contains_key(key) && !names_files(key)).collect()
}

/// All keys of the resource's spec.
pub(super) fn resource_keys() -> Keys {
    let mut keys = Keys::new();
    collect_schema_keys("", &spec_schema(), &mut keys);
    keys
}

/// The schema of the resource's spec.
pub(super) fn spec_schema() -> Value {
    tidemill_crds::mqtt_cluster_definition()["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]
        ["spec"]
        .take()
}

fn collect_schema_keys(path: &str, schema: &Value, keys: &mut Keys) {
    if let Some(items) = schema.get("items") {
        return collect_schema_keys(&format!("{path}[]"), items, keys);
    }
    match schema["properties"].as_object().filter(|_| !is_whole(path)) {
        Some(properties) => {
            for (name, property) in properties {
                collect_schema_keys(&below(path, name), property, keys);
            }
        }
        None => {
            let words = schema["enum"].as_array().into_iter().flatten();
            let words = words.map(|word| word.as_str().expect("a word").to_owned());
            keys.insert(path.to_owned(), words.collect());
        }
    }
}

/// All keys of the config file.
fn config_keys() -> Keys {
    let mut keys = Keys::new();
    collect_config_keys("", &|probe| probe, &mut keys);
    keys
}

/// Asks the parser, which says what it expected instead of a key `?`. So it needs no list that could be incomplete, and
/// optional keys are found too. `document` puts something in the place of `path`.
fn collect_config_keys(path: &str, document: &dyn Fn(Value) -> Value, keys: &mut Keys) {
    let Err(answer) = serde_json::from_value::<Config>(document(json!({"?": null}))) else {
        assert!(WHOLE.contains(&path), "{path} takes unknown keys");
        keys.insert(path.to_owned(), BTreeSet::new());
        return;
    };
    let answer = answer.to_string();
    let expected = answer.split_once(", expected ").map(|(_, expected)| expected).unwrap_or_default();
    // Names are between backticks.
    let names = expected.split('`').skip(1).step_by(2);
    if answer.starts_with("unknown field `?`") {
        for name in names {
            collect_config_keys(&below(path, name), &|probe| document(json!({ name: probe })), keys);
        }
    } else if expected.starts_with("a sequence") || expected.contains("or a list") {
        collect_config_keys(&format!("{path}[]"), &|probe| document(json!([probe])), keys);
    } else if answer.starts_with("unknown variant `?`") {
        // The resource does without the other spelling of methods.
        let names = names.filter(|name| !["GET", "POST"].contains(name));
        keys.insert(path.to_owned(), names.map(str::to_owned).collect());
    } else if let Some(versions) = answer.strip_prefix("expected the MQTT version ") {
        keys.insert(path.to_owned(), versions.split(" or ").map(str::to_owned).collect());
    } else {
        // A size or a duration has its own message, with examples.
        let is_value =
            answer.starts_with("invalid type: map") || answer.contains(", such as ") || is_whole(path);
        assert!(is_value, "{path} takes unknown keys: {answer}");
        keys.insert(path.to_owned(), BTreeSet::new());
    }
}

fn below(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

/// What stands in a document, by its key. Values of several items of a list come in their order.
pub(super) fn values(document: &Value) -> BTreeMap<String, Vec<Value>> {
    let mut found = BTreeMap::new();
    collect_values("", document, &mut found);
    found
}

fn collect_values(path: &str, value: &Value, found: &mut BTreeMap<String, Vec<Value>>) {
    match value {
        Value::Object(entries) if !is_whole(path) => {
            entries.iter().for_each(|(name, entry)| collect_values(&below(path, name), entry, found));
        }
        Value::Array(items) => {
            items.iter().for_each(|item| collect_values(&format!("{path}[]"), item, found));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_) => {
            found.entry(path.to_owned()).or_default().push(value.clone());
        }
    }
}
