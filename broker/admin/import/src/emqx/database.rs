//! The rules of the built-in database, as the REST API of EMQX 5 accepts and returns them.

use super::acl;
use super::terms::Term;
use crate::input::{Malformed, parse_json};
use crate::translation::Translation;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

const RULE: &str = "expected a permission (allow or deny), an action (publish, subscribe or all), a topic, \
     and optionally qos (0, 1 or 2) and retain (true, false or all)";

/// An unknown field or a null name is an error, because an entry without a name applies to all clients.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with rules, and username or clientid")]
pub(super) struct Entry {
    #[serde(default, deserialize_with = "non_null")]
    pub(super) clientid: Option<String>,
    #[serde(default, deserialize_with = "non_null")]
    pub(super) username: Option<String>,
    pub(super) rules: Vec<Rule>,
}

#[derive(Deserialize)]
#[serde(expecting = "a rule with permission, action and topic")]
pub(super) struct Rule {
    pub(super) permission: String,
    pub(super) action: String,
    #[serde(alias = "topics")]
    pub(super) topic: Value,
    #[serde(flatten)]
    pub(super) conditions: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
struct Page {
    data: Vec<Entry>,
}

fn non_null<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    String::deserialize(input).map(Some)
}

/// An Erlang rule begins with an atom, and a JSON object begins with a string.
pub(super) fn is_json(text: &str) -> bool {
    text.trim_start_matches(|letter: char| letter.is_whitespace() || "[{".contains(letter))
        .starts_with(['"', ']'])
}

pub(super) fn translate(text: &str, into: &mut Translation) -> Result<(), Malformed> {
    let document: Value = parse_json(text)?;
    let entries = if document.is_array() {
        parse_json(text)?
    } else if document.get("data").is_some() {
        parse_json::<Page>(text)?.data
    } else {
        vec![parse_json(text)?]
    };
    let meta = &document["meta"];
    let [count, page, limit] = ["count", "page", "limit"].map(|key| meta[key].as_u64().unwrap_or(0));
    if meta["hasnext"].as_bool().unwrap_or(count > page.saturating_mul(limit)) {
        into.note("meta", "EMQX has more pages of rules; pass each page with --acl");
    }
    add_entries(entries, into)
}

/// EMQX evaluates the rules of the client ID first, then those of the username, then those of all clients.
pub(super) fn add_entries(mut entries: Vec<Entry>, into: &mut Translation) -> Result<(), Malformed> {
    entries.sort_by_key(|entry| (entry.clientid.is_none(), entry.username.is_none()));
    for entry in &entries {
        let names = [("clientid", &entry.clientid), ("username", &entry.username)];
        let names = names.into_iter().filter_map(|(kind, name)| Some((kind, name.as_ref()?)));
        let owner =
            names.clone().next().map_or("all clients".into(), |(kind, name)| format!("{kind} {name:?}"));
        for (rule, number) in entry.rules.iter().zip(1..) {
            let place = format!("{owner}, rule {number}");
            let who = names.clone().map(|(kind, name)| pair(kind, Term::Text(name.clone()))).collect();
            acl::add_rule(&place, &rule.to_term(who), into).map_err(|_| Malformed::at(&place, RULE))?;
        }
    }
    Ok(())
}

impl Rule {
    /// The equivalent rule of `acl.conf`.
    fn to_term(&self, mut who: Vec<Term>) -> Term {
        let mut options = Vec::new();
        for (key, value) in self.conditions.iter().filter(|(_, value)| !value.is_null()) {
            match key.as_str() {
                "qos" | "retain" => options.push(pair(key, term(value, Term::Word))),
                "username_re" | "clientid_re" => {
                    who.push(pair(key.trim_end_matches("_re"), pair("re", term(value, Term::Text))));
                }
                _ => who.push(pair(key, term(value, Term::Text))),
            }
        }
        let action = match self.action.as_str() {
            "pub" => "publish",
            "sub" => "subscribe",
            other => other,
        };
        Term::Tuple(vec![
            Term::Word(self.permission.clone()),
            pair("and", Term::List(who)),
            pair(action, Term::List(options)),
            term(&self.topic, Term::Text),
        ])
    }
}

fn pair(tag: &str, value: Term) -> Term {
    Term::Tuple(vec![Term::Word(tag.to_owned()), value])
}

fn term(value: &Value, of_string: fn(String) -> Term) -> Term {
    match value {
        Value::Array(values) => Term::List(values.iter().map(|value| term(value, of_string)).collect()),
        Value::String(text) => of_string(text.clone()),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => Term::Word(value.to_string()),
    }
}
