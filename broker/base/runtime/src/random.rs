//! Random numbers from the operating system.

use std::hash::{BuildHasher, RandomState};

/// Unpredictable bytes, or `None` if the system's generator fails.
#[must_use]
pub fn random_bytes<const N: usize>() -> Option<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).ok().map(|()| bytes)
}

/// A random number that is not a secret.
#[must_use]
pub fn random_u64() -> u64 {
    random_bytes().map_or_else(|| RandomState::new().hash_one(()), u64::from_le_bytes)
}
