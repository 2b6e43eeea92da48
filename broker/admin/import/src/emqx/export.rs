//! The file that `emqx_ctl data export` writes in EMQX 4.3 and 4.4.

use super::database::{self, Entry};
use crate::input::{Malformed, parse_json};
use crate::translation::{Password, Translation};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::Value;
use std::cmp::Reverse;
use std::collections::BTreeMap;

const SALT_BYTES: usize = 4;

#[derive(Deserialize, Default)]
#[serde(default)]
struct Export {
    auth_mnesia: Vec<User>,
    acl_mnesia: Vec<Rule>,
    blacklist: Vec<Value>,
}

#[derive(Deserialize, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Username,
    ClientId,
    All,
}

#[derive(Deserialize)]
struct User {
    login: String,
    r#type: Kind,
    /// Base64 of the salt and the hexadecimal digest.
    password: String,
}

#[derive(Deserialize)]
struct Rule {
    r#type: Kind,
    #[serde(default)]
    type_value: String,
    topic: String,
    action: String,
    access: String,
    #[serde(default)]
    created_at: i64,
}

pub(super) fn is_export(text: &str) -> bool {
    let has_key = |key: &&str| text.split(*key).skip(1).any(|after| after.trim_start().starts_with(':'));
    database::is_json(text) && [r#""auth_mnesia""#, r#""acl_mnesia""#].iter().any(has_key)
}

/// `hash` is the value of `--hash`.
pub(super) fn translate_users(
    text: &str,
    hash: Option<&str>,
    into: &mut Translation,
) -> Result<(), Malformed> {
    let mut users = parse(text, into)?.auth_mnesia;
    if users.is_empty() {
        return Err(Malformed::at("auth_mnesia", "the export has no users; omit --users"));
    }
    users.sort_by_key(|user| user.r#type != Kind::Username);
    for user in users {
        if user.r#type != Kind::Username {
            let place = format!("client ID {:?}", user.login);
            if into.users.contains_key(&user.login) {
                into.note(&place, "skipped: a user has the same name");
                continue;
            }
            into.note(&place, "the client must now send this ID as its username");
        }
        into.add_user(
            &user.login,
            user.password(hash),
            "check that --hash matches auth.mnesia.password_hash",
        )?;
    }
    Ok(())
}

pub(super) fn translate_rules(text: &str, into: &mut Translation) -> Result<(), Malformed> {
    let mut rules = parse(text, into)?.acl_mnesia;
    // EMQX 4 evaluates the newest rule first.
    rules.sort_by_key(|rule| (Reverse(rule.created_at), rule.access == "allow"));
    let mut by_owner = BTreeMap::<_, Vec<_>>::new();
    for Rule { r#type, type_value, topic, action, access, .. } in rules {
        let owner = [Kind::ClientId, Kind::Username].map(|kind| (r#type == kind).then(|| type_value.clone()));
        let rule =
            database::Rule { permission: access, action, topic: topic.into(), conditions: BTreeMap::new() };
        by_owner.entry(owner).or_default().push(rule);
    }
    let entries =
        by_owner.into_iter().map(|([clientid, username], rules)| Entry { clientid, username, rules });
    database::add_entries(entries.collect(), into)
}

fn parse(text: &str, into: &mut Translation) -> Result<Export, Malformed> {
    if matches!(
        parse_json::<Value>(text)?["version"].as_str(),
        Some("1" | "3.2" | "3.4" | "4.0" | "4.1" | "4.2")
    ) {
        let reason = "exports of EMQX 4.2 and earlier are not supported; load the file into EMQX 4.4 and export it again";
        return Err(Malformed::at("version", reason));
    }
    let export: Export = parse_json(text)?;
    if !export.blacklist.is_empty() {
        into.note("blacklist", "banned clients are not imported; remove these users or add deny rules");
    }
    Ok(export)
}

impl User {
    fn password(&self, hash: Option<&str>) -> Password {
        let bytes = STANDARD.decode(&self.password).unwrap_or_default();
        let (salt, rest) = bytes.split_at_checked(SALT_BYTES).unwrap_or_default();
        let digest = hex::decode(rest).unwrap_or_default();
        let name = match (hash, digest.len()) {
            (Some("plain"), _) => {
                let plain = rest.strip_prefix(salt).and_then(|plain| String::from_utf8(plain.to_vec()).ok());
                return plain.map_or(Password::Hashed(String::new()), Password::Plain);
            }
            (Some("sha"), _) | (None, 20) => "sha1",
            (Some(name), _) => name,
            (None, 16) => "md5",
            (None, 64) => "sha512",
            (None, _) => "sha256",
        };
        Password::Hashed(format!(
            "DIGEST${name}$prefix${}${}",
            STANDARD.encode(salt),
            STANDARD.encode(digest)
        ))
    }
}
