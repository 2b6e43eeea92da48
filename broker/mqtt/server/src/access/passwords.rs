//! Users of password files. A slow hash is computed in the background, and only until it has fitted once.

use super::{Credentials, Finding, Login, LoginEnd, LoginError, Withdrawal};
use crate::reload::{Current, FileError, Reloads, read_text};
use ring::hmac;
use ring::rand::SystemRandom;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use tidemill_access::hash::PasswordHash;
use tidemill_access::password_file;
use tidemill_contract::warnings::typographic_quotes;
use tidemill_runtime::background::Background;
use tokio::sync::Mutex;

/// Each takes up to 46 MiB for a hash of mosquitto's.
const THREADS_MAX: usize = 4;

type Users = BTreeMap<String, Arc<User>>;

#[derive(Debug)]
pub(super) struct Passwords {
    files: Vec<Current<Users>>,
    hashing: Background,
    /// Random; keeps passwords out of `User::proved`.
    key: hmac::Key,
}

struct User {
    hash: PasswordHash,
    /// A digest of the password that has fitted.
    proved: OnceLock<Box<hmac::Tag>>,
    /// One hash at a time, so that guesses at one user do not hold up the others.
    turn: Mutex<()>,
}

impl Passwords {
    pub(super) fn open(key: &str, paths: &[PathBuf], reloads: &Reloads) -> Result<Self, FileError> {
        let watch = |(index, path): (usize, PathBuf)| {
            let key = if paths.len() > 1 { format!("{key}[{index}]") } else { key.to_owned() };
            reloads.watch(&key, vec![path.clone()], move |former| {
                let text = read_text(&path)?;
                if text.trim().is_empty()
                    && former.is_some_and(|users: &Users| !users.is_empty())
                    && !is_mounted_by_kubernetes(&path)
                {
                    return Err(FileError::new(
                        &path,
                        "the file is empty; to remove all users, leave a comment in the file",
                    ));
                }
                let hashes = password_file::parse(&text).map_err(|error| FileError::new(&path, error))?;
                if let Some((user, mistake)) =
                    hashes.keys().find_map(|user| Some((user, typographic_quotes(user)?)))
                {
                    let warning = format!("{}: the user {user:?} {mistake}", path.display());
                    tracing::warn!(warning, "suspicious config value");
                }
                Ok(users_of(hashes, former))
            })
        };
        Ok(Self {
            files: paths.iter().cloned().enumerate().map(watch).collect::<Result<_, _>>()?,
            hashing: Background::start("passwords", THREADS_MAX)
                .map_err(|error| FileError::new(key, error))?,
            key: hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
                .map_err(|_| FileError::new(key, "the system random number generator failed"))?,
        })
    }

    pub(super) fn contains(&self, user: &str) -> bool {
        self.files.iter().any(|file| file.get().contains_key(user))
    }

    pub(super) async fn identify(&self, credentials: &Credentials<'_>) -> Result<Finding, LoginError> {
        let name = credentials.claimed.user.clone().unwrap_or_default();
        let found = self.files.iter().find_map(|file| Some((file.get().get(&*name).cloned()?, file.clone())));
        let Some((user, file)) = found else {
            return Ok(Finding::Unknown("the user is not in the password file".into()));
        };
        if !self.verify(&user, credentials.password.unwrap_or_default()).await {
            let fault = if credentials.password.is_some() { "wrong" } else { "missing" };
            return Err(LoginError::Wrong(format!("the password for user {name:?} is {fault}")));
        }
        let login = Login::of_user("password", Some(name.clone()));
        let withdrawal: Withdrawal = Box::new(move || match file.get().get(&*name) {
            None => Some(LoginEnd::UserRemoved),
            Some(current) => (current.hash != user.hash).then_some(LoginEnd::PasswordChanged),
        });
        Ok(Finding::Known(Login { withdrawal: Some(withdrawal), ..login }))
    }

    async fn verify(&self, user: &Arc<User>, password: &[u8]) -> bool {
        let is_proved = || {
            user.proved.get().is_some_and(|tag| hmac::verify(&self.key, password, (**tag).as_ref()).is_ok())
        };
        if !user.hash.is_slow() {
            return user.hash.verify(password);
        }
        if is_proved() {
            return true;
        }
        let _turn = user.turn.lock().await;
        if is_proved() {
            return true;
        }
        let (user, tag, password) = (Arc::clone(user), hmac::sign(&self.key, password), password.to_vec());
        let verified = self.hashing.run(async move {
            let fits = user.hash.verify(&password);
            if fits {
                user.proved.get_or_init(|| Box::new(tag));
            }
            fits
        });
        verified.await.unwrap_or(false)
    }
}

/// The kubelet replaces such a file atomically, and the operator writes an empty one when the last user is deleted.
fn is_mounted_by_kubernetes(path: &Path) -> bool {
    path.ancestors().skip(1).any(|directory| directory.join("..data").is_symlink())
}

/// Users whose hash is the same keep what they have proved.
fn users_of(hashes: BTreeMap<String, PasswordHash>, former: Option<&Users>) -> Users {
    let user = |(name, hash): (String, PasswordHash)| {
        let same = former.and_then(|users| users.get(&name)).filter(|user| user.hash == hash).cloned();
        (
            name,
            same.unwrap_or_else(|| Arc::new(User { hash, proved: OnceLock::new(), turn: Mutex::default() })),
        )
    };
    hashes.into_iter().map(user).collect()
}
