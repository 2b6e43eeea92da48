//! Turns the rules of resources into files, and refuses what brokers would refuse. Pure.

use serde::Serialize;
use serde_json::json;
use tidemill_access::rules::{RuleError, RuleSet};
use tidemill_contract::config::Config;
use tidemill_contract::rules::{Action, Rule, RulesFile};
use tidemill_contract::text::{LineError, decode};
use tidemill_crds::{Acl, TopicRule};

/// They share a Secret with the users.
const CLUSTER_BYTES_MAX: usize = 256 << 10;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RulesError {
    #[error(transparent)]
    Rule(#[from] RuleError),
    #[error(transparent)]
    Encoding(#[from] LineError),
    /// The parser's own message would quote the file, which may come from a Secret.
    #[error("invalid ACL file syntax at line {line}")]
    Syntax { line: u64 },
    #[error("a rule contains a character that is not allowed in an ACL file")]
    Character,
    #[error("a rule refers to the unknown listener {0}")]
    Listener(String),
    #[error("the rules exceed the size limit of 256 KiB; move them to acl.files")]
    TooLarge,
}

pub(crate) fn cluster_rules(acl: &Acl, config: &Config) -> Result<RulesFile, RulesError> {
    let file = RulesFile { rules: convert(&acl.rules)?, expect: acl.expect.clone() };
    if print(&file).len() > CLUSTER_BYTES_MAX {
        return Err(RulesError::TooLarge);
    }
    check(file, config)
}

/// The rules of one user, and a last one that refuses the rest.
pub(crate) fn user_rules(user: &str, wanted: &[TopicRule], config: &Config) -> Result<RulesFile, RulesError> {
    let rules = convert(wanted)?.into_iter().chain([deny_all()]);
    let rules = rules.map(|rule| Rule { users: vec![user.to_owned()], ..rule }).collect();
    check(RulesFile { rules, expect: Vec::new() }, config)
}

pub(crate) fn deny_all() -> Rule {
    Rule { deny: vec![Action::All], ..Rule::default() }
}

pub(crate) fn parse(bytes: &[u8]) -> Result<RulesFile, RulesError> {
    // As many as brokers take of a file that fits into a ConfigMap.
    let budget = serde_saphyr::budget! { max_nodes: 1_000_000, max_events: 2_000_000 };
    serde_saphyr::from_str_with_options(&decode(bytes)?, serde_saphyr::options! { budget: budget })
        .map_err(|error| RulesError::Syntax { line: error.location().map_or(1, |at| at.line()) })
}

/// Each rule is a line of JSON, so that no name can be taken for a number or for YAML's syntax.
pub(crate) fn print(file: &RulesFile) -> String {
    let mut text = String::from(if file.rules.is_empty() { "rules: []\n" } else { "rules:\n" });
    text.extend(file.rules.iter().map(|rule| format!("- {}\n", json!(rule))));
    text.extend((!file.expect.is_empty()).then(|| format!("expect: {}\n", json!(file.expect))));
    text
}

fn convert(wanted: &[impl Serialize]) -> Result<Vec<Rule>, RuleError> {
    let convert = |(rule, number)| {
        serde_json::from_value(json!(rule))
            .map_err(|error| RuleError { place: format!("rule {number}"), reason: error.to_string() })
    };
    wanted.iter().zip(1..).map(convert).collect()
}

fn check(file: RulesFile, config: &Config) -> Result<RulesFile, RulesError> {
    let is_unknown = |name: &&str| config.listeners.0.iter().all(|listener| listener.name != *name);
    if let Some(name) = RuleSet::compile(&file, "")?.listeners().find(is_unknown) {
        return Err(RulesError::Listener(name.to_owned()));
    }
    parse(print(&file).as_bytes()).ok().filter(|read| *read == file).ok_or(RulesError::Character)
}
