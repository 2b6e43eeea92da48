//! The rules of `acl.conf`, of EMQX 4 and later.

use super::terms::{self, Term};
use super::{database, export, who};
use crate::filter::{Filter, replace_percent_levels};
use crate::input::Malformed;
use crate::translation::{Translation, rule_named, with_action};
use tidemill_contract::rules::{Action, Rule};

const RULE: &str = "expected {allow or deny, WHO, ACTION, TOPICS} or {allow or deny, all}";
const ACTION: &str = "the action must be publish, subscribe or all, or an action with options such as \
     {publish, [{qos, 1}, {retain, false}]}";
const TOPIC: &str = "a topic must be \"FILTER\" or {eq, \"FILTER\"}";

pub(crate) fn translate(text: &str, into: &mut Translation) -> Result<(), Malformed> {
    if export::is_export(text) {
        return export::translate_rules(text, into);
    }
    if database::is_json(text) {
        return database::translate(text, into);
    }
    terms::parse(text)?.iter().try_for_each(|(line, term)| {
        add_rule(&format!("line {line}"), term, into).map_err(|reason| Malformed::at_line(line, reason))
    })
}

pub(super) fn add_rule(place: &str, term: &Term, into: &mut Translation) -> Result<(), &'static str> {
    let Some((permission @ ("allow" | "deny"), rest)) = term.tagged() else { return Err(RULE) };
    let all = &Term::Word("all".into());
    let (who, action, topics) = match rest {
        [who] => (who, all, all),
        [who, action, topics] => (who, action, topics),
        _ => return Err(RULE),
    };
    let (action, options) = match action.tagged() {
        Some((name, [options])) => (Some(name), options.entries()),
        _ => (action.word(), &[][..]),
    };
    let action = match action {
        Some("publish") => Action::Publish,
        Some("subscribe") => Action::Subscribe,
        Some("all" | "pubsub") => Action::All,
        _ => return Err(ACTION),
    };
    let rule = with_action(rule_named(place), permission == "allow", action);
    let rule = options.iter().try_fold(rule, with_option).ok_or(ACTION)?;
    let filters: Option<Vec<_>> =
        topics.entries().iter().map(|topic| filter_of(topic, &rule, into)).collect();
    let filters = filters.ok_or(TOPIC)?;
    for rule in who::narrow(&rule, who, into) {
        into.add_rule(rule, &filters);
    }
    Ok(())
}

fn with_option(mut rule: Rule, option: &Term) -> Option<Rule> {
    match option.tagged()? {
        ("qos", [levels]) if !levels.entries().is_empty() => {
            for level in levels.entries() {
                rule.qos.push(level.word()?.parse().ok().filter(|qos| *qos <= 2)?);
            }
        }
        ("retain", [value]) if value.word() == Some("all") => {}
        ("retain", [value]) if rule.retain.is_none() => rule.retain = Some(value.word()?.parse().ok()?),
        _ => return None,
    }
    Some(rule)
}

fn filter_of(topic: &Term, rule: &Rule, into: &mut Translation) -> Option<Filter> {
    if let Some(("eq", [literal])) = topic.tagged() {
        return literal.text().map(Filter::literal);
    }
    // Whoever denies `#` means everything: a later rule must not open `$SYS`.
    if topic.word() == Some("all") || (topic.text() == Some("#") && rule.allow.is_empty()) {
        return Some(Filter::All);
    }
    let text = topic.text()?;
    if let Some(literal) = text.strip_prefix("eq ") {
        return Some(Filter::literal(literal));
    }
    let ours = replace_percent_levels(text);
    if ours != text {
        into.note("%u and %c", "interpreted as username and client ID, as in EMQX 4");
    }
    Some(Filter::template(&ours))
}
