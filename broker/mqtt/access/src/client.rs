//! Whom rules are about.

use crate::rules::RuleSet;
use bytestring::ByteString;
use std::net::IpAddr;
use std::sync::Arc;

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
    /// The number of `/` in the username and in the client ID.
    pub(crate) fn slashes(&self) -> [usize; 2] {
        [self.user.as_deref().unwrap_or_default(), &*self.client_id].map(|name| name.matches('/').count())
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
}
