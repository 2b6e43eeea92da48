//! RabbitMQ's `definitions.json`. Its rights are regular expressions over exchanges, queues and routing keys.

mod routing_keys;

use crate::input::{Malformed, parse_json};
use crate::translation::{Password, Translation, rule_named};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use regex::Regex;
use routing_keys::{filters_for_user, filters_of};
use serde::Deserialize;
use std::collections::BTreeMap;
use tidemill_contract::rules::{Action, Rule};

const SALT_BYTES: usize = 4;
/// The cache of compiled expressions is cleared at this size.
const REGEXES_MAX: usize = 256;

/// The settings of the MQTT plugin, which the file does not have.
#[derive(Debug, clap::Args)]
pub(crate) struct Plugin {
    /// The mqtt.vhost setting of RabbitMQ. Users without permissions in this virtual host are skipped.
    #[arg(long, default_value = "/")]
    vhost: String,
    /// The mqtt.exchange setting of RabbitMQ.
    #[arg(long, default_value = "amq.topic")]
    exchange: String,
}

#[derive(Deserialize)]
#[serde(expecting = "an object with users and permissions")]
struct Definitions {
    users: Vec<User>,
    permissions: Vec<Permission>,
    #[serde(default)]
    topic_permissions: Vec<TopicPermission>,
}

#[derive(Deserialize)]
struct User {
    name: String,
    password: Option<String>,
    password_hash: Option<String>,
    hashing_algorithm: Option<String>,
}

#[derive(Deserialize)]
struct Permission {
    user: String,
    vhost: String,
    configure: String,
    write: String,
    read: String,
}

#[derive(Deserialize)]
struct TopicPermission {
    user: String,
    vhost: String,
    exchange: String,
    write: String,
    read: String,
}

pub(crate) fn translate(text: &str, plugin: &Plugin, into: &mut Translation) -> Result<(), Malformed> {
    let file: Definitions = parse_json(text)?;
    let permissions = file.permissions.iter().filter(|entry| entry.vhost == plugin.vhost);
    let permissions: BTreeMap<_, _> = permissions.map(|entry| (&entry.user, entry)).collect();
    if permissions.is_empty() {
        return Err(Malformed::at(
            format!("virtual host {:?}", plugin.vhost),
            "no user has permissions in this virtual host; check --vhost",
        ));
    }
    let topics = file
        .topic_permissions
        .iter()
        .filter(|entry| entry.vhost == plugin.vhost && entry.exchange == plugin.exchange);
    let topics: BTreeMap<_, _> = topics.map(|entry| (&entry.user, entry)).collect();
    let mut regexes = Regexes::default();
    for user in &file.users {
        let place = format!("user {:?}", user.name);
        let Some(permission) = permissions.get(&user.name) else {
            into.note(&place, "skipped: the user has no permissions in this virtual host");
            continue;
        };
        if user.name == "guest" {
            into.note(
                &place,
                "skipped: by default, RabbitMQ allows this user to connect only from localhost",
            );
            continue;
        }
        into.add_user(&user.name, user.password(), "set a new password")?;
        let qualified = Some(format!("{}:{}", plugin.vhost, user.name))
            .filter(|name| plugin.vhost != "/" && !permissions.contains_key(name));
        if let Some(name) = &qualified {
            into.add_user(name, user.password(), "set a new password")?;
            into.note(
                "usernames",
                "each user is imported as USER and as VHOST:USER; change or remove both together",
            );
        }
        let (write, read) =
            topics.get(&user.name).map_or((".*", ".*"), |topics| (&topics.write, &topics.read));
        for (action, keys) in [(Action::Publish, write), (Action::Subscribe, read)] {
            match permission.allows(action, &plugin.exchange, &mut regexes) {
                Ok(true) => {
                    let rule =
                        Rule { allow: vec![action], users: vec![user.name.clone()], ..rule_named(&place) };
                    into.add_rule(rule.clone(), &filters_of(keys, action));
                    if let Some(name) = &qualified {
                        let filters = filters_for_user(keys, action, &user.name);
                        into.add_rule(Rule { users: vec![name.clone()], ..rule }, &filters);
                    }
                }
                Ok(false) => {}
                Err(note) => into.note(&place, &note),
            }
        }
    }
    Ok(())
}

impl User {
    fn password(&self) -> Password {
        let Some(text) = self.password_hash.as_ref().filter(|text| !text.is_empty()) else {
            return self.password.clone().map_or(Password::Missing, Password::Plain);
        };
        let bytes = STANDARD.decode(text).unwrap_or_default();
        let (salt, hash) = bytes.split_at_checked(SALT_BYTES).unwrap_or_default();
        let digest = match (&self.hashing_algorithm, hash.len()) {
            (Some(name), _) => name.trim_start_matches("rabbit_password_hashing_"),
            (None, 16) => "md5",
            (None, 64) => "sha512",
            (None, _) => "sha256",
        };
        Password::Hashed(format!(
            "DIGEST${digest}$prefix${}${}",
            STANDARD.encode(salt),
            STANDARD.encode(hash)
        ))
    }
}

impl Permission {
    /// A publisher writes to the exchange. A subscriber reads from it, into a queue that is named after its client id.
    fn allows(&self, action: Action, exchange: &str, regexes: &mut Regexes) -> Result<bool, String> {
        if action == Action::Publish {
            return regexes.match_all(&self.write, &[exchange]);
        }
        if !regexes.match_all(&self.read, &[exchange])? {
            return Ok(false);
        }
        // An expression that takes both the empty client id and one with every sign is taken to ignore the client id.
        let odd = format!("mqtt-subscription-{}qos1", (' '..='~').collect::<String>());
        for pattern in [&self.configure, &self.write, &self.read] {
            if !regexes.match_all(pattern, &["mqtt-subscription-qos0", &odd])? {
                return Err(format!(
                    "subscribing is not allowed: {pattern:?} does not match the queue name of every client ID"
                ));
            }
        }
        Ok(true)
    }
}

/// Compiled expressions by their text. Most users have the same few.
#[derive(Default)]
struct Regexes(BTreeMap<String, Option<Regex>>);

impl Regexes {
    /// In RabbitMQ, the empty expression matches nothing.
    fn match_all(&mut self, pattern: &str, names: &[&str]) -> Result<bool, String> {
        if self.0.len() >= REGEXES_MAX {
            self.0.clear();
        }
        let regex = self.0.entry(pattern.to_owned()).or_insert_with(|| Regex::new(pattern).ok());
        let regex = regex.as_ref().ok_or_else(|| {
            format!("{pattern:?} allows nothing: the regular expression is invalid or unsupported")
        })?;
        Ok(!pattern.is_empty() && names.iter().all(|name| regex.is_match(name)))
    }
}
