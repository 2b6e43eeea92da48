//! Verifies passwords. A slow hash is computed in the background, and only until the password has matched once.

use ring::hmac;
use ring::rand::SystemRandom;
use std::sync::{Arc, OnceLock};
use tidemill_access::hash::PasswordHash;
use tidemill_reload::FileError;
use tidemill_runtime::background::Background;
use tokio::sync::Mutex;

/// Each thread needs up to 46 MiB for a hash of Mosquitto.
const THREADS_MAX: usize = 4;

/// A keyed digest of the password that has matched. Clients cannot compute it, so the time of a comparison reveals nothing.
pub(super) type VerifiedDigest = OnceLock<[u8; 16]>;

#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) threads: Background,
    key: hmac::Key,
}

impl Verifier {
    pub(super) fn start(config_key: &str) -> Result<Self, FileError> {
        Ok(Self {
            threads: Background::start("passwords", THREADS_MAX)
                .map_err(|error| FileError::new(config_key, error))?,
            key: hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
                .map_err(|_| FileError::new(config_key, "the system random number generator failed"))?,
        })
    }

    /// `turn` allows one hash at a time, so that wrong passwords for one user do not delay all users.
    pub(super) async fn verify<U: AsRef<VerifiedDigest> + Send + Sync + 'static>(
        &self,
        user: &Arc<U>,
        hash: &PasswordHash,
        turn: &Mutex<()>,
        password: &[u8],
    ) -> bool {
        if !hash.is_slow() {
            return hash.verify(password);
        }
        let digest =
            *hmac::sign(&self.key, password).as_ref().first_chunk().expect("the digest has 32 bytes");
        let is_verified = || U::as_ref(user).get() == Some(&digest);
        if is_verified() {
            return true;
        }
        let _turn = turn.lock().await;
        if is_verified() {
            return true;
        }
        let (user, hash, password) = (Arc::clone(user), hash.clone(), password.to_vec());
        let verified = self.threads.run(async move {
            let matches = hash.verify(&password);
            if matches {
                U::as_ref(&user).get_or_init(|| digest);
            }
            matches
        });
        verified.await.unwrap_or(false)
    }
}
