//! Parses the YAML files that the broker reads. Errors name the key, as the manual does, and no Rust types.
//!
//! The public functions are not generic, so the deserializers are compiled once, in this crate. They are large, and the
//! profile `quick` does not optimize this crate.

mod blank;
mod scalars;

use crate::config::Config;
use crate::rules::RulesFile;
use crate::streams::Catalog;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_saphyr::Error;

/// Why a text is not valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// Names the key.
    pub message: String,
    /// Line and column, from 1; `None` if the message has them or they are unknown.
    pub place: Option<(u64, u64)>,
}

impl std::fmt::Display for Fault {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.message)?;
        self.place.map_or(Ok(()), |(line, column)| write!(formatter, ", line {line}, column {column}"))
    }
}

/// Parses a config file.
///
/// # Errors
///
/// [`Fault`] with the location and the cause.
pub fn parse_config(text: &str) -> Result<Config, Fault> {
    let mut config: Config = parse(text).map_err(|fault| {
        let renamed = OTHER_STORE_NAMES.iter().find_map(|(name, section)| {
            let unknown = format!("unknown field '{name}'");
            fault.message.starts_with(&unknown).then(|| format!("{unknown}; use the section {section}"))
        });
        Fault { message: renamed.unwrap_or(fault.message), place: fault.place }
    })?;
    blank::check("", text)?;
    config
        .auth
        .restore_spelling(text)
        .map_err(|error| Fault { message: error.without_snippet().to_string(), place: None })?;
    Ok(config)
}

const OTHER_STORE_NAMES: [(&str, &str); 2] =
    [("redis", "valkey, which also supports Redis"), ("postgresql", "postgres")];

/// Parses an ACL file.
///
/// # Errors
///
/// [`Fault`] with the location and the cause.
pub fn parse_rules(text: &str) -> Result<RulesFile, Fault> {
    if text.lines().all(|line| matches!(line.split('#').next().map(str::trim), Some("" | "---" | "..."))) {
        let message = "the file is empty or has only comments; for a file without rules, write `rules: []`";
        return Err(Fault { message: message.to_owned(), place: None });
    }
    parse(text)
}

/// Parses a document of any type, and rejects blank keys as in a config file.
///
/// # Errors
///
/// [`Fault`] with the location and the cause.
pub fn parse_document<T: DeserializeOwned>(text: &str) -> Result<T, Fault> {
    let document = parse(text)?;
    blank::check("", text).map(|()| document)
}

/// Parses a stream catalog.
///
/// # Errors
///
/// [`Fault`] with the location and the cause.
pub fn parse_catalog(text: &str) -> Result<Catalog, Fault> {
    parse_document(text)
}

/// Parses the value of one config key. A text that is not valid YAML is a string.
#[must_use]
pub fn parse_value(text: &str) -> Value {
    serde_saphyr::from_str(text).unwrap_or_else(|_| Value::String(text.to_owned()))
}

/// Checks the text of one config key, because [`parse_value`] returns null for a blank value.
///
/// # Errors
///
/// [`Fault`] if a key that restricts access is blank.
pub fn check_value(key: &str, text: &str) -> Result<(), Fault> {
    // Without the marker, an empty text has no document.
    blank::check(key, &format!("---\n{text}"))
}

/// JSON is valid YAML, so this also reads JSON.
fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Fault> {
    let mut path = String::new();
    // Rules for a fleet have more nodes than the parser takes by default; aliases cannot multiply them beyond this.
    let most = text.len().max(1_000_000);
    let budget = serde_saphyr::budget! {
        max_nodes: most,
        max_events: 2 * most,
        max_aliases: most,
        max_anchors: most,
        max_merge_keys: most,
        max_recorded_anchor_events: most,
        max_total_scalar_bytes: most.max(64 << 20),
        enforce_alias_anchor_ratio: false,
    };
    let aliases = serde_saphyr::alias_limits! { max_total_replayed_events: 2 * most };
    let options = serde_saphyr::options! { with_snippet: false, budget: budget, alias_limits: aliases };
    let parsed = serde_saphyr::with_deserializer_from_str_with_options(text, options, |deserializer| {
        serde_path_to_error::deserialize(deserializer).map_err(|error| {
            path = error.path().to_string();
            error.into_inner()
        })
    });
    parsed.map_err(|error| {
        let error = error.without_snippet();
        let place = error.location().map(|location| (location.line(), location.column()));
        let hint = place.and_then(|place| syntax_hint(text, place)).map(|hint| format!(" ({hint})"));
        let hint = hint.unwrap_or_default();
        // The path has a question mark for what it cannot name, such as a duplicate key.
        match explain(path.trim_end_matches('?').trim_matches('.'), error) {
            Some(message) => Fault { message: message + &hint, place },
            None => Fault { message: error.to_string() + &hint, place: None },
        }
    })
}

