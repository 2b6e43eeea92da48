//! Runs the tests of rules before brokers do. Brokers drop all changes of rules while one test fails, so no change of a
//! single user may make a test fail there.

use super::files::NamedFiles;
use crate::controller::validate::ValidatedCluster;
use tidemill_access::expectation::{self, Unmet};
use tidemill_access::policy::Policy;
use tidemill_access::rules::{RuleError, RuleSet};
use tidemill_contract::rules::{Rule, RulesFile};
use tidemill_contract::streams::Stream;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TestError {
    #[error(transparent)]
    Unreadable(#[from] RuleError),
    #[error(transparent)]
    Unmet(#[from] Unmet),
}

/// All rules of a cluster, with a place for those of users.
pub(super) struct Expectations {
    policy: Policy,
    streams: Vec<Stream>,
    users_at: usize,
    /// The sentences that hold without the rules of any user.
    standing: Vec<String>,
}

impl Expectations {
    pub(super) fn new(cluster: &ValidatedCluster, inline: &RulesFile, files: &NamedFiles) -> Self {
        let config = &cluster.config;
        let rules = RulesFile { rules: inline.rules.clone(), expect: Vec::new() };
        let mut sets: Vec<_> =
            RuleSet::compile(&rules, "acl.rules").into_iter().chain(files.rules.clone()).collect();
        let users_at = sets.len();
        sets.push(RuleSet::default());
        sets.extend(files.mosquitto_rules.clone());
        let has_service = config.auth.http.as_ref().is_some_and(|http| http.rights.is_some());
        let policy = Policy {
            files: sets,
            otherwise: config.acl.otherwise,
            has_service,
            has_events: config.client_events,
        };
        let mut this =
            Self { policy, streams: cluster.streams.definitions.clone(), users_at, standing: Vec::new() };
        for sentence in inline.expect.iter().chain(&files.expect) {
            if this.check(&[], vec![sentence.clone()]).is_ok() {
                this.standing.push(sentence.clone());
            }
        }
        this
    }

    /// Whether `sentence` goes on holding when users are deleted.
    pub(super) fn stands(&self, sentence: &String) -> bool {
        self.standing.contains(sentence)
    }

    /// Checks that the rules of `user` break no test that holds without them.
    pub(super) fn check_user(&mut self, user: &str, rules: &[Rule]) -> Result<(), TestError> {
        let about = self.standing.iter().filter(|sentence| sentence.contains(user)).cloned().collect();
        self.check(rules, about)
    }

    pub(super) fn check(&mut self, of_users: &[Rule], expect: Vec<String>) -> Result<(), TestError> {
        if expect.is_empty() {
            return Ok(());
        }
        self.policy.files[self.users_at] =
            RuleSet::compile(&RulesFile { rules: of_users.to_vec(), expect }, "MqttUser")?;
        Ok(expectation::check_with_streams(&self.policy, &self.streams)?)
    }
}
