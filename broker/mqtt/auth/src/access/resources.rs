//! Ignores an `MqttUser` that has the name of a stored user. The operator cannot read the stored users, so it learns of
//! the collision from a metric.

use super::{AccessControl, Source};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use tidemill_access::policy::Policy;
use tidemill_access::rules::RuleSet;
use tidemill_access::stored_user::fingerprint;
use tidemill_contract::config::Config;
use tidemill_contract::names::ACCESS_DIRECTORY;

/// The operator's file with the rules of all `MqttUser` resources.
const USER_RULES: &str = "users.yaml";

/// Whether the operator writes the file.
#[must_use]
pub fn is_of_operator(path: &Path) -> bool {
    path.parent().is_some_and(|directory| directory.ends_with(ACCESS_DIRECTORY.trim_start_matches('/')))
}

/// The position of [`USER_RULES`] in the files of the policy.
pub(super) fn rules_position(config: &Config) -> Option<usize> {
    config
        .acl
        .files
        .iter()
        .position(|path| is_of_operator(path) && path.ends_with(USER_RULES))
        .filter(|_| config.auth.stored_users)
}

impl AccessControl {
    /// Whether the entry for `user` in the password file `path` is ignored.
    pub(super) fn ignores(&self, user: &str, path: &Path) -> bool {
        is_of_operator(path) && self.stored_users().is_some() && self.users.has_name(user)
    }

    /// The policy for a client of `user`. The rules of an `external` resource always apply, because it has no password.
    pub(super) fn policy_of(&self, user: Option<&str>) -> Arc<Policy> {
        let mut policy = self.policy.get();
        if let (Some(position), Some(user)) = (self.resource_rules, user)
            && !self.ignored_resources(Bound::Included(user), Bound::Included(user)).is_empty()
        {
            Arc::make_mut(&mut policy).files[position] = RuleSet::default();
        }
        policy
    }

    fn ignored_resources(&self, from: Bound<&str>, to: Bound<&str>) -> Vec<String> {
        let files = self.sources.iter().filter_map(|source| match source {
            Source::Passwords(files) => Some(files),
            Source::Stored(_) | Source::Tokens(_) | Source::Service(_) | Source::Ldap(_) => None,
        });
        let ignores = |user: &str, path: &Path| self.ignores(user, path);
        files.flat_map(|files| files.list((from, to), usize::MAX, &ignores)).map(|(name, _)| name).collect()
    }

    /// Updates the metric. `reported` has its current labels.
    pub(super) fn report_ignored_resources(&self, reported: &mut BTreeSet<String>) {
        let names = self.ignored_resources(Bound::Unbounded, Bound::Unbounded);
        let (current, metric) =
            (names.iter().map(|name| fingerprint(name)).collect(), &self.metrics.access().taken_names);
        let previous = std::mem::replace(reported, current);
        previous.difference(reported).for_each(|label| drop(metric.remove_label_values(&[label])));
        reported.iter().for_each(|label| metric.with_label_values(&[label]).set(1));
    }
}
