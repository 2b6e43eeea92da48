//! `/v1/openapi.json` describes the answers of `/v1`.

use crate::broker::Broker;
use crate::client::{Client, publish};
use crate::http::{request, request_with};
use crate::standalone;
use serde_json::Value;
use tidemill_core::packet::{Packet, PublishPacket, PublishProperties, Version};

/// Follows `$ref`.
fn resolve<'a>(document: &'a Value, schema: &'a Value) -> &'a Value {
    match schema["$ref"].as_str() {
        Some(reference) => document.pointer(reference.trim_start_matches('#')).expect("the schema is there"),
        None => schema,
    }
}

/// Checks that every member of `value` is described with its type, and that no required member is missing.
fn check(document: &Value, schema: &Value, value: &Value, at: &str) {
    let schema = resolve(document, schema);
    if let Some(forms) = schema["oneOf"].as_array() {
        let kind = if value.is_null() {
            "null"
        } else if value.is_string() {
            "string"
        } else {
            "integer"
        };
        return assert!(forms.iter().any(|form| form["type"] == kind), "{at}");
    }
    match value {
        Value::Object(members) => {
            assert_eq!(schema["type"], "object", "{at}");
            let Some(properties) = schema["properties"].as_object() else { return };
            for (name, member) in members {
                let described =
                    properties.get(name).unwrap_or_else(|| panic!("{at}.{name} is not described"));
                check(document, described, member, &format!("{at}.{name}"));
            }
            for required in schema["required"].as_array().into_iter().flatten() {
                assert!(members.contains_key(required.as_str().unwrap()), "{at} has no {required}");
            }
        }
        Value::Array(items) => {
            assert_eq!(schema["type"], "array", "{at}");
            items.iter().for_each(|item| check(document, &schema["items"], item, &format!("{at}[]")));
        }
        Value::String(_) => assert_eq!(schema["type"], "string", "{at}"),
        Value::Number(_) => assert_eq!(schema["type"], "integer", "{at}"),
        Value::Bool(_) => assert_eq!(schema["type"], "boolean", "{at}"),
        Value::Null => panic!("{at}: what is absent is left out"),
    }
}

#[tokio::test]
async fn every_path_that_is_described_answers_as_described() {
    let broker = Broker::start().await;
    let address = broker.running.admin_address();
    let mut publisher = Client::connect(broker.address(), Version::V5, "p").await;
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
    for (path, operations) in paths.iter().filter(|(path, _)| !path.starts_with("/v1/streams")) {
        let filled = path.replace("{topic}", "t").replace("{clientId}", "c").replace("{partition}", "0");
        let filled = filled.replace("{name}", "$share/g/t");
        let operations = operations.as_object().unwrap().iter().filter(|(name, _)| *name != "parameters");
        // GET runs before DELETE, which would remove what GET shows.
        let mut operations: Vec<_> = operations.collect();
        operations.sort_by_key(|(name, _)| *name != "get");
        for (method, operation) in operations {
            let answer = request(address, &method.to_uppercase(), &filled).await;
            let described = &operation["responses"][answer.status.to_string()];
            assert!(answer.status < 300 && described.is_object(), "{method} {path}: {answer:?}");
            if ![202, 204].contains(&answer.status) {
                let schema = &described["content"][&answer.content_type]["schema"];
                check(&document, schema, &answer.json(), path);
            }
        }
    }
    let missing = request(address, "GET", "/v1/retained/never").await;
    let schema = &paths["/v1/retained/{topic}"]["get"]["responses"]["404"]["content"][&missing.content_type];
    check(&document, &schema["schema"], &missing.json(), "problem");
}

#[tokio::test]
async fn the_examples_for_streams_are_answered_as_described() {
    let broker = standalone::Standalone::start().await;
    let address = broker.running.admin_address();
    let document = request(address, "GET", "/v1/openapi.json").await.json();

    for (method, path) in [
        ("put", "/{stream}"),
        ("post", "/{stream}/messages"),
        ("post", "/{stream}/receive"),
        ("post", "/{stream}/ack"),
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
            check(&document, &described["content"][&answer.content_type]["schema"], &answer.json(), &path);
        }
    }
}
