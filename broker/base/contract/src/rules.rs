//! A file of rules, in YAML: what `acl.files` names, the operator writes and `import` makes.

use crate::network::Network;
use schemars::JsonSchema;
use serde::de::value::SeqAccessDeserializer;
use serde::de::{Deserializer, Error, IntoDeserializer, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::marker::PhantomData;

/// Rules in their order, and their tests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RulesFile {
    /// The first one that applies decides.
    pub rules: Vec<Rule>,
    /// Sentences such as `pump-7 may not read plant/secret/temp`. Rules that break one are not used.
    #[serde(default, deserialize_with = "one_or_more", skip_serializing_if = "Vec::is_empty")]
    pub expect: Vec<String>,
}

/// Has either `allow` or `deny`. It applies if all its conditions hold; a list holds if one of its entries does.
#[serde_with::apply(
    Option => #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")],
    Vec => #[serde(default, deserialize_with = "one_or_more", skip_serializing_if = "Vec::is_empty")],
)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(rename = "AclRule")]
pub struct Rule {
    /// The name of the rule in the log and in `check-acl`.
    pub name: Option<String>,
    /// The allowed actions.
    pub allow: Vec<Action>,
    /// The denied actions.
    pub deny: Vec<Action>,
    /// Filters, with `${username}` and `${clientid}`; `eq FILTER` is that very filter. Default: all topics, also with `$`.
    pub topics: Vec<String>,
    /// User names.
    pub users: Vec<String>,
    /// A regular expression that is found in the user name.
    pub user_regex: Option<String>,
    /// Only clients without a user, or only those with one.
    pub anonymous: Option<bool>,
    /// Client ids.
    pub client_ids: Vec<String>,
    /// A regular expression that is found in the client id.
    pub client_id_regex: Option<String>,
    /// IP addresses or CIDR ranges of the client.
    #[schemars(with = "Vec<String>")]
    pub addresses: Vec<Network>,
    /// Names of listeners.
    pub listeners: Vec<String>,
    /// QoS of the message, or what the subscription asks for.
    pub qos: Vec<u8>,
    /// Only messages that are published with, or without, the retain flag.
    pub retain: Option<bool>,
}

/// An action of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "AclAction")]
pub enum Action {
    /// Publishes, also by its will.
    #[serde(alias = "write")]
    Publish,
    /// Subscribes, and receives what the subscription brings.
    #[serde(alias = "read")]
    Subscribe,
    /// Receives a message. Says nothing about SUBSCRIBE.
    Receive,
    /// Publishes and subscribes.
    All,
}

/// A key without a value is refused: a condition that is left out holds for everybody.
fn given<'de, T: Deserialize<'de>, D: Deserializer<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    Option::deserialize(deserializer)?.map(Some).ok_or_else(|| Error::custom("the key has no value"))
}

/// A list, or its only entry. An empty one is refused, as in [`given`].
pub(crate) fn one_or_more<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    struct Entries<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for Entries<T> {
        type Value = Vec<T>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("one value or a list (names that look like numbers need quotes)")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<Vec<T>, E> {
            T::deserialize(text.into_deserializer()).map(|entry| vec![entry])
        }

        fn visit_u64<E: Error>(self, number: u64) -> Result<Vec<T>, E> {
            T::deserialize(number.into_deserializer()).map(|entry| vec![entry])
        }

        fn visit_i64<E: Error>(self, number: i64) -> Result<Vec<T>, E> {
            T::deserialize(number.into_deserializer()).map(|entry| vec![entry])
        }

        fn visit_seq<A: SeqAccess<'de>>(self, entries: A) -> Result<Vec<T>, A::Error> {
            let entries = Vec::deserialize(SeqAccessDeserializer::new(entries))?;
            if entries.is_empty() { Err(Error::custom("the list is empty")) } else { Ok(entries) }
        }
    }

    deserializer.deserialize_any(Entries(PhantomData))
}
