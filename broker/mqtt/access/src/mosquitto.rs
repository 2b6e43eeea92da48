//! mosquitto's `acl_file`. Every SUBSCRIBE is granted, and each message is judged: by the user's own lines, then by the
//! patterns, `deny` first in both. What no line allows is refused.

use crate::rules::{Cases, Pattern, Rule, RuleSet, Syntax, Who};
use crate::template::Template;
use tidemill_contract::config::Permission;
use tidemill_contract::text::{LineError, entries};

const MARKS: &[(&str, &str)] = &[("%u", "username"), ("%c", "clientid")];

/// Reads the file; `source` is what messages call it.
///
/// # Errors
///
/// [`LineError`]: use nothing of the file.
pub fn parse(text: &str, source: &str) -> Result<RuleSet, LineError> {
    let (mut user, mut lines) = (None, Vec::new());
    for (line, entry) in entries(text) {
        let wrong = |reason| LineError { line, reason };
        let origin = format!("{source}, line {line}");
        match first_word(entry) {
            Some(("user", name)) => user = Some(name.to_owned()),
            Some(("topic", rest)) => {
                let who = Who { anonymous: Some(user.is_none()), ..Who::default() };
                lines.push((user.clone(), rule(origin, who, rest, &[]).map_err(wrong)?));
            }
            Some(("pattern", rest)) => {
                let who = Who { needs_plain_names: true, ..Who::default() };
                lines.push((None, rule(origin, who, rest, MARKS).map_err(wrong)?));
            }
            _ => {
                return Err(wrong(
                    "expected user NAME, topic [ACCESS] FILTER or pattern [ACCESS] FILTER".to_owned(),
                ));
            }
        }
    }
    lines.sort_by_key(|(_, rule)| (rule.who.needs_plain_names, rule.permission == Permission::Allow));
    let mut set = RuleSet::default();
    let subscribing = Cases { subscribe: Cases::ANY, ..Cases::default() };
    set.push(
        &[],
        Rule::general(format!("{source}, which allows every SUBSCRIBE"), Permission::Allow, subscribing),
    );
    lines.into_iter().for_each(|(user, rule)| set.push(user.as_slice(), rule));
    set.push(
        &[],
        Rule::general(format!("{source}, because no line allows it"), Permission::Deny, Cases::ALL),
    );
    set.syntax = Syntax::Mosquitto;
    set.index();
    Ok(set)
}

/// Lines that mosquitto 2.0 and 2.1 read differently. This broker reads them as 2.0 does.
pub fn partial_levels(text: &str) -> impl Iterator<Item = usize> {
    let is_partial = |level: &str| MARKS.iter().any(|(mark, _)| level != *mark && level.contains(mark));
    let patterns = entries(text).filter(|(_, entry)| entry.starts_with("pattern"));
    patterns.filter(move |(_, entry)| entry.split(['/', ' ', '\t']).any(is_partial)).map(|(line, _)| line)
}

fn first_word(text: &str) -> Option<(&str, &str)> {
    text.split_once([' ', '\t']).map(|(word, rest)| (word, rest.trim_start()))
}

fn rule(origin: String, who: Who, rest: &str, marks: &[(&str, &'static str)]) -> Result<Rule, String> {
    let (access, filter) = first_word(rest).unwrap_or(("readwrite", rest));
    let (permission, publish, receive) = match access {
        "read" => (Permission::Allow, 0, Cases::ANY),
        "write" => (Permission::Allow, Cases::ANY, 0),
        "readwrite" => (Permission::Allow, Cases::ANY, Cases::ANY),
        "deny" => (Permission::Deny, Cases::ANY, Cases::ANY),
        _ => return Err(format!("unknown access type {access:?}; expected read, write, readwrite or deny")),
    };
    let topics = vec![Pattern::new(Template::with_marks(filter, marks), false)?];
    Ok(Rule {
        origin,
        permission,
        cases: Cases { publish, subscribe: 0, receive },
        users: Vec::new(),
        who,
        topics,
    })
}
