//! Hides the values in which a user may have placed a secret.

use serde_json::Value;
use std::cmp::Reverse;
use std::collections::BTreeSet;

const HIDDEN: &str = "(hidden)";
/// A shorter value, such as `true` or `info`, is hidden only in its own field.
const SEARCHED_BYTES_MIN: usize = 8;

pub(super) struct Redactor {
    /// Hidden values that a log line or an event may repeat. The longest is first, because it can contain another one.
    secrets: BTreeSet<(Reverse<usize>, String)>,
}

impl Redactor {
    pub(super) fn new(token: Option<&str>) -> Self {
        let mut redactor = Self { secrets: BTreeSet::new() };
        redactor.remember(token.unwrap_or_default());
        redactor
    }

    pub(super) fn document(&mut self, document: &mut Value) {
        self.hide_fields(document);
        for_each_scalar(document, &mut |value| {
            if let Value::String(text) = value {
                *text = self.text(text);
            }
        });
    }

    pub(super) fn text(&self, text: &str) -> String {
        self.secrets.iter().fold(hide_urls(text), |text, (_, secret)| text.replace(secret, HIDDEN))
    }

    fn remember(&mut self, value: &str) {
        // The last word covers `Bearer TOKEN`.
        for secret in [value, value.rsplit(' ').next().unwrap_or_default()] {
            if secret.len() >= SEARCHED_BYTES_MIN {
                self.secrets.insert((Reverse(secret.len()), secret.to_owned()));
            }
        }
    }

    fn hide_everywhere(&mut self, value: &mut Value) {
        for_each_scalar(value, &mut |value| self.remember(value.as_str().unwrap_or_default()));
        hide(value);
    }

    fn hide_fields(&mut self, value: &mut Value) {
        value.as_array_mut().into_iter().flatten().for_each(|item| self.hide_fields(item));
        let Some(fields) = value.as_object_mut() else { return };
        fields.remove("managedFields");
        for (key, value) in fields {
            match (key.as_str(), value) {
                ("headers" | "body" | "client" | "extensions", value @ Value::Object(_)) => {
                    self.hide_everywhere(value)
                }
                ("env" | "httpHeaders", Value::Array(pairs)) => {
                    pairs
                        .iter_mut()
                        .filter_map(|pair| pair.get_mut("value"))
                        .for_each(|value| self.hide_everywhere(value));
                }
                // `last-applied-configuration` repeats the whole resource.
                ("annotations" | "serviceAccountAnnotations", Value::Object(annotations)) => {
                    annotations
                        .iter_mut()
                        .filter(|(name, _)| !name.starts_with("tidemill.dev/"))
                        .for_each(|(_, value)| hide(value));
                }
                // The reason of a dead letter can quote a payload.
                ("args" | "command" | "options" | "volumeAttributes" | "deadLetters", value) => hide(value),
                (_, value) => self.hide_fields(value),
            }
        }
    }
}

fn hide(value: &mut Value) {
    for_each_scalar(value, &mut |value| *value = HIDDEN.into());
}

fn for_each_scalar(value: &mut Value, visit: &mut impl FnMut(&mut Value)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| for_each_scalar(item, visit)),
        Value::Object(fields) => fields.values_mut().for_each(|field| for_each_scalar(field, visit)),
        Value::String(_) | Value::Number(_) | Value::Bool(_) => visit(value),
        Value::Null => {}
    }
}

/// Keeps only the scheme, the host and the port of each URL.
fn hide_urls(mut text: &str) -> String {
    let mut result = String::with_capacity(text.len());
    while let Some((before, rest)) = text.split_once("://") {
        let url = rest
            .split(|one: char| one.is_whitespace() || matches!(one, '"' | '\\'))
            .next()
            .unwrap_or_default();
        let (authority, path) = url.split_at(url.find(['/', '?', '#']).unwrap_or(url.len()));
        // A password can contain an unescaped slash.
        let host = if path.contains('@') { HIDDEN } else { authority.rsplit('@').next().unwrap_or_default() };
        result.extend([before, "://", host, if path.len() > 1 { "/(hidden)" } else { path }]);
        text = &rest[url.len()..];
    }
    result + text
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn urls_keep_only_their_host() {
        for (given, expected) in [
            ("at postgres://u:pw@db:5432/x?password=pw failed", "at postgres://db:5432/(hidden) failed"),
            (
                r#"{"a":"https://h?key=pw","b":"mqtt://h:1"}"#,
                r#"{"a":"https://h/(hidden)","b":"mqtt://h:1"}"#,
            ),
            ("redis://:p/w@h", "redis://(hidden)/(hidden)"),
            ("://", "://"),
        ] {
            assert_eq!(hide_urls(given), expected);
        }
    }

    #[test]
    fn hidden_values_are_also_removed_from_other_text() {
        let mut redactor = Redactor::new(Some("admin-token"));
        let mut document =
            json!({"error": "header-token", "headers": {"a": "Bearer header-token"}, "body": {"pin": 12}});
        redactor.document(&mut document);
        assert_eq!(document, json!({"error": HIDDEN, "headers": {"a": HIDDEN}, "body": {"pin": HIDDEN}}));
        assert_eq!(redactor.text("admin-token, header-token, 12"), "(hidden), (hidden), 12");
    }
}
