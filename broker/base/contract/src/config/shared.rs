//! How shared subscriptions distribute messages to their members.

use super::check::{ConfigError, conflict};
use super::sections::without_defaults;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Shared subscriptions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(!deny_unknown_fields, transform = without_defaults)]
pub struct SharedSubscriptions {
    /// Strategy of the shared subscriptions that no entry of `groups` matches.
    #[schemars(description = "")]
    pub strategy: SharedStrategy,
    /// Strategy overrides by ShareName, at most 64. The first matching entry applies. Default: none.
    // Their order matters, so an apply must replace the list as a whole and not merge it by name.
    #[schemars(length(max = 64))]
    #[schemars(extend("x-kubernetes-validations" = [
        {"rule": "self.all(one, self.exists_one(other, other.name == one.name))",
         "message": "two entries of sharedSubscriptions.groups have the same name"}
    ]))]
    pub groups: Vec<SharedGroup>,
}

/// The strategy of the shared subscriptions whose ShareName matches `name`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct SharedGroup {
    /// ShareName to match. `*` matches any number of characters. The entry is rejected if an earlier entry already
    /// matches all its names. Required.
    #[schemars(length(min = 1, max = 256))]
    #[schemars(extend("x-kubernetes-validations" = [
        {"rule": r"!self.matches('[/+#\\x00]')",
         "message": "a ShareName must not contain /, +, # or NUL"}
    ]))]
    pub name: String,
    /// Strategy of the matching shared subscriptions, with the same values as `sharedSubscriptions.strategy`.
    /// Required.
    pub strategy: SharedStrategy,
}

/// Strategy that selects the subscriber for each message: `random`, `roundRobin`, `sticky`, `leastInFlight`,
/// `hashPublisher` or `hashTopic`. Default: `roundRobin`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(inline)]
pub enum SharedStrategy {
    /// A random member.
    Random,
    /// The members in turn.
    #[default]
    RoundRobin,
    /// The same member until it leaves, then the next one.
    Sticky,
    /// The member with the fewest messages in flight or queued.
    LeastInFlight,
    /// The same member for all messages of a publisher.
    HashPublisher,
    /// The same member for all messages of a topic.
    HashTopic,
}

impl SharedSubscriptions {
    /// The strategy of the group with ShareName `share`.
    #[must_use]
    pub fn strategy_of(&self, share: &str) -> SharedStrategy {
        let named = self.groups.iter().find(|group| matches(&group.name, share));
        named.map_or(self.strategy, |group| group.strategy)
    }

    /// Whether `groups` names the ShareName. Such a group keeps its messages while it has no members.
    #[must_use]
    pub fn declares(&self, share: &str) -> bool {
        self.groups.iter().any(|group| matches(&group.name, share))
    }

    /// Refuses invalid names, and entries that can never apply because an earlier one matches all their groups.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        for (index, group) in self.groups.iter().enumerate() {
            let key = || format!("sharedSubscriptions.groups[{index}].name");
            if group.name.is_empty() || group.name.contains(['/', '+', '#', '\0']) {
                return Err(conflict(key(), "a share name must not be empty or contain /, + or #"));
            }
            // The later name may contain stars itself. The earlier pattern can match those only with a star of its own,
            // so it then matches whatever they stand for.
            if self.groups[..index].iter().any(|earlier| matches(&earlier.name, &group.name)) {
                return Err(conflict(
                    key(),
                    "this entry is never used, because an earlier pattern matches all of its share names",
                ));
            }
        }
        Ok(())
    }
}

/// Whether `name` matches `pattern`.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((head, pattern)) = pattern.split_once('*') else { return pattern == name };
    let Some(mut rest) = name.strip_prefix(head) else { return false };
    let mut parts = pattern.split('*');
    let tail = parts.next_back().unwrap_or_default();
    for part in parts {
        // The earliest occurrence leaves the most for the parts that follow.
        let Some((_, after)) = rest.split_once(part) else { return false };
        rest = after;
    }
    rest.ends_with(tail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    fn parse(yaml: &str) -> Result<Config, String> {
        serde_saphyr::from_str(yaml).map_err(|error| error.to_string())
    }

    #[test]
    fn a_star_stands_for_any_characters() {
        let cases = [
            ("orders", "orders", true),
            ("orders", "orders2", false),
            ("*", "", true),
            ("orders-*", "orders-", true),
            ("orders-*", "orders", false),
            ("*-eu", "a-eu", true),
            ("*-eu", "eu", false),
            ("a*b*c", "abc", true),
            ("a*b*c", "a-b-b-c", true),
            ("a*b*c", "acb", false),
            ("a*a", "a", false),
            ("**", "x", true),
        ];

        for (pattern, name, expected) in cases {
            assert_eq!(matches(pattern, name), expected, "{pattern} on {name}");
        }
    }

    #[test]
    fn the_first_name_that_fits_decides() {
        let config = parse(
            "sharedSubscriptions:\n  strategy: leastInFlight\n  groups:\n    \
             - {name: orders-eu, strategy: sticky}\n    - {name: 'orders-*', strategy: hashTopic}\n",
        )
        .unwrap();

        config.check().unwrap();
        let shared = config.shared_subscriptions;
        assert_eq!(shared.strategy_of("orders-eu"), SharedStrategy::Sticky);
        assert_eq!(shared.strategy_of("orders-us"), SharedStrategy::HashTopic);
        assert_eq!(shared.strategy_of("other"), SharedStrategy::LeastInFlight);
        assert_eq!(SharedSubscriptions::default().strategy_of("other"), SharedStrategy::RoundRobin);
    }

    #[test]
    fn names_that_no_group_can_have_or_get_are_refused() {
        let names = [
            (0, "[{name: '', strategy: random}]"),
            (0, "[{name: 'a/b', strategy: random}]"),
            (0, "[{name: '+', strategy: random}]"),
            (1, "[{name: a, strategy: random}, {name: a, strategy: sticky}]"),
            (1, "[{name: 'a*', strategy: random}, {name: 'ab*', strategy: sticky}]"),
        ];

        for (index, groups) in names {
            let config = parse(&format!("sharedSubscriptions: {{groups: {groups}}}\n")).unwrap();
            let refused = config.check().unwrap_err().to_string();
            assert!(refused.starts_with(&format!("sharedSubscriptions.groups[{index}].name: ")), "{refused}");
        }
    }

    #[test]
    fn unknown_strategies_and_keys_are_refused_by_name() {
        for (yaml, named) in [
            ("sharedSubscriptions: {strategy: roundrobin}\n", "roundrobin"),
            ("sharedSubscriptions: {strategies: random}\n", "strategies"),
            ("sharedSubscriptions: {groups: [{name: a, strategy: random, weight: 1}]}\n", "weight"),
        ] {
            let error = parse(yaml).unwrap_err();
            assert!(error.contains(named), "{error}");
        }
    }
}
