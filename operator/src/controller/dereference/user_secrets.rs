//! Caches the Secrets of unchanged users, so that the frequent passes of a rollout do not read all of them.
//!
//! The users themselves are always listed, so the cache never delays a deletion.

use super::access::ObservedAccess;
use crate::controller::names::user_secret_key;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};
use tidemill_crds::MqttUser;

/// Clusters with fewer users read all Secrets in each pass.
const USERS_MIN: usize = 100;
/// Below the time between two passes over a ready cluster.
const LIFETIME: Duration = Duration::from_secs(55);

/// The UID and the resource version of a user.
type Version = (Option<String>, Option<String>);

#[derive(Default)]
pub struct UserSecrets(Mutex<HashMap<Version, (Instant, Secret)>>);

impl UserSecrets {
    /// Adds the cached Secrets to `observed`. Returns the names of the others.
    pub(super) fn fill(&self, observed: &mut ObservedAccess, now: Instant) -> BTreeSet<String> {
        let (mut cache, mut missing) = (self.0.lock(), BTreeSet::new());
        cache.retain(|_, (read, _)| now - *read < LIFETIME);
        for user in &observed.users {
            match cache.get(&version(user)) {
                Some((_, secret)) => {
                    observed.secrets.extend(user_secret_key(user).map(|key| (key, secret.clone())))
                }
                None => missing.extend(user_secret_key(user)),
            }
        }
        missing
    }

    pub(super) fn remember(&self, observed: &ObservedAccess, now: Instant) {
        let mut cache = self.0.lock();
        for user in observed.users.iter().filter(|_| observed.users.len() >= USERS_MIN) {
            let read = cache.remove(&version(user)).map_or(now, |(read, _)| read);
            let secret = user_secret_key(user).and_then(|name| observed.secrets.get(&name));
            cache.extend(
                secret
                    .filter(|secret| is_cacheable(user, secret))
                    .map(|secret| (version(user), (read, secret.clone()))),
            );
        }
    }
}

fn version(user: &MqttUser) -> Version {
    (user.uid(), user.resource_version())
}

/// A Secret that the pass may write must be read again. A Secret with many keys is shared, and costs only one request.
fn is_cacheable(user: &MqttUser, secret: &Secret) -> bool {
    let value =
        |key: &str| secret.data.as_ref().and_then(|data| data.get(key)).map_or(&[][..], |value| &value.0);
    let is_complete = !secret.owner_references().is_empty()
        && !value("password").is_empty()
        && value("username") == user.username().as_bytes();
    (is_complete || user.spec.password_from.is_some())
        && secret.data.as_ref().is_some_and(|data| data.len() <= 8)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn only_changed_users_are_read_until_the_cache_expires() {
        let (cache, mut observed, now) = (UserSecrets::default(), ObservedAccess::default(), Instant::now());
        for name in (0..USERS_MIN).map(|number| format!("u{number}")) {
            let (metadata, spec) = (
                json!({"name": name, "uid": name}),
                json!({"cluster": "demo", "passwordFrom": {"secretName": name}}),
            );
            observed.users.push(from_value(json!({"metadata": metadata, "spec": spec})).unwrap());
            observed.secrets.insert(name, from_value(json!({"metadata": metadata, "data": {}})).unwrap());
        }
        cache.remember(&observed, now);
        observed.users[7].metadata.resource_version = Some("2".to_owned());
        assert_eq!(cache.fill(&mut observed, now), ["u7".to_owned()].into());
        cache.remember(&observed, now + LIFETIME / 2);
        assert_eq!(cache.fill(&mut observed, now + LIFETIME).len(), USERS_MIN - 1);
    }
}