/// The remedy for a common syntax mistake at the location of an error.
fn syntax_hint(text: &str, (line, column): (u64, u64)) -> Option<String> {
    let mut lines = (1..).zip(text.lines()).skip_while(|(number, _)| *number < line).peekable();
    let from_previous = lines.peek()?.1.chars().skip(usize::try_from(column).ok()?.saturating_sub(2));
    if from_previous.take(2).eq("${".chars()) {
        return Some("put quotes around a value that contains ${...}".to_owned());
    }
    // The parser reports invalid indentation at the parent key, so the next line is also checked.
    let (number, _) = lines.take(2).find(|(_, line)| {
        let code = line.split('#').next().unwrap_or_default().trim_start_matches([' ', '-']);
        code.starts_with('\u{a0}') || code.contains(":\u{a0}") || code.contains("\u{a0}:")
    })?;
    Some(format!("replace the no-break space U+00A0 in line {number} with a normal space"))
}

/// `None` if the error is in the YAML itself and not in its content.
fn explain(path: &str, error: &Error) -> Option<String> {
    let subject = if path.is_empty() { "the config" } else { path };
    // Inside an alias, the parser reports the cause only as text.
    if error.to_string().contains("budget breached") && !error.to_string().contains("Depth") {
        return Some(format!(
            "{subject}: YAML aliases expand the file too much; use fewer aliases or split the file"
        ));
    }
    if let Error::InvalidScalar { ty, .. } = error {
        return Some(format!("{subject}: expected {}", expected_words(ty)));
    }
    if let Error::Unexpected { expected, .. } = error {
        return Some(format!("{subject}: expected {}", expected_words(expected)));
    }
    if let Error::SerdeInvalidType { unexpected, expected, .. }
    | Error::SerdeInvalidValue { unexpected, expected, .. } = error
    {
        return Some(format!(
            "{subject}: expected {}, found {}",
            expected_words(expected),
            found_words(unexpected)
        ));
    }
    if let Error::Message { msg, .. } = error
        && !path.is_empty()
    {
        return Some(format!("{path}: {msg}"));
    }
    if let Error::MultipleDocuments { .. } = error {
        return Some("expected one YAML document, found a second one".to_owned());
    }
    if let Error::NullIntoString { .. } = error {
        return Some(format!("{subject}: expected a string, found null"));
    }
    if let Error::SerdeUnknownVariant { variant, expected, .. } = error {
        return Some(format!(
            "{subject}: unknown value '{variant}'; expected one of {}",
            expected.join(", ")
        ));
    }
    if let Error::SerdeUnknownField { field, expected, .. } = error {
        return Some(format!(
            "unknown field '{}'; expected one of {}",
            join(path, field),
            expected.join(", ")
        ));
    }
    if let Error::SerdeMissingField { field, .. } = error {
        return Some(format!("{} is missing", join(path, field)));
    }
    if let Error::DuplicateMappingKey { key: Some(key), .. } = error {
        return Some(format!("duplicate field '{}'", join(path, key)));
    }
    None
}

/// `path` followed by `key`, unless it ends with that key already.
fn join(path: &str, key: &str) -> String {
    match path.strip_suffix(key) {
        Some(above) if above.is_empty() || above.ends_with('.') => path.to_owned(),
        Some(_) | None if path.is_empty() => key.to_owned(),
        Some(_) | None => format!("{path}.{key}"),
    }
}

fn expected_words(expected: &str) -> String {
    let words = match expected {
        "u8" => "an integer from 0 to 255",
        "u16" => "an integer from 0 to 65535",
        "u32" => "an integer from 0 to 4294967295",
        "u64" => "a non-negative integer",
        "i16" => "an integer from -32768 to 32767",
        "boolean" => "true or false",
        "sequence start" | "a sequence" => "a list",
        "mapping start" | "a map" => "a map",
        "a string" | "path string" | "string" => "a string",
        "scalar" | "string scalar" => "a single value (quote it if it contains brackets)",
        _ if expected.starts_with("struct ") => "a map",
        _ => expected,
    };
    words.to_owned()
}

