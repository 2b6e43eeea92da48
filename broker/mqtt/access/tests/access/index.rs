//! The index must select the same rule as a scan of all rules.

use crate::{client, may, policy};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;
use tidemill_access::client::{Client, Grant};
use tidemill_access::policy::{Act, Policy, Request};
use tidemill_access::rules::RuleSet;
use tidemill_contract::rules::{Action, Rule, RulesFile};
use tidemill_core::filter::{covers, overlap};
use tidemill_core::packet::QoS;

fn filter(levels: &'static [&'static str]) -> impl Strategy<Value = String> {
    (vec(select(levels), 0..4), prop::bool::weighted(0.2)).prop_map(|(mut levels, is_open)| {
        levels.extend((is_open || levels.concat().is_empty()).then_some("#"));
        levels.join("/")
    })
}

/// A rule, and whether its conditions hold for the user `a` from 10.1.2.3 on the listener `l`.
fn rule() -> impl Strategy<Value = (Rule, bool)> {
    let conditions = select(vec![
        (json!({"users": ["z", "a"]}), true),
        (json!({"users": Vec::from_iter(('a'..='z').rev())}), true),
        (json!({"users": "a", "clientIds": "z"}), false),
        (json!({"userRegex": "^a$", "listeners": "l"}), true),
        (json!({"clientIdRegex": "^z"}), false),
        (json!({"addresses": ["::/0", "10.1.9.9/16"]}), true),
        (json!({"addresses": "10.2.0.0/16"}), false),
        (json!({"listeners": "m"}), false),
    ]);
    let topic =
        (select(&["", "", "", "eq "][..]), filter(&["a", "b", "", "$s", "+", "${clientid}", "a${clientid}"]));
    (prop::option::weighted(0.3, conditions), vec(topic, 1..3), any::<bool>()).prop_map(
        |(who, topics, allows)| {
            let (who, holds) = who.unwrap_or((json!({}), true));
            let mut rule: Rule = serde_json::from_value(who).unwrap();
            rule.topics = topics.into_iter().map(|(prefix, filter)| format!("{prefix}{filter}")).collect();
            if allows {
                rule.allow.push(Action::All)
            } else {
                rule.deny.push(Action::All)
            }
            (rule, holds)
        },
    )
}

/// The position of the rule that decides a subscription.
fn scan(rules: &[(Rule, bool)], id: &str, topic: &str, seeks_allow: bool) -> usize {
    let mut earlier = Vec::<String>::new();
    let found = rules.iter().position(|(rule, holds)| {
        let allows = rule.deny.is_empty();
        let is_unfit = id.contains('+') || allows && id.contains('/');
        rule.topics.iter().filter(|text| *holds && !(is_unfit && text.contains("${"))).any(|text| {
            let filter = text.replace("${clientid}", id);
            if let Some(literal) = filter.strip_prefix("eq ") {
                literal == topic
            } else if allows == seeks_allow {
                overlap(&filter, topic).is_some_and(|part| !earlier.iter().any(|wide| covers(wide, &part)))
            } else {
                earlier.push(filter.clone());
                covers(&filter, topic)
            }
        })
    });
    found.unwrap_or(usize::MAX)
}

proptest! {
    #[test]
    fn the_index_selects_the_same_rule_as_a_scan(
        rules in vec(rule(), 0..40),
        id in select(&["a", "a/b", "/", "+"][..]),
        topics in vec(filter(&["a", "b", "aa", "", "$s", "+"]), 30),
    ) {
        let files = rules.chunks(20).map(|rules| {
            let rules = rules.iter().map(|(rule, _)| rule.clone()).collect();
            RuleSet::compile(&RulesFile { rules, expect: Vec::new() }, "f").unwrap()
        });
        let client = Client { address: "::ffff:10.1.2.3".parse().ok(), listener: "l".into(), ..client(Some("a"), id) };
        let rights = Policy { files: files.collect(), ..Policy::default() }.rights_of(&client, &Grant::default());
        for topic in &topics {
            let request = Request { act: Act::Subscribe, topic, qos: QoS::AtMostOnce, retain: false };
            assert_eq!(rights.decide(request).position, scan(&rules, id, topic, false), "{topic}");
            assert_eq!(rights.decide_any(request).position, scan(&rules, id, topic, true), "{topic}");
        }
    }
}

#[test]
fn a_filter_that_is_deeper_than_the_index_applies() {
    let deep = "a/".repeat(60);
    let policy = policy(&format!("rules: [{{deny: all, topics: [b, c, d, e, {deep}x]}}, {{allow: all}}]"));
    let rights = policy.rights_of(&client(None, "c"), &Grant::default());

    assert_eq!(
        ["x", "+", "y"].map(|last| may(&rights, Act::Subscribe, &format!("{deep}{last}"))),
        [false, false, true]
    );
}
