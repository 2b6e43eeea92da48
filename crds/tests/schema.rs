//! What an API server asks of a schema before it takes the definition, and what the types promise to their users.

use serde_json::{Value, json};

/// Calls `visit` with the path of every schema below `schema`, and the schema.
fn visit_schemas(path: &str, schema: &Value, visit: &mut impl FnMut(&str, &Value)) {
    visit(path, schema);
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        visit_schemas(&format!("{path}.{name}"), property, visit);
    }
    for (key, below) in [("items", "[]"), ("additionalProperties", ".*")] {
        if schema[key].is_object() {
            visit_schemas(&format!("{path}{below}"), &schema[key], visit);
        }
    }
}

fn schema() -> Value {
    tidemill_crds::mqtt_cluster_definition()["spec"]["versions"][0]["schema"]["openAPIV3Schema"].take()
}

#[test]
fn every_schema_is_structural() {
    visit_schemas("", &schema(), &mut |path, schema| {
        // Kubernetes allows a structural schema to omit the type with these two extensions.
        let needs_no_type = ["x-kubernetes-int-or-string", "x-kubernetes-preserve-unknown-fields"]
            .iter()
            .any(|key| schema[key] == json!(true));
        assert!(schema["type"].is_string() || needs_no_type, "{path} has no type");
        for key in ["$ref", "allOf", "anyOf", "oneOf", "not", "definitions", "$defs"] {
            assert!(schema.get(key).is_none(), "{path} has {key}");
        }
    });
}

#[test]
fn the_api_server_keeps_a_null_only_where_it_would_select_a_tenant() {
    let mut nullable = Vec::new();
    visit_schemas("", &schema(), &mut |path, schema| {
        nullable.extend(schema.get("nullable").map(|_| path.to_owned()))
    });

    nullable.sort();
    assert_eq!(nullable, [".spec.auth.jwt.tenantClaim", ".spec.bridges[].tenant", ".spec.streams[].tenant"]);
}

#[test]
fn every_number_text_and_list_of_the_spec_has_bounds() {
    // Also what rules cost at most is worked out from the bounds.
    visit_schemas("spec", &schema()["properties"]["spec"], &mut |path, schema| {
        let bounds: &[&str] = match schema["type"].as_str() {
            _ if path.starts_with("spec.resources") => &[],
            Some("integer") => &["minimum", "maximum"],
            Some("string") if schema.get("enum").is_none() => &["minLength", "maxLength"],
            Some("array") => &["maxItems"],
            _ => &[],
        };
        for bound in bounds {
            assert!(schema[*bound].is_u64(), "{path} has no {bound}");
        }
    });
}
