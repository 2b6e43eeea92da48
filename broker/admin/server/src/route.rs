//! The declaration of a route below `/v1`. The axum router and the OpenAPI document are both built from it.

use super::AdminState;
use super::audit::{Operation, authorize};
use axum::handler::Handler;
use axum::http::Method;
use axum::middleware::from_fn_with_state;
use axum::routing::{MethodFilter, MethodRouter, on};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::Value;
use std::sync::Arc;
use tidemill_metrics::Metrics;
use tidemill_streams::http::Failure;

/// Generates the schema of one type. It is called only when the document is built.
pub(super) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// One method on one path, with its handler and its description.
pub(super) struct Route {
    pub(super) method: Method,
    /// In the syntax of axum. `{*name}` matches the rest of the path.
    pub(super) path: &'static str,
    handler: MethodRouter<Arc<AdminState>>,
    effect: Effect,
    pub(super) operation_id: &'static str,
    pub(super) summary: &'static str,
    pub(super) parameters: Vec<Parameter>,
    /// The struct whose fields are the query parameters.
    pub(super) query: Option<SchemaFn>,
    pub(super) body: Option<RequestBody>,
    pub(super) has_file_body: bool,
    pub(super) responses: Vec<ResponseSpec>,
}

/// Determines the role that an operation requires, and whether it is logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// Allowed for the read-only role. The default for GET.
    Read,
    /// The default for all other methods.
    Change,
    /// A change that applications make at a high rate. Its log lines have a rate limit.
    StreamData,
}

/// A path parameter or a request header.
pub(super) struct Parameter {
    pub(super) name: &'static str,
    pub(super) location: &'static str,
    pub(super) is_required: bool,
    pub(super) description: &'static str,
    pub(super) schema: SchemaFn,
}

pub(super) struct RequestBody {
    pub(super) schema: SchemaFn,
    pub(super) example: Value,
}

pub(super) struct ResponseSpec {
    /// A status code, or `default` for all other codes.
    pub(super) status: String,
    pub(super) description: &'static str,
    pub(super) content: Option<Content>,
}

pub(super) struct Content {
    pub(super) media_type: &'static str,
    pub(super) schema: SchemaFn,
}

const PROBLEM: Content =
    Content { media_type: "application/problem+json", schema: SchemaGenerator::subschema_for::<Failure> };

pub(super) fn build_router(routes: Vec<Route>, metrics: &Metrics) -> axum::Router<Arc<AdminState>> {
    routes.into_iter().fold(axum::Router::new(), |router, route| {
        let operation = Operation { id: route.operation_id, effect: route.effect, metrics: metrics.clone() };
        router.route(route.path, route.handler.route_layer(from_fn_with_state(operation, authorize)))
    })
}

impl Route {
    pub(super) fn new<H: Handler<T, Arc<AdminState>>, T: 'static>(
        method: Method,
        path: &'static str,
        handler: H,
        operation_id: &'static str,
        summary: &'static str,
    ) -> Self {
        let filter = MethodFilter::try_from(method.clone()).expect("routes use standard HTTP methods");
        Self {
            effect: if method == Method::GET { Effect::Read } else { Effect::Change },
            method,
            path,
            handler: on(filter, handler),
            operation_id,
            summary,
            parameters: Vec::new(),
            query: None,
            body: None,
            has_file_body: false,
            responses: Vec::new(),
        }
    }

    pub(super) fn effect(self, effect: Effect) -> Self {
        Self { effect, ..self }
    }

    pub(super) fn parameter(mut self, parameter: Parameter) -> Self {
        self.parameters.push(parameter);
        self
    }

    /// Declares the fields of `T` as query parameters.
    pub(super) fn query<T: JsonSchema>(mut self) -> Self {
        self.query = Some(T::json_schema);
        self
    }

    /// Declares a JSON request body.
    pub(super) fn body<T: JsonSchema>(mut self, example: Value) -> Self {
        self.body = Some(RequestBody { schema: SchemaGenerator::subschema_for::<T>, example });
        self
    }

    /// Declares a binary request body.
    pub(super) fn file_body(self) -> Self {
        Self { has_file_body: true, ..self }
    }

    /// Declares a response with a JSON body.
    pub(super) fn json<T: JsonSchema>(self, status: u16, description: &'static str) -> Self {
        let content = Content { media_type: "application/json", schema: SchemaGenerator::subschema_for::<T> };
        self.response(status.to_string(), description, Some(content))
    }

    /// Declares a response with one `T` per line.
    pub(super) fn ndjson<T: JsonSchema>(self, status: u16, description: &'static str) -> Self {
        let schema: SchemaFn = SchemaGenerator::subschema_for::<T>;
        let content = Content { media_type: "application/x-ndjson", schema };
        self.response(status.to_string(), description, Some(content))
    }

    /// Declares a response without a body.
    pub(super) fn empty(self, status: u16, description: &'static str) -> Self {
        self.response(status.to_string(), description, None)
    }

    /// Declares a response with a problem document.
    pub(super) fn problem(self, status: u16, description: &'static str) -> Self {
        self.response(status.to_string(), description, Some(PROBLEM))
    }

    /// Declares a problem document for every status code that is not declared separately.
    pub(super) fn default_problem(self, description: &'static str) -> Self {
        self.response("default".to_owned(), description, Some(PROBLEM))
    }

    fn response(mut self, status: String, description: &'static str, content: Option<Content>) -> Self {
        self.responses.push(ResponseSpec { status, description, content });
        self
    }
}

impl Parameter {
    pub(super) const fn path<T: JsonSchema>(name: &'static str, description: &'static str) -> Self {
        Self {
            name,
            location: "path",
            is_required: true,
            description,
            schema: SchemaGenerator::subschema_for::<T>,
        }
    }

    /// An optional request header.
    pub(super) const fn header(name: &'static str, description: &'static str) -> Self {
        let schema: SchemaFn = SchemaGenerator::subschema_for::<String>;
        Self { name, location: "header", is_required: false, description, schema }
    }
}
