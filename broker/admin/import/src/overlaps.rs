//! Finds where our check of SUBSCRIBE is stricter. EMQX and dynamic-security refuse a filter that lies within a denied
//! one; we refuse every filter that overlaps it.

use crate::translation::is_about;
use tidemill_contract::rules::{Action, Rule};

/// One note for each denied filter and each later rule that allows a filter which reaches into it.
pub(crate) fn find(rules: &[Rule]) -> Vec<String> {
    let rules: Vec<_> = rules.iter().filter(|rule| is_about(rule, Action::Subscribe)).collect();
    let mut notes = Vec::new();
    for (index, deny) in rules.iter().enumerate().filter(|(_, rule)| rule.allow.is_empty()) {
        for allow in rules.iter().skip(index).filter(|rule| rule.deny.is_empty() && may_meet(deny, rule)) {
            let [first, second] = [deny, allow].map(|rule| rule.name.as_deref().unwrap_or_default());
            for denied in deny.topics.iter().filter(|topic| !topic.starts_with("eq ")) {
                let everything = allow.topics.is_empty().then(|| widest_around(denied));
                let allowed = allow.topics.iter().chain(&everything);
                let mut allowed = allowed.map(|topic| topic.strip_prefix("eq ").unwrap_or(topic));
                if let Some(allowed) = allowed.find(|allowed| overlaps_partly(allowed, denied)) {
                    notes.push(format!(
                        "{first} and {second}: a subscription such as {allowed:?} is now denied, because \
                         it overlaps {denied:?}; to allow it without those messages, deny receive instead \
                         of subscribe"
                    ));
                }
            }
        }
    }
    notes
}

/// Whether both may apply to one client. In doubt they do.
fn may_meet(one: &Rule, other: &Rule) -> bool {
    let meet = |one: &[String], other: &[String]| {
        one.is_empty() || other.is_empty() || one.iter().any(|name| other.contains(name))
    };
    one.anonymous == other.anonymous
        && meet(&one.users, &other.users)
        && meet(&one.client_ids, &other.client_ids)
}

fn widest_around(filter: &str) -> String {
    filter.split('/').next().filter(|root| is_reserved(root)).map_or("#".into(), |root| format!("{root}/#"))
}

fn is_reserved(filter: &str) -> bool {
    filter.starts_with('$') && !filter.starts_with("${")
}

/// Whether `allowed` has topics both in and outside of `denied`. A placeholder may be equal to any level.
fn overlaps_partly(allowed: &str, denied: &str) -> bool {
    if is_reserved(allowed) != is_reserved(denied) {
        return false;
    }
    let (mut allowed, mut denied, mut is_wider) = (allowed.split('/'), denied.split('/'), false);
    loop {
        match (allowed.next(), denied.next()) {
            (_, Some("#")) | (None, None) => return is_wider,
            (Some("#"), _) => return true,
            (Some(_), Some("+")) => {}
            (Some("+"), Some(_)) => is_wider = true,
            (Some(one), Some(other)) if one == other || one.contains("${") || other.contains("${") => {}
            _ => return false,
        }
    }
}
