//! The section `tenants`.

use super::{Config, ConfigError, DNS_NAME, conflict, invalid_name};
use crate::rules::one_or_more;
use crate::streams::is_stream_name;
use crate::units;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum number of configured tenants.
pub const TENANTS_MAX: usize = 256;
const PATTERNS_MAX: usize = 16;
const PATTERN_BYTES_MAX: usize = 256;
const NUMBER_MAX: u64 = 9_007_199_254_740_991;

/// A group of clients with its own quotas.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct Tenant {
    /// Unique name: at most 63 characters from a-z, 0-9 and '-'. Usernames that start with `NAME/` belong to the tenant.
    /// Required.
    #[schemars(length(min = 1, max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// Further usernames, at most 16. An entry that ends with `*` is a prefix. Default: none.
    #[serde(default, deserialize_with = "one_or_more", skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 256)))]
    pub users: Vec<String>,
    /// Listeners whose clients belong to the tenant. Default: none.
    #[serde(default, deserialize_with = "one_or_more", skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 15)))]
    pub listeners: Vec<String>,
    /// Gives the tenant its own client IDs and topics. Cannot change. Default: `true`.
    pub isolated: Option<bool>,
    /// Limits for the whole cluster.
    pub quotas: Option<Quotas>,
    /// Lower values of `sessions.queue`. Requires `isolated`.
    pub queue: Option<TenantQueue>,
}

/// The limits of a tenant for the whole cluster.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct Quotas {
    /// Connected MQTT clients. Default: unlimited.
    #[schemars(range(min = 1, max = NUMBER_MAX))]
    pub connections: Option<u64>,
    /// Connected MQTT clients of one user. Default: unlimited.
    #[schemars(range(min = 1, max = NUMBER_MAX))]
    pub connections_per_user: Option<u64>,
    /// Persistent sessions. Requires `isolated`. Default: unlimited.
    #[schemars(range(min = 1, max = NUMBER_MAX))]
    pub sessions: Option<u64>,
    /// Published messages per second. Default: unlimited.
    #[schemars(range(min = 1, max = NUMBER_MAX))]
    pub publishes_per_second: Option<u64>,
    /// Published bytes per second. Default: unlimited.
    #[serde(default, deserialize_with = "units::bytes")]
    #[schemars(range(min = 1, max = NUMBER_MAX))]
    pub publish_bytes_per_second: Option<u64>,
    /// Memory of the retained messages in bytes. Requires `isolated`. Default: unlimited.
    #[serde(default, deserialize_with = "units::bytes")]
    #[schemars(range(min = 1, max = NUMBER_MAX))]
    pub retained_bytes: Option<u64>,
}

/// Lower values of `sessions.queue` for an isolated tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct TenantQueue {
    /// Messages in one queue. Default: `sessions.queue.messages`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = NUMBER_MAX))]
    pub messages: Option<u64>,
    /// Bytes in one queue. Default: `sessions.queue.bytes`.
    #[serde(default, deserialize_with = "units::bytes", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = NUMBER_MAX))]
    pub bytes: Option<u64>,
    /// Maximum age of a queued message in seconds. Required unless `sessions.queue.ageSecs` is set.
    #[serde(default, deserialize_with = "units::secs", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub age_secs: Option<u32>,
}

/// The keys that assign clients to a tenant. The store has them as JSON until the tenant is purged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Selectors {
    /// See [`Tenant::users`].
    pub users: Vec<String>,
    /// See [`Tenant::listeners`].
    pub listeners: Vec<String>,
    /// The tenant was removed, and no longer selects the usernames that start with `NAME/`.
    #[serde(default, rename = "prefixReleased", skip_serializing_if = "std::ops::Not::not")]
    pub is_prefix_released: bool,
}

/// One entry of [`Selectors`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TenantEntry {
    /// An entry of `users`.
    User(String),
    /// An entry of `listeners`.
    Listener(String),
    /// The usernames that start with the name of this tenant and `/`.
    Prefix(String),
}

impl std::fmt::Display for TenantEntry {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::User(pattern) => write!(formatter, "user {pattern}"),
            Self::Listener(name) => write!(formatter, "listener {name}"),
            Self::Prefix(name) => write!(formatter, "user {name}/*"),
        }
    }
}

impl TenantEntry {
    /// Whether the entry applies to a client.
    #[must_use]
    pub fn selects(&self, user: Option<&str>, listener: &str) -> bool {
        match self {
            Self::User(pattern) => user.is_some_and(|user| covers(pattern, user)),
            Self::Listener(name) => name == listener,
            Self::Prefix(name) => user.is_some_and(|user| has_prefix(user, name)),
        }
    }
}

