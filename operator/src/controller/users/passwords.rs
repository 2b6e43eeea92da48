//! Generates passwords, and hashes them so that the text stays the same while the password does: brokers close the
//! connections of a user whose hash changes.

use super::UserRefusal;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ring::hmac;
use std::collections::BTreeMap;
use tidemill_access::hash::{hash_chosen, hash_generated};

/// Slow hashes in one pass. Further users wait for the next one.
const SLOW_HASHES_MAX: usize = 100;
/// 160 bits, in hexadecimal digits.
const GENERATED_LENGTH: usize = 40;

/// Text that nobody can guess without `seed`, another one for each `purpose`.
pub(super) fn generate(seed: &[u8; 32], purpose: &str) -> Vec<u8> {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, seed), purpose.as_bytes());
    tag.as_ref().iter().flat_map(|byte| format!("{byte:02x}").into_bytes()).take(GENERATED_LENGTH).collect()
}

/// A salt is derived from user and password, so it shows whether a stored hash is current without the cost of hashing. The
/// key of the derivation would make guessing as cheap; no broker mounts it.
pub(super) struct Hashes<'a> {
    salt_key: hmac::Key,
    stored: BTreeMap<&'a str, &'a str>,
    slow_hashes_left: usize,
}

impl<'a> Hashes<'a> {
    pub(super) fn new(salt_key: &[u8], stored: &'a [u8]) -> Self {
        let salt_key = hmac::Key::new(hmac::HMAC_SHA256, salt_key);
        let lines = str::from_utf8(stored).unwrap_or_default().lines();
        let stored = lines.filter_map(|line| line.rsplit_once(':')).collect();
        Self { salt_key, stored, slow_hashes_left: SLOW_HASHES_MAX }
    }

    /// The line of `user` in the password file.
    pub(super) fn line(&mut self, user: &str, password: &[u8]) -> Result<String, UserRefusal> {
        let tag = hmac::sign(&self.salt_key, &[user.as_bytes(), b"\0", password].concat());
        let salt: &[u8; 16] = tag.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
        let is_generated = password.len() == GENERATED_LENGTH && password.iter().all(u8::is_ascii_hexdigit);
        let hash = match self.stored.get(user) {
            Some(hash) if hash.contains(&STANDARD_NO_PAD.encode(salt)) => (*hash).to_owned(),
            _ if is_generated => hash_generated(password, salt),
            _ => {
                self.slow_hashes_left = self.slow_hashes_left.checked_sub(1).ok_or(UserRefusal::Pending)?;
                hash_chosen(password, salt)
            }
        };
        Ok(format!("{user}:{hash}\n"))
    }
}
