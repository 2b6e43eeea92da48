//! Compares the generated document with that of the newest release. Additions and changed descriptions are allowed.

use super::{alternatives, elements, members, operations, parameters, resolve};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const RELEASED: &str = include_str!("../../data/released/cacbbd75.openapi.json");

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    /// A new required field breaks existing clients.
    Request,
    Response,
}

struct Comparison<'a> {
    released: &'a Value,
    generated: &'a Value,
    differences: BTreeSet<String>,
}

#[tokio::test]
async fn the_generated_document_keeps_everything_that_the_released_one_declared() {
    let generated = super::served_document().await;

    let differences = list_differences(&serde_json::from_str(RELEASED).unwrap(), &generated);

    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn the_comparison_reports_each_incompatible_change() {
    let released: Value = serde_json::from_str(RELEASED).unwrap();
    assert_eq!(list_differences(&released, &released), Vec::<String>::new());

    for (pointer, value) in [
        ("/paths/~1v1~1status", Value::Null),
        ("/paths/~1v1~1status/get/operationId", json!("getStatus")),
        ("/paths/~1v1~1groups/get/responses/503", Value::Null),
        ("/paths/~1v1~1groups/get/parameters/0/name", json!("start")),
        ("/paths/~1v1~1groups/get/parameters/1/schema/maximum", json!(10)),
        ("/components/schemas/Session/required", json!(["clientId"])),
        ("/components/schemas/Session/properties/lag/$ref", json!("#/components/schemas/GroupMember")),
        ("/components/schemas/MemberStatus/properties/state/enum", json!(["Serving"])),
        ("/components/schemas/Deliveries/oneOf/0/minimum", json!(2)),
        ("/components/schemas/StreamSend/required", json!(["topic", "payload"])),
    ] {
        let mut changed = released.clone();
        *changed.pointer_mut(pointer).unwrap() = value;
        assert!(!list_differences(&released, &changed).is_empty(), "{pointer}");
    }
}

#[test]
fn the_comparison_reports_a_change_of_a_body_without_a_schema() {
    let released: Value = serde_json::from_str(RELEASED).unwrap();
    assert_eq!(list_differences(&released, &released), Vec::<String>::new());

    for content in [json!({}), json!({"application/octet-stream": {"schema": {"maxLength": 1}}})] {
        let mut changed = released.clone();
        changed["paths"]["/v1/import/mosquitto"]["post"]["requestBody"]["content"] = content;
        assert_eq!(list_differences(&released, &changed).len(), 1);
    }
}

fn list_differences(released: &Value, generated: &Value) -> Vec<String> {
    let mut comparison = Comparison { released, generated, differences: BTreeSet::new() };
    for pointer in [
        "/openapi",
        "/info/title",
        "/info/version",
        "/info/license",
        "/security",
        "/components/securitySchemes",
    ] {
        if let Some(old) = released.pointer(pointer) {
            comparison.compare_values(pointer, old, generated.pointer(pointer).unwrap_or(&Value::Null));
        }
    }
    for (name, _) in members(&released["components"]["schemas"]) {
        comparison.exists(&format!("schema {name}"), &generated["components"]["schemas"][name]);
    }
    for (path, old_item) in members(&released["paths"]) {
        let new_item = &generated["paths"][path];
        for (method, old) in operations(old_item) {
            let (at, new) = (format!("{method} {path}"), &new_item[method]);
            if comparison.exists(&at, new) {
                comparison.compare_parameters(&at, &parameters(old_item, old), &parameters(new_item, new));
                comparison.compare_operations(&at, old, new);
            }
        }
    }
    comparison.differences.into_iter().collect()
}

impl Comparison<'_> {
    fn compare_parameters(&mut self, at: &str, old: &[&Value], new: &[&Value]) {
        let is_same = |one: &Value, other: &Value| one["name"] == other["name"] && one["in"] == other["in"];
        for released in old {
            let at = format!("{at} parameter {}", released["name"]);
            let generated = new.iter().copied().find(|other| is_same(released, other));
            let schema = generated.map_or(&Value::Null, |generated| &generated["schema"]);
            self.compare_schemas(&at, &released["schema"], schema, Direction::Request);
        }
        let required = |parameters: &[&Value]| -> BTreeSet<String> {
            let required =
                parameters.iter().filter(|parameter| parameter["required"].as_bool() == Some(true));
            required.filter_map(|parameter| parameter["name"].as_str()).map(str::to_owned).collect()
        };
        self.compare_values(
            &format!("{at} required parameters"),
            &json!(required(old)),
            &json!(required(new)),
        );
    }

    fn compare_operations(&mut self, at: &str, old: &Value, new: &Value) {
        for field in ["operationId", "security"] {
            self.compare_values(&format!("{at} {field}"), &old[field], &new[field]);
        }
        let (old_body, new_body) = (&old["requestBody"], &new["requestBody"]);
        self.compare_values(&format!("{at} request required"), &old_body["required"], &new_body["required"]);
        self.compare_content(&format!("{at} request"), old_body, new_body, Direction::Request);
        for (status, response) in members(&old["responses"]) {
            let (at, generated) = (format!("{at} response {status}"), &new["responses"][status]);
            if self.exists(&at, generated) {
                self.compare_content(&at, response, generated, Direction::Response);
            }
        }
    }

    fn compare_content(&mut self, at: &str, old: &Value, new: &Value, direction: Direction) {
        for (media_type, content) in members(&old["content"]) {
            let (at, generated) = (format!("{at} {media_type}"), &new["content"][media_type]);
            match content.get("schema") {
                Some(schema) => self.compare_schemas(&at, schema, &generated["schema"], direction),
                None => self.compare_values(&at, content, generated),
            }
        }
    }

    fn compare_schemas(&mut self, at: &str, old: &Value, new: &Value, direction: Direction) {
        if !self.exists(at, new) {
            return;
        }
        if let Some(reference) = old.get("$ref") {
            self.compare_values(&format!("{at} $ref"), reference, &new["$ref"]);
        }
        // A difference in a named schema is reported under that name, so it appears only once.
        let at = old["$ref"].as_str().unwrap_or(at);
        let (old, new) = (resolve(self.released, old), resolve(self.generated, new));
        for (keyword, expected) in members(old) {
            let inner = format!("{at} {keyword}");
            match keyword.as_str() {
                "description" => {}
                "properties" => {
                    for (name, property) in members(expected) {
                        self.compare_schemas(
                            &format!("{at}.{name}"),
                            property,
                            &new[keyword][name],
                            direction,
                        );
                    }
                }
                "items" | "additionalProperties" => {
                    self.compare_schemas(&inner, expected, &new[keyword], direction)
                }
                "oneOf" => {
                    let forms = alternatives(new);
                    for (index, form) in elements(expected).iter().enumerate() {
                        let generated = forms.get(index).unwrap_or(&Value::Null);
                        self.compare_schemas(&format!("{inner}[{index}]"), form, generated, direction);
                    }
                }
                "required" | "enum" => self.check_subset(&format!("{inner} lacks"), expected, &new[keyword]),
                _ => self.compare_values(&inner, expected, &new[keyword]),
            }
        }
        if direction == Direction::Request && old["properties"].is_object() {
            self.check_subset(&format!("{at} also requires"), &new["required"], &old["required"]);
        }
    }

    fn check_subset(&mut self, message: &str, subset: &Value, set: &Value) {
        let others = elements(subset).iter().filter(|element| !elements(set).contains(element));
        self.differences.extend(others.map(|element| format!("{message} {element}")));
    }

    fn compare_values(&mut self, at: &str, old: &Value, new: &Value) {
        if old != new {
            self.differences.insert(format!("{at}: released {old}, generated {new}"));
        }
    }

    /// Reports a part that the generated document lacks.
    fn exists(&mut self, at: &str, new: &Value) -> bool {
        if new.is_null() {
            self.differences.insert(format!("{at}: missing"));
        }
        !new.is_null()
    }
}
