//! The steps that select and convert the payloads of a route.

use super::check::require;
use super::{Bridge, InRoute, OutRoute};
use crate::config::ConfigError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A schema in the registry, or an inline schema for payloads without Confluent's framing.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct PayloadSchema {
    /// The subject in the registry.
    #[schemars(length(min = 1, max = 512))]
    pub subject: Option<String>,
    /// The version of the subject. The default is the latest.
    #[schemars(range(min = 1, max = 2_147_483_647))]
    pub version: Option<u32>,
    /// The format of `schema`.
    pub format: Option<SchemaFormat>,
    /// The text of an inline schema.
    #[schemars(length(min = 1, max = 65_536))]
    pub schema: Option<String>,
    /// The text of each file that `schema` imports, by its path.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(transform = bound_imports)]
    pub imports: BTreeMap<String, String>,
    /// The Protobuf message. The default is the first.
    #[schemars(length(min = 1, max = 512))]
    pub message: Option<String>,
}

/// An inline schema. Without one, the payload has Confluent's framing with a schema ID.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct Decoding {
    /// The format of `schema`.
    pub format: Option<SchemaFormat>,
    /// The text of an inline schema.
    #[schemars(length(min = 1, max = 65_536))]
    pub schema: Option<String>,
    /// The text of each file that `schema` imports, by its path.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(transform = bound_imports)]
    pub imports: BTreeMap<String, String>,
    /// The Protobuf message. The default is the first.
    #[schemars(length(min = 1, max = 512))]
    pub message: Option<String>,
}

fn bound_imports(schema: &mut schemars::Schema) {
    let text = serde_json::json!({"type": "string", "minLength": 1, "maxLength": 65_536});
    schema.insert("additionalProperties".to_owned(), text);
    schema.insert("maxProperties".to_owned(), 64.into());
}

/// The format of a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum SchemaFormat {
    /// Avro.
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    JsonSchema,
}

/// The steps of a route in either direction, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RouteSteps<'a> {
    /// See [`OutRoute::decode`].
    pub decode: Option<&'a Decoding>,
    /// `when`, `each` and `value`.
    pub expressions: [Option<&'a str>; 3],
    /// See [`OutRoute::encode`].
    pub encode: Option<&'a PayloadSchema>,
}

impl<'a> From<&'a OutRoute> for RouteSteps<'a> {
    fn from(OutRoute { decode, when, each, value, encode, .. }: &'a OutRoute) -> Self {
        Self {
            decode: decode.as_ref(),
            expressions: [when, each, value].map(Option::as_deref),
            encode: encode.as_ref(),
        }
    }
}

impl<'a> From<&'a InRoute> for RouteSteps<'a> {
    fn from(InRoute { decode, when, each, value, encode, .. }: &'a InRoute) -> Self {
        Self {
            decode: decode.as_ref(),
            expressions: [when, each, value].map(Option::as_deref),
            encode: encode.as_ref(),
        }
    }
}

impl From<&Decoding> for PayloadSchema {
    fn from(step: &Decoding) -> Self {
        let Decoding { format, schema, imports, message } = step.clone();
        Self { format, schema, imports, message, ..Self::default() }
    }
}

impl RouteSteps<'_> {
    /// Whether the route has no step.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    pub(super) fn uses_registry(self) -> bool {
        self.decode.is_some_and(|step| step.schema.is_none())
            || self.encode.is_some_and(|step| step.schema.is_none())
    }

    pub(super) fn check(self, bridge: &Bridge) -> Result<(), ConfigError> {
        for (key, step) in
            [("decode", self.decode.map(PayloadSchema::from).as_ref()), ("encode", self.encode)]
        {
            let Some(PayloadSchema { subject, version, format, schema, imports, message }) = step else {
                continue;
            };
            require(key, format.is_some() == schema.is_some(), "format and schema must be set together")?;
            require(key, imports.is_empty() || schema.is_some(), "imports requires schema")?;
            require(
                key,
                version.is_none_or(|it| it > 0 && subject.is_some()),
                "version requires subject, and starts at 1",
            )?;
            if key == "decode" {
                let is_valid = schema.is_some() || message.is_none();
                require(key, is_valid, "the payload names its schema in the registry; write decode: {}")?;
            } else {
                require(key, subject.is_some() != schema.is_some(), "set exactly one of subject and schema")?;
                require(key, !matches!(subject.as_deref(), Some("" | "." | "..")), "the subject is invalid")?;
                require(
                    key,
                    subject.as_ref().is_none_or(|name| !name.contains("${")),
                    "subject cannot have placeholders",
                )?;
            }
            require(
                key,
                schema.is_some() || bridge.schema_registry.is_some(),
                "requires schemaRegistry or an inline schema",
            )?;
        }
        Ok(())
    }
}

impl Bridge {
    /// Whether a route has an expression or a schema.
    #[must_use]
    pub fn has_steps(&self) -> bool {
        !self
            .out
            .iter()
            .map(RouteSteps::from)
            .chain(self.inbound.iter().map(Into::into))
            .all(RouteSteps::is_empty)
    }
}
