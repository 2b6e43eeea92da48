//! Users that the stored files restrict, and that can authenticate without their `MqttUser`. Pure.
//!
//! Such a user keeps a rule after its deletion, because `acl.otherwise` could allow more than its rules did. That rule has
//! no password, so later passes keep it too. A ConfigMap without an owner has the names, for a recreated cluster.

use crate::controller::broker_config::access::Source;
use crate::controller::dereference::access::ObservedAccess;
use crate::controller::rules;
use crate::controller::validate::ValidatedCluster;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_access::password_file;
use tidemill_contract::config::Config;
use tidemill_contract::rules::RulesFile;

/// The key of the ConfigMap. It has one username per line.
pub(crate) const NAMES: &str = "usernames";

/// The names in the ConfigMap, including those to forget.
pub(super) fn recorded_names(cluster: &ValidatedCluster, observed: &ObservedAccess) -> BTreeSet<String> {
    let text =
        observed.file(&Source::ConfigMap(cluster.restricted_users_record()), NAMES).unwrap_or_default();
    String::from_utf8_lossy(text)
        .lines()
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect()
}

/// The rule that denies everything to `name`.
pub(super) fn denial(name: &str) -> RulesFile {
    let mut rule = rules::deny_all();
    rule.users = vec![name.to_owned()];
    RulesFile { rules: vec![rule], expect: Vec::new() }
}

/// The stored rules of these users, by username.
pub(super) fn stored_rules(
    cluster: &ValidatedCluster,
    user_rules: &[u8],
    passwords: &[u8],
) -> BTreeMap<String, RulesFile> {
    let passwords = password_file::parse(&String::from_utf8_lossy(passwords)).unwrap_or_default();
    let has_other_sources = has_other_sources(&cluster.config);
    // A team could otherwise fill the access Secret with the rules of deleted users.
    let is_of_team = |name: &str| {
        name.split_once('/')
            .is_some_and(|(first, _)| cluster.tenant_namespaces.values().any(|tenant| tenant == first))
    };
    let mut users = BTreeMap::<_, RulesFile>::new();
    for rule in rules::parse(user_rules).unwrap_or_default().rules {
        if let [name] = &rule.users[..]
            && (has_other_sources && !is_of_team(name) || !passwords.contains_key(name))
            && !cluster.users_to_forget.contains(name)
        {
            users.entry(name.clone()).or_default().rules.push(rule);
        }
    }
    users
}

/// Whether a client can get a username without a password of the operator.
fn has_other_sources(Config { auth, listeners, .. }: &Config) -> bool {
    auth.password_files.len() > 1
        || auth.mosquitto.is_some()
        || auth.jwt.is_some()
        || auth.http.is_some()
        || auth.ldap.is_some()
        || listeners.0.iter().filter_map(|listener| listener.tls.as_ref()).any(|tls| tls.ca_file.is_some())
}
