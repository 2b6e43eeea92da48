//! `/v1/openapi.json` describes the responses of `/v1`, and it is compatible with the released document.

mod released;
mod traces;
mod typescript;

use crate::broker::Broker;
use crate::client::{Client, publish};
use crate::http::{request, request_with};
use crate::standalone;
use crate::steps::Endpoint;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tidemill_core::packet::{Packet, PublishPacket, PublishProperties, QoS, Version};

async fn served_document() -> Value {
    let broker = Broker::start().await;
    request(broker.running.admin_address(), "GET", "/v1/openapi.json").await.json()
}

/// Follows `$ref`.
fn resolve<'a>(document: &'a Value, schema: &'a Value) -> &'a Value {
    match schema["$ref"].as_str() {
        Some(reference) => document.pointer(reference.trim_start_matches('#')).expect("the schema is there"),
        None => schema,
    }
}

/// The elements of an array. Any other value has none.
fn elements(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The members of an object. Any other value has none.
fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// The operations of a path, by method.
fn operations(path: &Value) -> impl Iterator<Item = (&String, &Value)> {
    members(path).filter(|(name, _)| *name != "parameters")
}

/// The parameters of an operation, including those that are declared on its path.
fn parameters<'a>(path: &'a Value, operation: &'a Value) -> Vec<&'a Value> {
    elements(&path["parameters"]).iter().chain(elements(&operation["parameters"])).collect()
}

/// The alternatives of a schema with `oneOf` or with a list of types. Any other schema is its only alternative.
fn alternatives(schema: &Value) -> Vec<Value> {
    let with_type = |kind: &Value| {
        let mut form = schema.clone();
        form["type"] = kind.clone();
        form
    };
    match (schema["oneOf"].as_array(), schema["type"].as_array()) {
        (Some(forms), _) => forms.clone(),
        (None, Some(types)) => types.iter().map(with_type).collect(),
        (None, None) => vec![schema.clone()],
    }
}

/// Lists the parts of `value` that are missing, are not described, or have another type than described.
fn check(document: &Value, schema: &Value, value: &Value, at: &str) -> Vec<String> {
    let kind = match value {
        Value::Object(_) => "object",
        Value::Array(_) => "array",
        Value::String(_) => "string",
        Value::Number(_) => "integer",
        Value::Bool(_) => "boolean",
        Value::Null => "null",
    };
    let forms = alternatives(resolve(document, schema));
    let Some(schema) = forms.iter().find(|form| form["type"] == kind) else {
        return vec![format!("{at}: the type {kind} is not described")];
    };
    let mut errors = Vec::new();
    if schema["enum"].as_array().is_some_and(|values| !values.contains(value)) {
        errors.push(format!("{at}: the value {value} is not described"));
    }
    for item in elements(value) {
        errors.extend(check(document, &schema["items"], item, &format!("{at}[]")));
    }
    if schema["properties"].is_object() {
        for (name, member) in members(value) {
            errors.extend(check(document, &schema["properties"][name], member, &format!("{at}.{name}")));
        }
    }
    for name in elements(&schema["required"]).iter().filter_map(Value::as_str) {
        if value.get(name).is_none() {
            errors.push(format!("{at}.{name}: the required field is missing"));
        }
    }
    errors
}

#[tokio::test]
async fn the_console_types_are_generated_from_the_document() {
    const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/admin/console/api/documents.d.ts");
    const UPDATE: &str = "TIDEMILL_UPDATE_GOLDEN=1 cargo test --workspace --test mqtt console_types";
    let document = served_document().await;

    let types = typescript::declarations(&document);
    let generated = format!("// @generated from /v1/openapi.json. Do not edit. Run: {UPDATE}\n{types}");
    if std::env::var_os("TIDEMILL_UPDATE_GOLDEN").is_some() {
        std::fs::write(PATH, &generated).unwrap();
    }

    assert!(std::fs::read_to_string(PATH).unwrap() == generated, "{PATH} is outdated; run: {UPDATE}");
}

#[tokio::test]
async fn every_operation_has_a_unique_id_a_success_response_and_its_path_parameters() {
    let document = served_document().await;

    let (mut ids, mut errors) = (BTreeSet::new(), Vec::new());
    for (path, item) in members(&document["paths"]) {
        let names = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
        let expected: Vec<_> = names.map(|name| json!(name)).collect();
        for (method, operation) in operations(item) {
            if !ids.insert(operation["operationId"].as_str()) {
                errors.push(format!("{method} {path}: the operationId is not unique"));
            }
            if !members(&operation["responses"]).any(|(status, _)| status.starts_with('2')) {
                errors.push(format!("{method} {path}: no success response is declared"));
            }
            let in_path =
                parameters(item, operation).into_iter().filter(|parameter| parameter["in"] == "path");
            let declared: Vec<_> = in_path.map(|parameter| parameter["name"].clone()).collect();
            if declared != expected {
                errors.push(format!("{method} {path}: the declared path parameters are {declared:?}"));
            }
        }
    }

    assert!(!ids.is_empty());
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[tokio::test]
async fn every_path_that_is_described_answers_as_described() {
    // The bridge never connects, because its CA file is missing.
    let kafka = "{bootstrapServers: '127.0.0.1:1', tls: {caFile: missing.crt}}";
    let config = format!("bridges: [{{name: b, kafka: {kafka}, out: [{{filter: b, topic: b}}]}}]");
    let broker = Broker::start_with(&config).await;
    let address = broker.running.admin_address();
    let mut publisher = Client::connect(broker.address(), Version::V5, "p").await;
    let _client = broker.subscriber(Version::V5, "c", "t", QoS::AtMostOnce).await;
    let properties = PublishProperties {
        payload_is_utf8: Some(true),
        message_expiry_secs: Some(60),
        content_type: Some("t".into()),
        response_topic: Some("r".into()),
        correlation_data: Some("c".into()),
        user_properties: vec![("k".into(), "v".into())],
        ..PublishProperties::default()
    };
    let properties = Some(Box::new(properties));
    publisher
        .send(Packet::Publish(PublishPacket { retain: true, properties, ..publish("t", b"x", Some(1)) }))
        .await;
    publisher.receive().await;

    let document = request(address, "GET", "/v1/openapi.json").await.json();
    let paths = document["paths"].as_object().unwrap();

    assert_eq!(document["openapi"], "3.1.0");
    let mut errors = Vec::new();
    let has_own_test = |path: &str| {
        ["/v1/streams", "/v1/backups", "/v1/traces", "/v1/tail", "/v1/user", "/v1/tenants/"]
            .iter()
            .any(|own| path.starts_with(own))
    };
    for (path, item) in paths.iter().filter(|(path, _)| !has_own_test(path)) {
        let filled = path.replace("{topic}", "t").replace("{clientId}", "c").replace("{partition}", "0");
        let filled = filled.replace("{name}", "$share/g/t").replace("{bridge}", "b").replace("{id}", "0");
        // POST creates what GET shows and DELETE removes.
        let mut operations: Vec<_> = operations(item).collect();
        operations
            .sort_by_key(|(name, _)| ["post", "get", "delete"].iter().position(|method| method == name));
        for (method, operation) in operations {
            let example = |operation: &Value| {
                operation.pointer("/requestBody/content/application~1json/example").cloned()
            };
            let query = match (method.as_str(), path.as_str()) {
                (_, "/v1/subscribers") => "?topic=t".to_owned(),
                ("delete", "/v1/retained") => "?filter=other".to_owned(),
                (_, "/v1/events") => "?client=c".to_owned(),
                (_, "/v1/explain") => "?client=c&topic=t".to_owned(),
                ("delete", "/v1/bans") => {
                    let ban = example(&item["post"]).unwrap();
                    format!("?kind={}&value={}", ban["kind"], ban["value"]).replace('"', "")
                }
                _ => String::new(),
            };
            let body = example(operation).map(|body| body.to_string()).unwrap_or_default();
            let answer =
                request_with(address, &method.to_uppercase(), &format!("{filled}{query}"), &body).await;
            let described = &operation["responses"][answer.status.to_string()];
            // An upload rejects the empty body.
            let is_upload = operation.pointer("/requestBody/content/application~1octet-stream").is_some();
            // No message blocks the bridge.
            let rejection = is_upload.then_some(400).or(path.ends_with("/set-aside").then_some(404));
            let is_expected = rejection.map_or(answer.status < 300, |status| answer.status == status);
            assert!(is_expected && described.is_object(), "{method} {path}: {answer:?}");
            if ![202, 204].contains(&answer.status) {
                let schema = &described["content"][&answer.content_type]["schema"];
                errors.extend(check(&document, schema, &answer.json(), path));
            }
        }
    }
    let missing = request(address, "GET", "/v1/retained/never").await;
    let schema = &paths["/v1/retained/{topic}"]["get"]["responses"]["404"]["content"][&missing.content_type];
    errors.extend(check(&document, &schema["schema"], &missing.json(), "problem"));
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[tokio::test]
async fn the_examples_for_streams_are_answered_as_described() {
    let broker = standalone::Standalone::start().await;
    let address = broker.running.admin_address();
    let document = request(address, "GET", "/v1/openapi.json").await.json();

    let mut errors = Vec::new();
    for (method, path) in [
        ("put", "/{stream}"),
        ("post", "/{stream}/messages"),
        ("post", "/{stream}/receive"),
        ("post", "/{stream}/ack"),
        ("post", "/{stream}/history"),
        ("get", "/{stream}/consumers"),
        ("get", "/{stream}/consumers/{consumer}"),
        ("post", "/{stream}/reset-consumer"),
        ("post", "/{stream}/purge"),
        ("get", ""),
        ("get", "/{stream}"),
        ("post", "/{stream}/accept-loss"),
        ("post", "/{stream}/confirm-restore"),
        ("delete", "/{stream}/consumers/{consumer}"),
        ("delete", "/{stream}"),
    ] {
        let path = format!("/v1/streams{path}");
        let operation = &document["paths"][&path][method];
        let example =
            operation.pointer("/requestBody/content/application~1json/example").map(Value::to_string);
        let filled = path.replace("{stream}", "chat").replace("{consumer}", "phone-7");
        let answer =
            request_with(address, &method.to_uppercase(), &filled, &example.unwrap_or_default()).await;
        let described = &operation["responses"][answer.status.to_string()];
        assert!(described.is_object(), "{method} {path}: {answer:?}");
        if answer.status != 204 {
            let schema = &described["content"][&answer.content_type]["schema"];
            errors.extend(check(&document, schema, &answer.json(), &path));
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[tokio::test]
async fn every_operation_declares_the_access_errors() {
    let document = served_document().await;

    for (path, operations) in document["paths"].as_object().unwrap() {
        for responses in operations.as_object().unwrap().values().map(|operation| &operation["responses"]) {
            assert!(responses["401"].is_object() && responses["403"].is_object(), "{path}");
        }
    }
}

#[tokio::test]
async fn backups_are_answered_as_described() {
    let location = tempfile::tempdir().unwrap();
    let broker = standalone::Standalone::start_with(&format!("backup: {{url: {:?}}}", location.path())).await;
    let address = broker.running.admin_address();
    let document = request(address, "GET", "/v1/openapi.json").await.json();
    let mut id = String::new();
    for (method, path, status) in [("post", "", 202), ("get", "/{id}", 200), ("get", "", 200)] {
        let path = format!("/v1/backups{path}");
        let answer = request(address, &method.to_uppercase(), &path.replace("{id}", &id)).await;
        let content = &document["paths"][&path][method]["responses"][status.to_string()]["content"];
        assert_eq!(
            (answer.status, check(&document, &content["application/json"]["schema"], &answer.json(), &path)),
            (status, vec![])
        );
        id = answer.json()["id"].as_str().unwrap_or_default().to_owned();
    }
}

#[tokio::test]
async fn the_examples_for_users_are_answered_as_described() {
    let broker = standalone::Standalone::start_with(
        "auth: {storedUsers: true}\ntenants: [{name: t, isolated: false}]",
    )
    .await;
    let (all, one) = ("/v1/users", "/v1/users/{username}");
    let calls = [
        ("post", all),
        ("post", "/v1/user-imports"),
        ("get", all),
        ("patch", one),
        ("get", one),
        ("delete", one),
        ("get", "/v1/tenants"),
    ];
    for (method, path) in calls {
        check_example(broker.running.admin_address(), method, path, &path.replace("{username}", "pump-7"))
            .await;
    }
}

async fn check_example(address: std::net::SocketAddr, method: &str, path: &str, filled: &str) {
    let document = request(address, "GET", "/v1/openapi.json").await.json();
    let operation = &document["paths"][path][method];
    let example = operation.pointer("/requestBody/content/application~1json/example").map(Value::to_string);
    let answer = request_with(address, &method.to_uppercase(), filled, &example.unwrap_or_default()).await;
    let schema = &operation["responses"][answer.status.to_string()]["content"]["application/json"]["schema"];
    assert_eq!(check(&document, schema, &answer.json(), path), [""; 0], "{answer:?}");
}
