//! Whom a rule of `acl.conf` is for. One of our rules has no `or`, so each alternative becomes a rule of its own.

use super::terms::Term;
use crate::translation::Translation;
use regex::Regex;
use tidemill_contract::network::Network;
use tidemill_contract::rules::Rule;

/// An `and` of many `or`s multiplies the alternatives.
const ALTERNATIVES_MAX: usize = 10_000;

/// Rules that together apply to those clients of `rule` for which `who` holds.
pub(super) fn narrow(rule: &Rule, who: &Term, into: &mut Translation) -> Vec<Rule> {
    let narrowed = match who.tagged() {
        None if who.word() == Some("all") => Some(vec![rule.clone()]),
        Some(("or", terms)) => {
            Some(terms.iter().flat_map(Term::entries).flat_map(|who| narrow(rule, who, into)).collect())
        }
        Some(("and", terms)) => {
            terms.iter().flat_map(Term::entries).try_fold(vec![rule.clone()], |rules, who| {
                let rules = rules.iter().flat_map(|rule| narrow(rule, who, into)).take(ALTERNATIVES_MAX);
                Some(rules.collect::<Vec<_>>()).filter(|rules| rules.len() < ALTERNATIVES_MAX)
            })
        }
        Some((tag, [value])) => with_condition(rule.clone(), tag, value).map(|rule| vec![rule]),
        _ => None,
    };
    // There is no `not`, so a condition that is taken as true can only widen the rule, and as false only narrow it.
    narrowed.unwrap_or_else(|| {
        let tag = who.tagged().map_or("the client", |(tag, _)| tag);
        let (rules, effect) = if rule.deny.is_empty() {
            (Vec::new(), "it matches no client")
        } else {
            (vec![rule.clone()], "the rule denies as if every client met the condition")
        };
        let place = rule.name.as_deref().unwrap_or_default();
        into.note(place, &format!("the condition on {tag} cannot be translated: {effect}"));
        rules
    })
}

/// `None` also if the rule has a condition of this kind already.
fn with_condition(mut rule: Rule, tag: &str, value: &Term) -> Option<Rule> {
    let (names, regex) = match tag {
        "user" | "username" => (&mut rule.users, &mut rule.user_regex),
        "client" | "clientid" => (&mut rule.client_ids, &mut rule.client_id_regex),
        "ipaddr" | "ipaddrs" if rule.addresses.is_empty() && !value.entries().is_empty() => {
            let networks = value.entries().iter().map(|term| Network::try_from(term.text()?.to_owned()).ok());
            return Some(Rule { addresses: networks.collect::<Option<_>>()?, ..rule });
        }
        _ => return None,
    };
    match value.tagged() {
        Some(("re", [pattern])) if regex.is_none() => *regex = Some(translate_regex(pattern.text()?)?),
        None if names.is_empty() => names.push(value.text().filter(|name| !name.is_empty())?.to_owned()),
        _ => return None,
    }
    Some(rule)
}

/// In Erlang the classes `\d`, `\w` and `\s` do not take in all of Unicode, as ours do.
fn translate_regex(pattern: &str) -> Option<String> {
    let (mut letters, mut ours) = (pattern.chars(), String::new());
    while let Some(letter) = letters.next() {
        if letter != '\\' {
            ours.push(letter);
            continue;
        }
        match letters.next()? {
            'd' => ours += "[0-9]",
            'D' => ours += "[^0-9]",
            'w' => ours += "[[:word:]]",
            'W' => ours += "[[:^word:]]",
            's' => ours += "[[:space:]]",
            'S' => ours += "[[:^space:]]",
            bracket @ ('<' | '>') => ours.push(bracket),
            other => ours.extend(['\\', other]),
        }
    }
    Regex::new(&ours).is_ok().then_some(ours)
}
