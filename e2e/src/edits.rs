//! Wrong edits of a config or a spec.

use crate::environment::{is_soak, number};
use crate::random::Numbers;
use anyhow::Result;
use serde_json::Value;

/// Copies of `document` in which one entry below `sections` is removed, renamed, mistyped or duplicated. Each has a
/// description. `TIDEMILL_CRASH_SEED` selects `count` of them, and a soak test gets all.
///
/// # Errors
///
/// If the seed is not a number.
pub fn wrong_edits(document: &Value, sections: &[&str], count: usize) -> Result<Vec<(String, Value)>> {
    let mut edits = Vec::new();
    for section in sections {
        for (description, value) in variants(&document[section]) {
            let mut edited = document.clone();
            edited[section] = value;
            edits.push((format!("{section}{description}"), edited));
        }
    }
    let mut random = Numbers::new(number("TIDEMILL_CRASH_SEED", 1)?);
    let count = if is_soak() { edits.len() } else { count.min(edits.len()) };
    Ok((0..count).map(|_| edits.swap_remove(random.below(edits.len()))).collect())
}

fn variants(value: &Value) -> Vec<(String, Value)> {
    let mut all = Vec::new();
    match value {
        Value::String(text) => all.push((" mistyped".to_owned(), format!("x{text}").into())),
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                let with = |new: &[Value]| Value::from([&items[..index], new, &items[index + 1..]].concat());
                all.push((format!("[{index}] removed"), with(&[])));
                all.push((format!("[{index}] duplicated"), with(&[item.clone(), item.clone()])));
                all.extend(
                    variants(item).into_iter().map(|(text, new)| (format!("[{index}]{text}"), with(&[new]))),
                );
            }
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                let with = |new: Option<(String, Value)>| {
                    fields.clone().into_iter().filter(|(other, _)| other != key).chain(new).collect()
                };
                all.push((format!(".{key} removed"), with(None)));
                all.push((format!(".{key} renamed"), with(Some((format!("{key}x"), field.clone())))));
                all.extend(
                    variants(field)
                        .into_iter()
                        .map(|(text, new)| (format!(".{key}{text}"), with(Some((key.clone(), new))))),
                );
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    all
}