impl Selectors {
    /// The entries that no isolated tenant has any longer.
    #[must_use]
    pub fn without(&self, tenants: &[Tenant]) -> Self {
        let mut rest = self.clone();
        for tenant in tenants.iter().filter(|tenant| tenant.is_isolated()) {
            let selectors = tenant.selectors();
            rest.users.retain(|entry| !selectors.selects(&tenant.name, Some(entry), ""));
            rest.listeners.retain(|entry| !selectors.listeners.contains(entry));
        }
        rest
    }

    /// The entries of the tenant `name`.
    pub fn entries(&self, name: &str) -> impl Iterator<Item = TenantEntry> {
        let users = self.users.iter().cloned().map(TenantEntry::User);
        let prefix = (!self.is_prefix_released).then(|| TenantEntry::Prefix(name.to_owned()));
        users.chain(self.listeners.iter().cloned().map(TenantEntry::Listener)).chain(prefix)
    }

    /// Removes an entry from the selectors of `tenant`.
    pub fn remove(&mut self, tenant: &str, entry: &TenantEntry) {
        match entry {
            TenantEntry::User(pattern) => self.users.retain(|own| own != pattern),
            TenantEntry::Listener(name) => self.listeners.retain(|own| own != name),
            TenantEntry::Prefix(name) => self.is_prefix_released |= name == tenant,
        }
    }

    /// Whether a client belongs to the tenant `name`.
    #[must_use]
    pub fn selects(&self, name: &str, user: Option<&str>, listener: &str) -> bool {
        let is_selected = |user: &str| {
            has_prefix(user, name) && !self.is_prefix_released
                || self.users.iter().any(|pattern| covers(pattern, user))
        };
        user.is_some_and(is_selected) || self.listeners.iter().any(|own| own == listener)
    }
}

fn has_prefix(user: &str, tenant: &str) -> bool {
    user.strip_prefix(tenant).is_some_and(|rest| rest.starts_with('/'))
}

fn covers(pattern: &str, user: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == user, |prefix| user.starts_with(prefix))
}

impl Quotas {
    /// Each key with its value.
    #[must_use]
    pub fn by_key(&self) -> [(&'static str, Option<u64>); 6] {
        [
            ("connections", self.connections),
            ("connectionsPerUser", self.connections_per_user),
            ("sessions", self.sessions),
            ("publishesPerSecond", self.publishes_per_second),
            ("publishBytesPerSecond", self.publish_bytes_per_second),
            ("retainedBytes", self.retained_bytes),
        ]
    }
}

impl Tenant {
    /// `isolated` or its default.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        self.isolated.unwrap_or(true)
    }

    /// The keys `users` and `listeners`.
    #[must_use]
    pub fn selectors(&self) -> Selectors {
        Selectors { users: self.users.clone(), listeners: self.listeners.clone(), is_prefix_released: false }
    }

    fn overlaps(&self, other: &Self) -> bool {
        let (selectors, implicit) = (other.selectors(), format!("{}/", self.name));
        self.users.iter().chain([&implicit]).any(|pattern| selectors.selects(&other.name, Some(pattern), ""))
    }

