//! Whom rules are about.

use crate::rules::RuleSet;
use bytestring::ByteString;
use std::net::IpAddr;
use std::sync::Arc;
use tidemill_core::tenant::Tenant;

/// The placeholders of rules and of wanted claims.
pub(crate) const NAMES: &[&str] = &["username", "clientid"];

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Client {
    /// `None` for an anonymous client.
    pub user: Option<ByteString>,
    /// Another spelling of `user`. Conditions on the username match either; placeholders use `user`.
    pub alias: Option<ByteString>,
    pub client_id: ByteString,
    /// `None` only in questions about rules that name none.
    pub address: Option<IpAddr>,
    pub listener: ByteString,
    /// Present only if an HTTP service needs it.
    pub peer: Option<Arc<Peer>>,
    pub isolation: Isolation,
}

/// The relation of a client to the isolated tenants.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Isolation {
    /// There are none, so their prefixes are ordinary topics.
    #[default]
    Off,
    /// A topic of a tenant requires a rule that names its prefix.
    Outside,
    /// Rules apply to the topics without the prefix. `client_id` has no prefix either.
    Inside(Tenant),
}

impl Isolation {
    #[must_use]
    #[inline]
    pub fn tenant(&self) -> Option<&Tenant> {
        if let Self::Inside(tenant) = self { Some(tenant) } else { None }
    }

    /// The topic as the client names it.
    #[must_use]
    pub fn strip<'a>(&self, topic: &'a str) -> &'a str {
        self.tenant().and_then(|tenant| tenant.strip(topic)).unwrap_or(topic)
    }

    /// Whether the topic belongs to a tenant, and the client does not.
    #[must_use]
    pub fn protects(&self, topic: &str) -> bool {
        *self == Self::Outside && tidemill_core::tenant::has_prefix(topic)
    }
}

/// Details of a connection that are sent to an HTTP service. ACL rules do not use them.
#[derive(Debug, PartialEq, Eq)]
pub struct Peer {
    pub port: u16,
    pub protocol: &'static str,
    /// Empty without a client certificate, as is `subject`.
    pub common_name: String,
    pub subject: String,
}

impl Client {
    /// The client ID of the session.
    #[must_use]
    pub fn session_id(&self) -> ByteString {
        let tenant = self.isolation.tenant().filter(|_| !self.client_id.is_empty());
        tenant.map_or_else(|| self.client_id.clone(), |tenant| tenant.client_id(&self.client_id).into())
    }

    /// The value of `${username}` in a topic. It omits `TENANT/`.
    pub(crate) fn short_user(&self) -> Option<ByteString> {
        let user = self.user.as_ref()?;
        let short =
            self.isolation.tenant().and_then(|tenant| user.strip_prefix(tenant.name())?.strip_prefix('/'));
        Some(short.map_or_else(|| user.clone(), |short| user.slice_ref(short)))
    }

    /// The number of `/` in the username and in the client ID.
    pub(crate) fn slashes(&self) -> [usize; 2] {
        [self.short_user().as_deref().unwrap_or_default(), &*self.client_id]
            .map(|name| name.matches('/').count())
    }

    pub(crate) fn user_names(&self) -> impl Iterator<Item = &str> {
        self.user.iter().chain(&self.alias).map(|name| &**name)
    }

    /// The value of one of [`NAMES`].
    pub(crate) fn value_of(&self, name: &str) -> Option<&str> {
        if name == "username" { self.user.as_deref() } else { Some(&self.client_id) }
    }
}

/// What a source of users says about a client that it lets in.
#[derive(Debug, Clone, Default)]
pub struct Grant {
    /// Who it has proved to be.
    pub user: Option<ByteString>,
    /// Rights that come before all others.
    pub rules: Option<Box<RuleSet>>,
    /// Denies an action to which no rule applies, regardless of `acl.otherwise`.
    pub is_restricted: bool,
    /// The name in CONNECT, if nothing has proved one. It counts for `rules` alone.
    pub claimed_user: Option<ByteString>,
    /// When the connection ends, in milliseconds since the Unix epoch.
    pub ends_ms: Option<u64>,
    /// The tenant that the token or the authentication service names.
    pub tenant: Option<ByteString>,
}
