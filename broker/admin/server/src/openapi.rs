//! `/v1/openapi.json`: the OpenAPI 3.1 document, generated from the routes and their types.

mod normalize;

use super::route::{Content, Parameter, RequestBody, ResponseSpec, Route, SchemaFn};
use axum::http::{Method, header};
use axum::response::{IntoResponse, Response};
use normalize::normalize;
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};
use std::sync::LazyLock;

static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    let description = "The admin API. By default, it is served only on loopback. Remote callers need a bearer \
                       token or a client certificate.";
    let routes: Vec<_> = super::api_routes().into_iter().map(with_access_errors).collect();
    format!("{:#}\n", build_document(&routes, description, &["bearer"]))
});

/// Declares the responses of the access checks, which run before every route.
fn with_access_errors(mut route: Route) -> Route {
    for (status, description) in [
        (401, "The token is missing or invalid."),
        (403, "The role of the caller does not allow the request, or its host or origin is rejected."),
    ] {
        if route.responses.iter().all(|response| response.status != status.to_string()) {
            route = route.problem(status, description);
        }
    }
    route
}

/// The document that `http` and `https` listeners serve.
pub fn listener_document() -> &'static str {
    static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
        let description = "The streams API. It has the same users and permissions as MQTT.";
        format!(
            "{:#}\n",
            build_document(&super::streams::listener_routes(), description, &["basic", "bearer"])
        )
    });
    &DOCUMENT
}

pub(super) fn routes() -> Vec<Route> {
    let route = Route::new(Method::GET, "/v1/openapi.json", document, "openApi", "Get this OpenAPI document");
    vec![route.json::<Map<String, Value>>(200, "The OpenAPI document.")]
}

async fn document() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], DOCUMENT.as_str()).into_response()
}

/// `schemes` are HTTP authentication schemes. A caller can also be anonymous or have a client certificate.
fn build_document(routes: &[Route], description: &str, schemes: &[&str]) -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into())
        .with_transform(normalize);
    let mut requests = settings.clone().for_deserialize().into_generator();
    let mut responses = settings.for_serialize().into_generator();
    let mut paths = json!({});
    for route in routes {
        let (path, method) = (route.path.replace("{*", "{"), route.method.as_str().to_lowercase());
        paths[path][method] = build_operation(route, &mut requests, &mut responses);
    }
    // A type that occurs in both directions keeps its request schema, in which fields with defaults are optional.
    let mut schemas = responses.take_definitions(true);
    schemas.extend(requests.take_definitions(true));
    let security: Vec<_> = schemes.iter().map(|name| json!({*name: []})).chain([json!({})]).collect();
    let schemes: Map<_, _> =
        schemes.iter().map(|name| ((*name).to_owned(), json!({"type": "http", "scheme": name}))).collect();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Tidemill broker",
            "version": "1",
            "description": description,
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "paths": paths,
        "security": security,
        "components": {"schemas": schemas, "securitySchemes": schemes},
    })
}

fn build_operation(route: &Route, requests: &mut SchemaGenerator, responses: &mut SchemaGenerator) -> Value {
    let mut operation = json!({"operationId": route.operation_id, "summary": route.summary});
    let mut parameters: Vec<_> =
        route.parameters.iter().map(|parameter| build_parameter(parameter, requests)).collect();
    if let Some(query) = route.query {
        parameters.extend(build_query_parameters(&build_schema(query, requests)));
    }
    if !parameters.is_empty() {
        operation["parameters"] = Value::Array(parameters);
    }
    if let Some(RequestBody { schema, example }) = &route.body {
        let content = json!({"schema": build_schema(*schema, requests), "example": example});
        operation["requestBody"] = json!({"required": true, "content": {"application/json": content}});
    }
    if route.has_file_body {
        operation["requestBody"] = json!({"required": true, "content": {"application/octet-stream": {}}});
    }
    for ResponseSpec { status, description, content } in &route.responses {
        let mut response = json!({"description": description});
        if let Some(Content { media_type, schema }) = content {
            response["content"][*media_type]["schema"] = build_schema(*schema, responses);
        }
        operation["responses"][status] = response;
    }
    operation
}

fn build_parameter(parameter: &Parameter, generator: &mut SchemaGenerator) -> Value {
    json!({
        "name": parameter.name,
        "in": parameter.location,
        "required": parameter.is_required,
        "description": parameter.description,
        "schema": build_schema(parameter.schema, generator),
    })
}

/// Turns each property of the schema of a query struct into a parameter.
fn build_query_parameters(query: &Value) -> Vec<Value> {
    let mut parameters = Vec::new();
    for (name, schema) in query["properties"].as_object().into_iter().flatten() {
        let is_required = query["required"].as_array().is_some_and(|names| names.contains(&json!(name)));
        let mut parameter = json!({"name": name, "in": "query", "required": is_required, "schema": schema});
        if let Some(description) =
            parameter["schema"].as_object_mut().and_then(|schema| schema.remove("description"))
        {
            parameter["description"] = description;
        }
        parameters.push(parameter);
    }
    parameters
}

fn build_schema(generate: SchemaFn, generator: &mut SchemaGenerator) -> Value {
    let mut schema = generate(generator);
    normalize(&mut schema);
    schema.to_value()
}
