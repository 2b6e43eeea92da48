//! Expands `${env:NAME}` in the values of a config file. A variable cannot change the structure of the file.

use parking_lot::Mutex;
use serde_json::Value;
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};
use std::collections::BTreeMap;
use std::env::VarError;

pub(super) const START: &str = "${env:";
/// The limit for all expanded values together.
const BYTES_MAX: usize = 16 << 20;

/// The variables that were expanded, by name. Like the environment, this belongs to the process.
static EXPANDED: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// Rewrites each YAML scalar that contains a reference. Line numbers do not change.
pub(super) fn expand(text: &str) -> Result<String, String> {
    let (mut output, mut copied, mut budget) = (String::new(), 0, BYTES_MAX);
    // For each open map, whether its current node is a key. `None` stands for a list.
    let mut parents: Vec<Option<bool>> = Vec::new();
    // The config parser reports syntax errors.
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        let opens = matches!(event, Event::MappingStart(..) | Event::SequenceStart(..));
        if (opens || matches!(event, Event::Scalar(..) | Event::Alias(..)))
            && let Some(Some(is_key)) = parents.last_mut()
        {
            *is_key = !*is_key;
        }
        if opens {
            parents.push(matches!(event, Event::MappingStart(..)).then_some(false));
        } else if matches!(event, Event::MappingEnd | Event::SequenceEnd) {
            parents.pop();
        }
        let Event::Scalar(scalar, style, ..) = event else { continue };
        let at_line = |reason: String| format!("{reason}, line {}", span.start.line());
        let value = substitute(&scalar, &mut budget).map_err(at_line)?;
        if value == scalar {
            continue;
        }
        let is_allowed = parents.last() != Some(&Some(true))
            && !matches!(style, ScalarStyle::Literal | ScalarStyle::Folded);
        let range = span.byte_range().filter(|_| is_allowed).ok_or_else(|| {
            at_line(
                "${env:NAME} is not allowed in a key or a block scalar; use a plain or quoted value"
                    .to_owned(),
            )
        })?;
        let is_typed = value.parse::<bool>().is_ok()
            || value.parse::<i64>().is_ok_and(|number| number.to_string() == value);
        output += &text[copied..range.start];
        output += &if is_typed && style == ScalarStyle::Plain { value } else { quote(&value) };
        copied = range.end;
        output.extend(text[range].matches('\n'));
    }
    Ok(output + &text[copied..])
}

fn substitute(scalar: &str, budget: &mut usize) -> Result<String, String> {
    let (mut output, mut rest) = (String::new(), scalar);
    while let Some((before, after)) = rest.split_once(START) {
        output += before;
        // In a bridge template, `$$` is a literal dollar sign.
        if (before.len() - before.trim_end_matches('$').len()) % 2 == 1 {
            output += START;
            rest = after;
            continue;
        }
        let (reference, after) = after.split_once('}').unwrap_or_default();
        let value = resolve(reference)?;
        *budget =
            budget.checked_sub(value.len()).ok_or("the expanded variables exceed the limit of 16 MiB")?;
        output += &value;
        rest = after;
    }
    Ok(output + rest)
}

fn resolve(reference: &str) -> Result<String, String> {
    let (name, default) =
        reference.split_once(":-").map_or((reference, None), |(name, default)| (name, Some(default)));
    if name.is_empty()
        || reference.contains("${")
        || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    {
        return Err(
            "expected ${env:NAME} or ${env:NAME:-DEFAULT}, with letters, digits and _ in NAME".to_owned()
        );
    }
    let Some(value) = variable(name)? else {
        return default.map(str::to_owned).ok_or_else(|| {
            format!(
                "environment variable {name} is unset or empty; set it, or write ${{env:{name}:-DEFAULT}}"
            )
        });
    };
    if value.contains("${") {
        return Err(format!(
            "environment variable {name} contains ${{, which starts a placeholder; write placeholders in the file"
        ));
    }
    EXPANDED.lock().insert(name.to_owned(), value.clone());
    Ok(value)
}

/// An empty variable counts as unset.
pub(super) fn variable(name: &str) -> Result<Option<String>, String> {
    match std::env::var(name) {
        Err(VarError::NotUnicode(_)) => Err(format!("environment variable {name} is not valid UTF-8")),
        value => Ok(value.ok().filter(|value| !value.is_empty())),
    }
}

fn quote(value: &str) -> String {
    let escaped: String = value.chars().map(|letter| format!("\\U{:08X}", u32::from(letter))).collect();
    format!("\"{escaped}\"")
}

/// Replaces the values of expanded variables with their references.
pub(super) fn hide(text: &str) -> String {
    /// A shorter value is replaced only if it is the whole text or in quotes, because it can be part of unrelated text.
    const DISTINCT_BYTES: usize = 6;
    let expanded = EXPANDED.lock();
    let mut forms = Vec::new();
    for (name, value) in expanded.iter() {
        let debug = format!("{value:?}");
        forms.extend(
            [value, value.trim(), &value.replace('`', ""), &debug[1..debug.len() - 1]]
                .map(|form| (form.to_owned(), name)),
        );
    }
    forms.retain(|(form, _)| !form.is_empty());
    let (mut output, mut rest) = (String::new(), text);
    while let Some(letter) = rest.chars().next() {
        let is_whole = |after: &str| {
            output.is_empty() && after.is_empty()
                || output.ends_with(['"', '\'']) && after.starts_with(['"', '\''])
        };
        let matches = forms.iter().filter(|(form, _)| {
            rest.strip_prefix(form).is_some_and(|after| form.len() >= DISTINCT_BYTES || is_whole(after))
        });
        if let Some((form, name)) = matches.max_by_key(|(form, _)| form.len()) {
            output += &format!("{START}{name}}}");
            rest = &rest[form.len()..];
        } else {
            output.push(letter);
            rest = &rest[letter.len_utf8()..];
        }
    }
    output
}

/// Replaces the values of expanded variables in all strings of a document.
pub(crate) fn hide_variables(document: &mut Value) {
    match document {
        Value::String(text) => *text = hide(text),
        Value::Array(items) => items.iter_mut().for_each(hide_variables),
        Value::Object(fields) => fields.values_mut().for_each(hide_variables),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
