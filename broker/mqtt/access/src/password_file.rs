//! A file with one `user:hash` on each line, as mosquitto has it. A name may contain colons: no hash does.

use crate::hash::PasswordHash;
use std::collections::BTreeMap;
use tidemill_contract::text::{LineError, entries};

/// Starts a comment that lists the tenants which the users of the file need. Without them, all users would share their topics.
pub const REQUIRED_TENANTS: &str = "# Required tenants:";

/// The users of a file.
///
/// # Errors
///
/// [`LineError`]: use nothing of the file.
pub fn parse(text: &str) -> Result<BTreeMap<String, PasswordHash>, LineError> {
    let mut users = BTreeMap::new();
    for entry in lines(text) {
        let (line, user, hash) = entry?;
        let wrong = |reason: String| LineError { line, reason };
        let hash = PasswordHash::parse(hash).map_err(|error| wrong(error.to_string()))?;
        if users.insert(user.to_owned(), hash).is_some() {
            return Err(wrong(format!("duplicate user {user:?}")));
        }
    }
    Ok(users)
}

/// The line number, the username and the unchecked hash of each entry.
pub fn lines(text: &str) -> impl Iterator<Item = Result<(usize, &str, &str), LineError>> {
    entries(text).map(|(line, entry)| {
        let (user, hash) =
            split(entry).ok_or_else(|| LineError { line, reason: "expected USER:HASH".to_owned() })?;
        Ok((line, user, hash))
    })
}

/// Checks the lines that start with [`REQUIRED_TENANTS`].
///
/// # Errors
///
/// The first missing tenant, and the remedy.
pub fn check_tenants(text: &str, is_isolated: impl Fn(&str) -> bool) -> Result<(), String> {
    let mut required =
        text.lines().filter_map(|line| line.strip_prefix(REQUIRED_TENANTS)).flat_map(str::split_whitespace);
    required.find(|name| !is_isolated(name)).map_or(Ok(()), |name| {
        Err(format!("its users need the isolated tenant {name:?}; add it to tenants, or remove it from the line {REQUIRED_TENANTS:?}"))
    })
}

/// Whether a file can hold a user of this name.
#[must_use]
pub fn takes_name(user: &str) -> bool {
    let is_lost =
        |letter: char| letter.is_control() || ['\u{FEFF}', char::REPLACEMENT_CHARACTER].contains(&letter);
    !user.is_empty() && user.trim() == user && !user.starts_with('#') && !user.contains(is_lost)
}

/// The file with `hash` for `user`, or without that user. All other lines stay.
#[must_use]
pub fn with_user(text: &str, user: &str, hash: Option<&str>) -> String {
    let mut new = hash.map(|hash| format!("{user}:{hash}\n"));
    let is_users = |line: &str| split(line).is_some_and(|(name, _)| name == user);
    let kept: String = text
        .lines()
        .filter_map(|line| if is_users(line) { new.take() } else { Some(format!("{line}\n")) })
        .collect();
    kept + &new.unwrap_or_default()
}

fn split(entry: &str) -> Option<(&str, &str)> {
    let (user, hash) = entry.rsplit_once(':')?;
    Some((user.trim(), hash.trim())).filter(|(user, _)| !user.is_empty())
}
