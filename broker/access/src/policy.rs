//! Decides what a client may do: the first rule that applies, of its login and then of the files.

use crate::client::{Client, Grant};
use crate::rules::{Cases, Pattern, Rule, RuleSet};
use std::fmt;
use std::sync::Arc;
use tidemill_contract::config::Permission;
use tidemill_core::filter::{covers, overlap};
use tidemill_core::packet::QoS;

/// All rules of a broker.
#[derive(Debug, Clone, Default)]
pub struct Policy {
    /// In the order in which they are tried.
    pub files: Vec<RuleSet>,
    /// `acl.otherwise`.
    pub otherwise: Option<Permission>,
    /// A service is asked where no rule applies.
    pub has_service: bool,
}

/// What a client wants to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Act {
    Publish,
    Subscribe,
    Receive,
}

impl Act {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Publish => "publish",
            Self::Subscribe => "subscribe",
            Self::Receive => "receive",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request<'a> {
    pub act: Act,
    /// A valid topic or filter. A filter stands for all topics that it matches.
    pub topic: &'a str,
    pub qos: QoS,
    pub retain: bool,
}

impl<'a> Request<'a> {
    /// One for each QoS and retain flag.
    pub fn all(act: Act, topic: &'a str) -> impl Iterator<Item = Self> {
        let levels = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
        levels.into_iter().flat_map(move |qos| [false, true].map(|retain| Self { act, topic, qos, retain }))
    }
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verdict<'a> {
    pub is_allowed: bool,
    /// Where the rule stands that decides; `None` if none applies.
    pub rule: Option<&'a str>,
}

impl fmt::Display for Verdict<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = if self.is_allowed { "allowed" } else { "denied" };
        write!(formatter, "{word} by {}", self.rule.unwrap_or("acl.otherwise, because no rule applies"))
    }
}

/// The rules that are about one client, with its names put in.
#[derive(Debug)]
pub struct Rights {
    rules: Box<[Bound]>,
    otherwise: Permission,
    has_unfit_name: bool,
}

#[derive(Debug)]
struct Bound {
    rule: Arc<Rule>,
    /// Its filters that have placeholders, and whether each is literal.
    filled: Box<[(Box<str>, bool)]>,
}

impl Policy {
    /// Whether a client that brings no rules may do everything.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.files.is_empty() && !self.has_service && self.otherwise != Some(Permission::Deny)
    }

    #[must_use]
    pub fn rights_of(&self, client: &Client, grant: &Grant) -> Rights {
        let claimed =
            Client { user: client.user.clone().or_else(|| grant.claimed_user.clone()), ..client.clone() };
        let sets = grant
            .rules
            .iter()
            .map(|set| (&**set, &claimed))
            .chain(self.files.iter().map(|set| (set, client)));
        let (mut rules, mut has_unfit_name) = (Vec::new(), false);
        for (set, client) in sets {
            for rule in set.about(client) {
                let open = rule.topics.iter().filter(|pattern| pattern.filter.plain().is_none());
                let filled = open.filter_map(|pattern| {
                    let filter = pattern.filter.fill(|name| client.value_of(name))?;
                    let is_fit = fits(pattern, rule.permission, client, &filter);
                    has_unfit_name |= !is_fit;
                    is_fit.then(|| (filter.into(), pattern.is_literal))
                });
                rules.push(Bound { rule: Arc::clone(rule), filled: filled.collect() });
            }
        }
        let default =
            if self.is_open() && grant.rules.is_none() { Permission::Allow } else { Permission::Deny };
        Rights { rules: rules.into(), otherwise: self.otherwise.unwrap_or(default), has_unfit_name }
    }
}

/// Clients choose their names. None may turn an `allow` into one for other topics, or get around a `deny`.
fn fits(pattern: &Pattern, permission: Permission, client: &Client, filter: &str) -> bool {
    let mut values = pattern.filter.names().filter_map(|name| client.value_of(name));
    match permission {
        Permission::Deny => values.all(|value| !value.contains(['+', '#'])),
        Permission::Allow => {
            values.all(|value| !value.is_empty() && !value.contains(['/', '+', '#', '\0']))
                && !(pattern.filter.begins_with_placeholder() && filter.starts_with('$'))
        }
    }
}

impl Rights {
    /// Whether a filter was left out because a name of the client cannot stand in it.
    #[must_use]
    pub fn has_unfit_name(&self) -> bool {
        self.has_unfit_name
    }

    /// Allowed means: for every topic of the request.
    #[must_use]
    pub fn decide(&self, request: Request<'_>) -> Verdict<'_> {
        self.search(request, Permission::Deny)
    }

    /// Allowed means: for some topic of the request.
    #[must_use]
    pub fn decide_any(&self, request: Request<'_>) -> Verdict<'_> {
        self.search(request, Permission::Allow)
    }

    /// What keeps the client from receiving all that a subscription brings. A member of a group must: else it would take
    /// messages away from the others.
    pub fn gaps(&self, filter: &str, qos: QoS) -> impl Iterator<Item = Verdict<'_>> {
        let requests = Request::all(Act::Receive, filter).filter(move |request| request.qos <= qos);
        requests.map(|request| self.decide(request)).filter(|verdict| !verdict.is_allowed)
    }

    /// The first rule that covers the request, or that says `sought` about a part of it that no earlier rule has.
    fn search(&self, request: Request<'_>, sought: Permission) -> Verdict<'_> {
        let has_parts = request.topic.contains(['+', '#']);
        let mut earlier = Vec::new();
        let found = self.rules.iter().filter(|bound| bound.is_about(request)).find(|bound| {
            let permission = bound.rule.permission;
            bound.rule.topics.is_empty()
                || bound.filters().any(|(filter, is_literal)| {
                    if is_literal && request.act != Act::Receive {
                        return filter == request.topic;
                    }
                    // Refusing one filter says nothing about the messages that others bring.
                    if is_literal && permission == Permission::Deny && filter.contains(['+', '#']) {
                        return false;
                    }
                    if has_parts && permission == sought {
                        let part = overlap(filter, request.topic);
                        return part
                            .is_some_and(|part| !earlier.iter().any(|wide: &&str| covers(wide, &part)));
                    }
                    earlier.extend(has_parts.then_some(filter));
                    covers(filter, request.topic)
                })
        });
        Verdict {
            is_allowed: found.map_or(self.otherwise, |bound| bound.rule.permission) == Permission::Allow,
            rule: found.map(|bound| &*bound.rule.origin),
        }
    }
}

impl Bound {
    fn is_about(&self, request: Request<'_>) -> bool {
        let Cases { publish, subscribe, receive } = self.rule.cases;
        let bits = match request.act {
            Act::Publish => publish,
            Act::Subscribe => subscribe,
            Act::Receive => receive,
        };
        bits & Cases::bit(request.qos as u8, request.retain) != 0
    }

    fn filters(&self) -> impl Iterator<Item = (&str, bool)> {
        let plain =
            self.rule.topics.iter().filter_map(|pattern| Some((pattern.filter.plain()?, pattern.is_literal)));
        plain.chain(self.filled.iter().map(|(filter, is_literal)| (&**filter, *is_literal)))
    }
}