    fn check(&self, config: &Config) -> Result<(), ConfigError> {
        let (quotas, queue, common) =
            (self.quotas.unwrap_or_default(), self.queue.unwrap_or_default(), &config.sessions.queue);
        let others = || config.tenants.iter().filter(|other| !std::ptr::eq(*other, self));
        let is_pattern = |text: &String| {
            (1..=PATTERN_BYTES_MAX).contains(&text.len())
                && !text.strip_suffix('*').unwrap_or(text).contains('*')
        };
        let is_listener = |name: &String| config.listeners.0.iter().any(|listener| listener.name == *name);
        let is_within = |own: Option<u64>, limit: u64| own.is_none_or(|own| (1..=limit).contains(&own));
        let needs_isolation = quotas.sessions.or(quotas.retained_bytes).is_some() || self.queue.is_some();
        let rules = [
            ("name", others().all(|other| other.name != self.name), "duplicate tenant name"),
            ("users", self.users.len() <= PATTERNS_MAX, "must have at most 16 entries"),
            (
                "users",
                self.users.iter().all(is_pattern),
                "each entry must be a username, or a prefix followed by *",
            ),
            (
                "users",
                !others().any(|other| self.overlaps(other)),
                "the users of another tenant include some of these users",
            ),
            ("listeners", self.listeners.iter().all(is_listener), "refers to an unknown listener"),
            (
                "listeners",
                !others().flat_map(|other| &other.listeners).any(|name| self.listeners.contains(name)),
                "a listener also belongs to another tenant",
            ),
            (
                "isolated",
                self.is_isolated() || !needs_isolation,
                "is required by queue, sessions and retainedBytes",
            ),
            (
                "quotas",
                quotas.by_key().iter().all(|(_, value)| *value != Some(0)),
                "each quota must be at least 1",
            ),
            (
                "queue.messages",
                is_within(queue.messages, common.messages),
                "must be 1 to sessions.queue.messages",
            ),
            ("queue.bytes", is_within(queue.bytes, common.bytes), "must be 1 to sessions.queue.bytes"),
            (
                "queue.ageSecs",
                is_within(queue.age_secs.map(u64::from), common.age_secs.map_or(u64::MAX, u64::from)),
                "must be at least 1 and at most sessions.queue.ageSecs",
            ),
            (
                "queue.ageSecs",
                !self.is_isolated() || queue.age_secs.or(common.age_secs).is_some(),
                "is required, because one offline session keeps the message log of all tenants; for one day, set 86400",
            ),
        ];
        let broken = rules.into_iter().find(|(_, holds, _)| !holds);
        broken
            .map_or(Ok(()), |(key, _, reason)| Err(conflict(format!("tenants[{}].{key}", self.name), reason)))
    }
}

impl Config {
    pub(super) fn check_tenants(&self) -> Result<(), ConfigError> {
        if self.tenants.len() > TENANTS_MAX {
            return Err(conflict("tenants", "must have at most 256 entries"));
        }
        if let Some(tenant) = self.tenants.iter().find(|tenant| !is_stream_name(&tenant.name)) {
            return Err(invalid_name("tenants[].name", &tenant.name, DNS_NAME));
        }
        if !self.tenants.is_empty()
            && self.auth.jwt.as_ref().is_some_and(|jwt| jwt.trust_user_name && jwt.tenant_claim.is_none())
        {
            return Err(conflict(
                "auth.jwt.trustUserName",
                "lets a client choose its tenant; also set tenantClaim",
            ));
        }
        self.tenants.iter().try_for_each(|tenant| tenant.check(self))?;
        self.bridges
            .iter()
            .try_for_each(|bridge| self.check_tenant_of("bridges", &bridge.name, bridge.tenant.as_deref()))
    }

    /// Checks the key `tenant` of the entry `name` of `section`.
    ///
    /// # Errors
    ///
    /// The tenant does not exist or is not isolated.
    pub fn check_tenant_of(
        &self,
        section: &str,
        name: &str,
        tenant: Option<&str>,
    ) -> Result<(), ConfigError> {
        if tenant
            .is_none_or(|name| self.tenants.iter().any(|tenant| tenant.name == name && tenant.is_isolated()))
        {
            return Ok(());
        }
        Err(conflict(format!("{section}[{name}].tenant"), "must be the name of an isolated tenant"))
    }

    /// # Errors
    ///
    /// `isolated` differs from its value in `previous`.
    pub fn check_tenant_change(&self, previous: &Self) -> Result<(), ConfigError> {
        let differs = |new: &&Tenant| {
            previous.tenants.iter().any(|old| old.name == new.name && old.is_isolated() != new.is_isolated())
        };
        self.tenants.iter().find(differs).map_or(Ok(()), |tenant| {
            Err(conflict(
                format!("tenants[{}].isolated", tenant.name),
                "cannot change; add a tenant with another name",
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_ambiguous_or_unlimited_tenant_is_rejected() {
        for (tenants, cause) in [
            ("{name: a/b}", "lowercase"),
            ("{name: a}", "queue.ageSecs"),
            ("{name: a, isolated: false, users: '*x'}", "prefix"),
            ("{name: a, isolated: false, listeners: other}", "unknown listener"),
            ("{name: a, isolated: false, quotas: {sessions: 1}}", "isolated"),
            ("{name: a, isolated: false, users: 'b*'}, {name: b, isolated: false}", "another tenant"),
            (
                "{name: a, isolated: false, users: 'x*'}, {name: b, isolated: false, users: 'xy*'}",
                "another tenant",
            ),
            ("{name: a, queue: {ageSecs: 1, messages: 999999999}}", "sessions.queue.messages"),
        ] {
            let error =
                crate::yaml::parse_config(&format!("tenants: [{tenants}]")).unwrap().check().unwrap_err();
            assert!(error.to_string().contains(cause), "{tenants}: {error}");
        }
    }
}
