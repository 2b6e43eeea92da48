//! Converts the schemas of the OpenAPI document to the TypeScript types of the console.

use super::{alternatives, elements, members};
use serde_json::Value;
use std::collections::BTreeMap;

/// One exported type for each schema, sorted by name.
pub(super) fn declarations(document: &Value) -> String {
    let schemas: BTreeMap<_, _> = members(&document["components"]["schemas"]).collect();
    schemas.iter().map(|(name, schema)| format!("\nexport type {name} = {}\n", type_of(schema))).collect()
}

fn type_of(schema: &Value) -> String {
    union_members(schema).join(" | ")
}

fn union_members(schema: &Value) -> Vec<String> {
    let types = |form: &Value| match form["enum"].as_array() {
        Some(values) => values.iter().map(Value::to_string).collect(),
        None => vec![single_type(form)],
    };
    alternatives(schema).iter().flat_map(types).collect()
}

fn single_type(schema: &Value) -> String {
    if let Some(reference) = schema["$ref"].as_str() {
        return reference.trim_start_matches("#/components/schemas/").to_owned();
    }
    if let Some(constant) = schema.get("const") {
        return constant.to_string();
    }
    match schema["type"].as_str() {
        Some(name @ ("string" | "number" | "boolean" | "null")) => name.to_owned(),
        Some("integer") => "number".to_owned(),
        Some("array") => match union_members(&schema["items"]).as_slice() {
            [item] => format!("{item}[]"),
            items => format!("({})[]", items.join(" | ")),
        },
        Some("object") if schema["additionalProperties"].is_object() => {
            format!("Record<string, {}>", type_of(&schema["additionalProperties"]))
        }
        Some("object") => object_type(schema),
        _ => panic!("no TypeScript type is defined for the schema {schema}"),
    }
}

fn object_type(schema: &Value) -> String {
    let properties: BTreeMap<_, _> = members(&schema["properties"]).collect();
    let lines = properties.into_iter().map(|(name, property)| {
        let is_required = elements(&schema["required"]).iter().any(|required| required == name);
        let mark = if is_required { "" } else { "?" };
        format!("  {name}{mark}: {}\n", type_of(property).replace('\n', "\n  "))
    });
    format!("{{\n{}}}", lines.collect::<String>())
}
