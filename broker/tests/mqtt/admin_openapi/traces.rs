//! Traces and the live tail respond as described.

use super::{alternatives, check, resolve};
use crate::admin_traces::tail::Tail;
use crate::client::Client;
use crate::steps::Endpoint;
use crate::worlds::World;
use serde_json::Value;
use tidemill_core::packet::Version;

#[tokio::test(flavor = "multi_thread")]
async fn traces_and_tails_respond_as_described() {
    let world = World::start().await;
    let document = world.get("/v1/openapi.json").await;
    let schema = |path: &str, method: &str, status: &str| -> &Value {
        let content = &document["paths"][path][method]["responses"][status]["content"];
        &content.as_object().unwrap().values().next().unwrap()["schema"]
    };
    let example =
        &document["paths"]["/v1/traces"]["post"]["requestBody"]["content"]["application/json"]["example"];
    let (_, trace) = world.request("POST", "/v1/traces", Some(example.clone())).await;
    let mut tail = Tail::open(world.all()[0].admin_address(), "filter=a").await;
    let mut client = Client::connect(world.address(), Version::V5, "sensor-7").await;
    client.publish("a", b"x", None).await;

    let line = tail.next().await;
    let page = world.get(&format!("/v1/traces/{}", trace["id"].as_str().unwrap())).await;
    let list = world.get("/v1/traces").await;

    let forms = alternatives(resolve(&document, schema("/v1/tail", "get", "200")));
    let message = forms.iter().find(|form| form["properties"]["type"]["const"] == "message").unwrap();
    let errors = [
        check(&document, schema("/v1/traces", "post", "201"), &trace, "trace"),
        check(&document, schema("/v1/traces", "get", "200"), &list, "list"),
        check(&document, schema("/v1/traces/{id}", "get", "200"), &page, "page"),
        check(&document, message, &line, "line"),
    ];
    assert_eq!(errors.concat(), [""; 0]);
}
