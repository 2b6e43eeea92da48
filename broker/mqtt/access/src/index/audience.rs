//! The clients to which a rule applies, and the keys under which the index lists them.

use crate::client::Client;
use crate::rules::{Rule, Who};
use tidemill_contract::network::Network;

/// A rule is indexed once for each combination of user, client ID and address, up to this number.
const COMBINATIONS_MAX: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Audience {
    /// Sorted.
    users: Vec<String>,
    pub(crate) who: Who,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Key {
    User(String),
    ClientId(String),
    /// A substring of the username or the client ID.
    Literal(String),
    Network(Network),
}

impl Audience {
    /// Splits short lists. Otherwise the rules `users: [backend, deviceN]` would put `backend` in one audience per rule.
    pub(super) fn of(rule: &Rule) -> Vec<Self> {
        fn singles<T>(list: &[T]) -> impl Iterator<Item = &[T]> {
            list.chunks(1).chain(list.is_empty().then_some(list))
        }
        let Rule { users, who, .. } = rule;
        let lengths = [users.len(), who.client_ids.len(), who.addresses.len()];
        if lengths.into_iter().map(|length| length.max(1)).fold(1, usize::saturating_mul) > COMBINATIONS_MAX {
            return vec![Self { users: users.clone(), who: who.clone() }];
        }
        let mut audiences = Vec::new();
        for users in singles(users) {
            for client_ids in singles(&who.client_ids) {
                audiences.extend(singles(&who.addresses).map(|addresses| Self {
                    users: users.to_vec(),
                    who: Who {
                        client_ids: client_ids.to_vec(),
                        addresses: addresses.to_vec(),
                        ..who.clone()
                    },
                }));
            }
        }
        audiences
    }

    /// Every client of the audience has at least one key of each list.
    pub(super) fn key_lists(&self) -> impl Iterator<Item = Vec<Key>> {
        let who = &self.who;
        let names: [Vec<_>; 2] = [
            self.users.iter().cloned().map(Key::User).collect(),
            who.client_ids.iter().cloned().map(Key::ClientId).collect(),
        ];
        let literals = who.user_regex.iter().chain(&who.client_id_regex).flat_map(|regex| &regex.literals);
        let networks =
            who.addresses.iter().filter_map(|one| Network::around(one.edges()[0], one.prefix_length()));
        let lists = names.into_iter().chain(literals.map(|literal| vec![Key::Literal(literal.clone())]));
        lists.chain([networks.map(Key::Network).collect()]).filter(|keys| !keys.is_empty())
    }

    pub(super) fn includes(&self, client: &Client) -> bool {
        let Who { addresses, listeners, .. } = &self.who;
        let is_in = |network: &Network| client.address.is_some_and(|address| network.contains(address));
        (addresses.is_empty() || addresses.iter().any(is_in))
            && (listeners.is_empty() || listeners.iter().any(|name| **name == *client.listener))
            && self.includes_names(client)
    }

    /// Ignores the address and the listener.
    pub(super) fn includes_names(&self, client: &Client) -> bool {
        let (who, user, client_id) = (&self.who, client.user.as_deref(), &*client.client_id);
        let has = |names: &[String], name: &str| names.binary_search_by(|one| one.as_str().cmp(name)).is_ok();
        let has_wildcard = || user.into_iter().chain([client_id]).any(|name| name.contains(['+', '#']));
        who.anonymous.is_none_or(|anonymous| anonymous == user.is_none())
            && !(who.needs_plain_names && has_wildcard())
            && (self.users.is_empty() || client.user_names().any(|name| has(&self.users, name)))
            && (who.client_ids.is_empty() || has(&who.client_ids, client_id))
            && who
                .user_regex
                .as_ref()
                .is_none_or(|regex| client.user_names().any(|name| regex.is_match(name)))
            && who.client_id_regex.as_ref().is_none_or(|regex| regex.is_match(client_id))
    }
}
