//! VerneMQ's `vmq.acl`. Unlike in mosquitto's file, lines before the first `user` hold for everybody, and reading is
//! decided at SUBSCRIBE.

use crate::filter::Filter;
use crate::input::Malformed;
use crate::translation::{Translation, rule_named};
use tidemill_contract::rules::{Action, Rule};

const LINE: &str = "expected user NAME, topic [read|write] FILTER or pattern [read|write] FILTER";
const MOSQUITTO: &str = "VerneMQ does not support deny or readwrite; for a Mosquitto ACL file, use \
     auth.mosquitto.aclFile without importing";

pub(crate) fn translate(text: &str, into: &mut Translation) -> Result<(), Malformed> {
    let mut users = Vec::new();
    let lines = (1..).zip(text.lines().map(str::trim));
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let (keyword, rest) = first_word(line).ok_or_else(|| Malformed::at_line(number, LINE))?;
        if keyword == "user" {
            users = vec![rest.to_owned()];
            continue;
        }
        let (action, text) = match first_word(rest) {
            Some(("read", text)) => (Action::Subscribe, text),
            Some(("write", text)) => (Action::Publish, text),
            Some(("deny" | "readwrite", _)) => return Err(Malformed::at_line(number, MOSQUITTO)),
            _ => (Action::All, rest),
        };
        let rule = Rule { allow: vec![action], ..rule_named(format!("line {number}")) };
        match keyword {
            "topic" => into.add_rule(Rule { users: users.clone(), ..rule }, &[Filter::plain(text)]),
            "pattern" if text.split('/').any(|level| level == "%m") => {
                into.add_rule(
                    rule,
                    &[Filter::Foreign { text: text.into(), reason: "mount points are not supported" }],
                );
            }
            "pattern" => into.add_rule(rule, &[Filter::pattern(text)]),
            _ => return Err(Malformed::at_line(number, LINE)),
        }
    }
    Ok(())
}

fn first_word(text: &str) -> Option<(&str, &str)> {
    text.split_once(char::is_whitespace).map(|(word, rest)| (word, rest.trim_start()))
}
