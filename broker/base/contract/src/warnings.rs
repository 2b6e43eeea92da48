//! Finds config values that are valid but probably mistyped.

use serde::Serialize;
use serde_json::Value;

const WARNINGS_MAX: usize = 20;

/// Describes the mistake if `text` has the quotes of a word processor, which YAML treats as ordinary characters.
#[must_use]
pub fn typographic_quotes(text: &str) -> Option<&'static str> {
    text.contains(|one| matches!(one, '\u{2018}'..='\u{201f}' | '«' | '»' | '‹' | '›' | '＂' | '＇'))
        .then_some("contains typographic quotes, which are part of the value; remove them")
}

/// The warnings for a config, or for its part at `path`. They contain no values, because a value can be a secret.
#[must_use]
pub fn of_config(path: &str, config: &impl Serialize) -> Vec<String> {
    let mut warnings = Vec::new();
    collect(path, &serde_json::to_value(config).unwrap_or_default(), &mut warnings);
    warnings
}

fn collect(path: &str, value: &Value, warnings: &mut Vec<String>) {
    match value {
        Value::String(text) if warnings.len() < WARNINGS_MAX => {
            let is_glob = path.contains(".filters[") && (text.contains(['*', '?']) || text.ends_with('>'));
            let glob =
                is_glob.then_some("looks like a glob but is compared literally; the wildcards are + and #");
            warnings.extend(typographic_quotes(text).or(glob).map(|mistake| format!("{path} {mistake}")));
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                collect(&format!("{path}[{index}]"), item, warnings);
            }
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                collect(format!("{path}.{key}").trim_start_matches('.'), field, warnings);
            }
        }
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
