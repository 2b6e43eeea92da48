//! Rewrites the output of schemars into the forms that OpenAPI client generators support.

use schemars::Schema;
use schemars::transform::transform_subschemas;
use serde_json::{Map, Value, json};

type Keywords = Map<String, Value>;

/// Rewrites a schema and its subschemas.
pub(super) fn normalize(schema: &mut Schema) {
    if let Some(keywords) = schema.as_object_mut() {
        remove_null_from_optional_properties(keywords);
        merge_string_constants(keywords);
        replace_unsigned_format(keywords);
    }
    transform_subschemas(&mut normalize, schema);
}

/// schemars allows null for every `Option`. The API omits an optional property instead.
fn remove_null_from_optional_properties(schema: &mut Keywords) {
    let required = schema.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
    let Some(Value::Object(properties)) = schema.get_mut("properties") else { return };
    for (name, property) in properties {
        if !required.contains(&json!(name))
            && let Value::Object(property) = property
        {
            remove_null(property);
        }
    }
}

/// schemars writes `type: [T, "null"]` for a simple type, and `anyOf: [T, {type: "null"}]` for a `$ref` or `oneOf`.
fn remove_null(schema: &mut Keywords) {
    if let Some(Value::Array(types)) = schema.get("type")
        && let [kind, last] = types.as_slice()
        && *last == "null"
    {
        let kind = kind.clone();
        schema.insert("type".to_owned(), kind);
    }
    if let Some(Value::Array(forms)) = schema.get("anyOf")
        && let [Value::Object(inner), last] = forms.as_slice()
        && last["type"] == "null"
    {
        let mut merged = inner.clone();
        schema.remove("anyOf");
        merged.append(schema);
        *schema = merged;
    }
}

/// schemars writes a `oneOf` of constants for an enum with documented variants. This replaces it with `enum`, and
/// moves the descriptions of the variants into a list.
fn merge_string_constants(schema: &mut Keywords) {
    let Some(Value::Array(forms)) = schema.get("oneOf") else { return };
    let description = schema.get("description").and_then(Value::as_str).unwrap_or_default();
    let mut lines = vec![format!("{description}\n")];
    let mut values = Vec::new();
    for form in forms {
        let Some(value) = form["const"].as_str() else { return };
        lines.push(format!("- `{value}`: {}", form["description"].as_str().unwrap_or_default()));
        values.push(json!(value));
    }
    schema.remove("oneOf");
    schema.insert("type".to_owned(), json!("string"));
    schema.insert("enum".to_owned(), Value::Array(values));
    schema.insert("description".to_owned(), json!(lines.join("\n")));
}

/// OpenAPI defines only the integer formats `int32` and `int64`.
fn replace_unsigned_format(schema: &mut Keywords) {
    match schema.get("format").and_then(Value::as_str) {
        Some("uint32" | "uint64") => {
            schema.insert("format".to_owned(), json!("int64"));
        }
        // A `usize` is a small count, such as the size of a page.
        Some("uint8" | "uint16" | "uint") => {
            schema.remove("format");
        }
        Some(_) | None => {}
    }
}
