//! Rights as tokens and answers for EMQX carry them: an object with lists of filters, outside of which nothing is allowed, or
//! a list of rules, behind which the broker's own follow.

use crate::rules::{Cases, Rule, RuleSet};
use serde_json::{Map, Value};
use tidemill_contract::config::Permission;
use tidemill_contract::network::Network;
use tidemill_contract::rules::{self, Action};
use tidemill_core::topic::SubscriptionTarget;

/// The rules under `key`, or those of a superuser. What is not understood is an error, because it may be meant to refuse.
pub(crate) fn rules_of(document: &Value, key: &str, source: &str) -> Result<Option<Box<RuleSet>>, String> {
    let mut set = Box::<RuleSet>::default();
    if flag(&document["is_superuser"]) == Some(true) {
        set.push(&[], Rule::general(format!("{source}, is_superuser"), Permission::Allow, Cases::ALL));
        return Ok(Some(set));
    }
    match value_at(document, key) {
        Value::Null => return Ok(None),
        Value::Object(lists) => {
            for (action, topics) in lists {
                let rule = rules::Rule {
                    allow: actions(action)?,
                    topics: filters(topics)?,
                    ..rules::Rule::default()
                };
                push(&mut set, &rule, format!("{source}, {key}.{action}"))?;
            }
            set.push(
                &[],
                Rule::general(format!("{source} (not listed in {key})"), Permission::Deny, Cases::ALL),
            );
        }
        Value::Array(entries) => {
            for (entry, number) in entries.iter().zip(1..) {
                for rule in listed(entry.as_object().ok_or("each rule must be an object")?)? {
                    push(&mut set, &rule, format!("{source}, rule {number}"))?;
                }
            }
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            return Err(format!("{key} must be an object or a list"));
        }
    }
    Ok(Some(set))
}

/// The value at a path such as `realm_access.roles`, or null. Names can contain dots, and the longest name has precedence.
pub(crate) fn value_at<'a>(document: &'a Value, path: &str) -> &'a Value {
    let mut nested = path
        .rmatch_indices('.')
        .filter_map(|(dot, _)| Some(value_at(document.get(&path[..dot])?, &path[dot + 1..])));
    document.get(path).or_else(|| nested.find(|value| !value.is_null())).unwrap_or(&Value::Null)
}

/// Seconds since the Unix epoch, as a number or as text, in milliseconds.
pub(crate) fn time_ms(document: &Value, key: &str) -> Result<Option<u64>, String> {
    let value = &document[key];
    if value.is_null() {
        return Ok(None);
    }
    let secs = value.as_f64().or_else(|| value.as_str()?.parse().ok());
    // Issuers that write milliseconds by mistake must not make tokens that last for millennia.
    let secs = secs.map(|secs| if secs >= 1e12 { secs / 1e3 } else { secs });
    let time = secs.and_then(|secs| std::time::Duration::try_from_secs_f64(secs).ok());
    Ok(Some(
        u64::try_from(time.ok_or_else(|| format!("{key} must be a Unix timestamp"))?.as_millis())
            .unwrap_or(u64::MAX),
    ))
}

/// Here an empty list of topics means none.
fn push(set: &mut RuleSet, rule: &rules::Rule, origin: String) -> Result<(), String> {
    if !rule.topics.is_empty() {
        set.push(&[], Rule::compile(rule, origin)?);
    }
    Ok(())
}

/// One rule for each action, because `retain` is about publishing only.
fn listed(fields: &Map<String, Value>) -> Result<Vec<rules::Rule>, String> {
    let (mut rule, mut permission, mut named) = (rules::Rule::default(), None, None);
    for (key, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
        let wrong = || format!("a rule has an unknown field or invalid value: {key}");
        let text = || value.as_str().map(str::to_owned).ok_or_else(wrong);
        match key.as_str() {
            "permission" => permission = Some(text()?),
            "action" => named = Some(actions(&text()?)?),
            "topic" | "topics" => rule.topics.extend(filters(value)?),
            "qos" => rule.qos = levels(value).ok_or_else(wrong)?,
            "retain" if value == "all" => {}
            "retain" => rule.retain = Some(flag(value).ok_or_else(wrong)?),
            "username_re" => rule.user_regex = Some(text()?),
            "clientid_re" => rule.client_id_regex = Some(text()?),
            "ipaddr" => rule.addresses.push(Network::try_from(text()?).map_err(|_| wrong())?),
            "listener" => rule.listeners.push(text()?),
            "zone" if value == "default" => {}
            _ => return Err(wrong()),
        }
    }
    if !fields.contains_key("topic") && !fields.contains_key("topics") {
        return Err("a rule has no topic".to_owned());
    }
    let of_action = |action| {
        let rule = rules::Rule { retain: rule.retain.filter(|_| action == Action::Publish), ..rule.clone() };
        match permission.as_deref() {
            Some("allow") => Ok(rules::Rule { allow: vec![action], ..rule }),
            Some("deny") => Ok(rules::Rule { deny: vec![action], ..rule }),
            _ => Err("the permission of a rule must be allow or deny".to_owned()),
        }
    };
    named.ok_or("a rule has no action")?.into_iter().map(of_action).collect()
}

fn actions(word: &str) -> Result<Vec<Action>, String> {
    match word {
        "pub" | "publish" => Ok(vec![Action::Publish]),
        "sub" | "subscribe" => Ok(vec![Action::Subscribe]),
        "all" => Ok(vec![Action::Publish, Action::Subscribe]),
        _ => Err(format!("unknown action {word:?}; expected publish, subscribe or all")),
    }
}

pub(crate) fn one_or_more(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Those of shared subscriptions are left out: a subscription is judged without the name of its group.
fn filters(value: &Value) -> Result<Vec<String>, String> {
    let texts: Option<Vec<_>> = one_or_more(value).iter().map(Value::as_str).collect();
    let plain = texts
        .ok_or("each topic must be a string")?
        .into_iter()
        .filter(|text| !SubscriptionTarget::is_shared_text(text));
    // EMQX 4 wrote placeholders as mosquitto does.
    let modern = |level| match level {
        "%u" => "${username}",
        "%c" => "${clientid}",
        other => other,
    };
    Ok(plain.map(|text| text.split('/').map(modern).collect::<Vec<_>>().join("/")).collect())
}

fn levels(value: &Value) -> Option<Vec<u8>> {
    let levels: Option<Vec<_>> = match value.as_str() {
        Some(text) => text.split(',').map(|level| level.trim().parse().ok()).collect(),
        None => {
            one_or_more(value).iter().map(|level| level.to_string().trim_matches('"').parse().ok()).collect()
        }
    };
    levels.filter(|levels| !levels.is_empty())
}

fn flag(value: &Value) -> Option<bool> {
    match value.to_string().trim_matches('"') {
        "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}