fn found_words(found: &str) -> String {
    let words = match found {
        "sequence" => "a list",
        "map" => "a map",
        "unit value" | "null" => "null",
        _ => found,
    };
    words.replace("string ", "the string ").replace('`', "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_is_told_by_its_key_and_in_the_words_of_the_manual() {
        let cases = [
            ("limits: {connections: many}", "limits.connections: expected an integer from 0 to 4294967295"),
            (
                "kafka: {bootstrapServers: 'k:1', partitions: 70000}",
                "kafka.partitions: expected an integer from 0 to 65535",
            ),
            ("embedded: {partitions: -1}", "embedded.partitions: expected an integer from 0 to 65535"),
            ("threads: [1]", "threads: expected a single value"),
            ("sessions: 5", "sessions: expected a map"),
            ("sessions: [5]", "sessions: expected a map"),
            ("listeners: {name: a}", "listeners: expected a list"),
            ("listeners: [5]", "listeners[0]: expected a map"),
            ("member: {a: b}", "member: expected a single value"),
            ("cluster: [a]", "cluster: expected a single value"),
            (
                "auth: {anonymous: \"yes\"}",
                "auth.anonymous: expected true or false, without quotes, found the string \"yes\"",
            ),
            ("auth: {anonymous: maybe}", "auth.anonymous: expected true or false"),
            (
                "coordination: kubernets",
                "coordination: unknown value 'kubernets'; expected one of local, kubernetes",
            ),
            (
                "listeners: [{name: a, protocol: quic, address: b}]",
                "listeners[0].protocol: unknown value 'quic'; expected one of mqtt, mqtts, ws, wss",
            ),
            ("listeners: [{name: a, protocol: mqtt}]", "listeners[0].address is missing"),
            (
                "limits: {mailboxMesages: 5}",
                "unknown field 'limits.mailboxMesages'; expected one of maximumPacketBytes, ",
            ),
            ("limit: {}", "unknown field 'limit'; expected one of member, cluster, "),
            ("limits: {connections: 1, connections: 2}", "duplicate field 'limits.connections'"),
            ("member: a\nmember: b", "duplicate field 'member'"),
            ("member: a\n---\nmember: b", "expected one YAML document, found a second one"),
            ("- a", "the config: expected a map"),
            ("bridges:\n- exactlyOnce:\n  name: b", "bridges[0].exactlyOnce: the key has no value; write {}"),
            ("bridges: [{buffer: null}]", "bridges[0].buffer: the key has no value"),
            ("bridges: [{kafka: }]", "bridges[0].kafka: the key has no value"),
            ("bridges: [{kafka: {tls: }}]", "bridges[0].kafka.tls: the key has no value"),
            ("bridges: [{in: [{expiry: 3600}]}]", "bridges[0].in[0].expiry: expected a duration"),
            ("bridges: [{mqtt: {keepAlive: 60}}]", "bridges[0].mqtt.keepAlive: expected a duration"),
        ];

        for (text, told) in cases {
            let fault = parse_config(text).unwrap_err();
            assert!(fault.message.starts_with(told), "{text}: {}", fault.message);
            assert!(fault.place.is_some(), "{text}");
            assert!(!fault.message.contains("struct") && !fault.message.contains('`'), "{}", fault.message);
        }
    }

    #[test]
    fn a_common_syntax_mistake_is_reported_with_its_remedy() {
        for (text, remedy) in [
            ("member:\u{a0}a", "U+00A0 in line 1"),
            ("member\u{a0}: a", "U+00A0 in line 1"),
            ("cluster: c\nmember:\u{a0}a\nthreads: 1", "U+00A0 in line 2"),
            ("limits:\n\u{a0}connections: 1", "U+00A0 in line 2"),
            ("bridges: [{out: [{key: ${clientid}}]}]", "put quotes around"),
        ] {
            let fault = parse_config(text).unwrap_err();
            assert!(fault.message.contains(remedy), "{text}: {fault}");
        }
        assert!(!parse_config("threads: x # note:\u{a0}a").unwrap_err().message.contains("U+00A0"));
        parse_config("member: 'a:\u{a0}b'").unwrap();
    }

    #[test]
    fn the_place_is_the_line_and_column_and_yaml_that_is_none_is_told_with_it() {
        let fault = parse_config("member: a\nlimits:\n  connections: many\n").unwrap_err();
        assert_eq!(fault.place, Some((3, 16)));

        let fault = parse_config("member: a: b\n").unwrap_err();
        assert!(fault.message.contains("line 1, column 10"), "{}", fault.message);
    }
}
