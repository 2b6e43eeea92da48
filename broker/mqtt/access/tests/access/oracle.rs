//! Random rules against the obvious way: list all topics, and walk the rules for each.

use crate::client;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use tidemill_access::client::Grant;
use tidemill_access::known::KnownTopics;
use tidemill_access::policy::{Act, Policy, Request};
use tidemill_access::rules::RuleSet;
use tidemill_contract::config::Permission;
use tidemill_contract::rules::{Action, Rule, RulesFile};
use tidemill_core::topic::{TopicFilter, TopicName};

/// One level and one name more than filters have.
fn topics() -> Vec<TopicName> {
    let deeper = |above: &Vec<String>| {
        Some(above.iter().flat_map(|one| ["a", "$b", "z"].map(|level| format!("{one}/{level}"))).collect())
    };
    let all = std::iter::successors(deeper(&vec![String::new()]), deeper).take(3).flatten();
    all.map(|topic| TopicName::parse(&topic[1..]).unwrap()).collect()
}

fn filter() -> impl Strategy<Value = String> {
    (vec(select(vec!["a", "$b", "+", "${username}"]), 0..3), any::<bool>()).prop_map(
        |(mut levels, is_open)| {
            levels.extend((is_open || levels.is_empty()).then_some("#"));
            levels.join("/")
        },
    )
}

fn rule() -> impl Strategy<Value = Rule> {
    let actions = select(vec![Action::Publish, Action::Subscribe, Action::Receive, Action::All]);
    let users = subsequence(vec!["a".to_owned(), "other".to_owned()], 0..=2);
    (any::<(bool, Option<bool>)>(), actions, vec(filter(), 1..3), users, subsequence(vec![0, 1, 2], 0..=3))
        .prop_map(|((allows, retain), action, topics, users, qos)| {
            let (allow, deny) = if allows { (vec![action], vec![]) } else { (vec![], vec![action]) };
            let retain = retain.filter(|_| [Action::Publish, Action::Receive].contains(&action));
            Rule { allow, deny, topics, users, qos, retain, ..Rule::default() }
        })
}

fn matches(filter: &str, topic: &TopicName) -> bool {
    TopicFilter::parse(filter.replace("${username}", "a")).unwrap().matches(topic)
}

/// The positions of the first rule for the user `a` and of its filter.
fn first(rules: &[Rule], request: Request<'_>, topic: &TopicName) -> Option<(usize, usize)> {
    rules.iter().enumerate().find_map(|(position, rule)| {
        let has_case = (rule.qos.is_empty() || rule.qos.contains(&(request.qos as u8)))
            && rule.retain.is_none_or(|retain| retain == request.retain);
        let is_about = match (rule.allow.iter().chain(&rule.deny).next()?, request.act) {
            (Action::Subscribe | Action::All, Act::Receive) => {
                rule.deny.is_empty() || rule.qos.len() % 3 == 0
            }
            (Action::All, _)
            | (Action::Publish, Act::Publish)
            | (Action::Subscribe, Act::Subscribe)
            | (Action::Receive, Act::Receive) => has_case,
            _ => false,
        };
        let filter = (is_about && rule.users != ["other"])
            .then(|| rule.topics.iter().position(|filter| matches(filter, topic)));
        Some((position, filter??))
    })
}

fn compare(rules: &[Rule], otherwise: Permission, filter: &str) {
    let set = RuleSet::compile(&RulesFile { rules: rules.to_vec(), expect: Vec::new() }, "f").unwrap();
    let policy =
        Policy { files: vec![set], otherwise: Some(otherwise), has_service: false, has_events: false };
    let (rights, mut known, topics) =
        (policy.rights_of(&client(Some("a"), "c"), &Grant::default()), KnownTopics::default(), topics());
    let allows = |found: &Option<(usize, usize)>| {
        found.map_or(otherwise == Permission::Allow, |(rule, _)| rules[rule].deny.is_empty())
    };
    for act in [Act::Publish, Act::Subscribe, Act::Receive] {
        for (request, topic) in
            topics.iter().flat_map(|topic| Request::all(act, topic.as_str()).map(move |one| (one, topic)))
        {
            assert_eq!(
                rights.decide(request).is_allowed,
                allows(&first(rules, request, topic)),
                "{request:?}"
            );
            assert!(!known.allows(request));
            known.remember(request);
            assert!(known.allows(request));
        }
        for request in Request::all(act, filter) {
            let found: Vec<_> = topics
                .iter()
                .filter(|topic| matches(filter, topic))
                .map(|topic| first(rules, request, topic))
                .collect();
            let (all, any) = (rights.decide(request).is_allowed, rights.decide_any(request).is_allowed);
            assert!(!all || found.iter().all(allows), "a wildcard gets around a deny: {request:?}");
            assert!(any || !found.iter().any(allows), "a test misses what is allowed: {request:?}");
            // A filter that only several rules allow together may be refused.
            if found.iter().all(|one| *one == found[0]) {
                assert_eq!([all, any], [allows(&found[0]); 2], "{request:?}");
            }
        }
    }
}

proptest! {
    #[test]
    fn rules_decide_as_the_oracle_does(rules in vec(rule(), 0..8), is_open: bool, filter in filter()) {
        let otherwise = if is_open { Permission::Allow } else { Permission::Deny };
        compare(&rules, otherwise, &filter.replace("${username}", "a"));
    }
}
