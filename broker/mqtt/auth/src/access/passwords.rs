//! Users of password files.

use super::resources::is_of_operator;
use super::verifier::{VerifiedDigest, Verifier};
use super::{AccessControl, Credentials, Finding, Login, LoginEnd, LoginError, Withdrawal};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use tidemill_access::hash::PasswordHash;
use tidemill_access::password_file;
use tidemill_contract::warnings::typographic_quotes;
use tidemill_reload::{Current, FileError, Reloads, read_text};
use tokio::sync::Mutex;

type Users = BTreeMap<String, Arc<User>>;

#[derive(Debug)]
pub(super) struct Passwords {
    files: Vec<Current<Users>>,
    paths: Vec<PathBuf>,
    verifier: Verifier,
}

struct User {
    hash: PasswordHash,
    proved: VerifiedDigest,
    turn: Mutex<()>,
}

impl AsRef<VerifiedDigest> for User {
    fn as_ref(&self) -> &VerifiedDigest {
        &self.proved
    }
}

impl Passwords {
    pub(super) fn open(
        key: &str,
        paths: &[PathBuf],
        reloads: &Reloads,
        is_isolated: &(impl Fn(&str) -> bool + Clone + Send + Sync + 'static),
    ) -> Result<Self, FileError> {
        let watch = |(index, path): (usize, PathBuf)| {
            let key = if paths.len() > 1 { format!("{key}[{index}]") } else { key.to_owned() };
            let is_isolated = is_isolated.clone();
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
                password_file::check_tenants(&text, &is_isolated)
                    .map_err(|error| FileError::new(&path, error))?;
                let hashes = password_file::parse(&text).map_err(|error| FileError::new(&path, error))?;
                if let Some((user, mistake)) =
                    hashes.keys().find_map(|user| Some((user, typographic_quotes(user)?)))
                {
                    let warning = format!("{}: the user {user:?} {mistake}", path.display());
                    tracing::warn!(target: crate::LOG_TARGET, warning, "suspicious config value");
                }
                Ok(users_of(hashes, former))
            })
        };
        Ok(Self {
            files: paths.iter().cloned().enumerate().map(watch).collect::<Result<_, _>>()?,
            paths: paths.to_vec(),
            verifier: Verifier::start(key)?,
        })
    }

    /// The first `limit` names of each file in `range` that satisfy `accepts`.
    pub(super) fn list(
        &self,
        range: (Bound<&str>, Bound<&str>),
        limit: usize,
        accepts: &dyn Fn(&str, &Path) -> bool,
    ) -> Vec<(String, &Path)> {
        let mut found = Vec::new();
        for (users, path) in self.files.iter().map(Current::get).zip(&self.paths) {
            let names = users.range::<str, _>(range).map(|(name, _)| name);
            found.extend(
                names.filter(|name| accepts(name, path)).take(limit).map(|name| (name.clone(), &**path)),
            );
        }
        found
    }

    pub(super) fn contains(&self, user: &str) -> bool {
        self.files.iter().any(|file| file.get().contains_key(user))
    }

    pub(super) async fn identify(
        &self,
        gate: &AccessControl,
        credentials: &Credentials<'_>,
    ) -> Result<Finding, LoginError> {
        let name = credentials.claimed.user.clone().unwrap_or_default();
        let found = (self.files.iter().zip(&self.paths))
            .filter(|(_, path)| !gate.ignores(&name, path))
            .find_map(|(file, path)| Some((file.get().get(&*name).cloned()?, file.clone(), path)));
        let Some((user, file, path)) = found else {
            return Ok(Finding::Unknown("the user is not in the password file".into()));
        };
        if !self
            .verifier
            .verify(&user, &user.hash, &user.turn, credentials.password.unwrap_or_default())
            .await
        {
            return Err(credentials.wrong_password());
        }
        let login = Login::of_user("password", Some(name.clone()));
        // An ignored resource has no rules, so its connections must not stay open.
        let stored = gate.stored_users().filter(|_| is_of_operator(path)).map(|_| Arc::clone(&gate.users));
        let withdrawal: Withdrawal = Box::new(move || match file.get().get(&*name) {
            _ if stored.as_ref().is_some_and(|table| table.has_name(&name)) => Some(LoginEnd::UserRemoved),
            None => Some(LoginEnd::UserRemoved),
            Some(current) => (current.hash != user.hash).then_some(LoginEnd::PasswordChanged),
        });
        Ok(Finding::Known(Login { withdrawal: Some(withdrawal), ..login }))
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
