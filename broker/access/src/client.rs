//! Whom rules are about.

use crate::rules::RuleSet;
use bytestring::ByteString;
use std::net::IpAddr;

/// The placeholders of rules and of wanted claims.
pub(crate) const NAMES: &[&str] = &["username", "clientid"];

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Client {
    /// `None` for an anonymous client.
    pub user: Option<ByteString>,
    pub client_id: ByteString,
    /// `None` only in questions about rules that name none.
    pub address: Option<IpAddr>,
    pub listener: ByteString,
}

impl Client {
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
    /// The name in CONNECT, if nothing has proved one. It counts for `rules` alone.
    pub claimed_user: Option<ByteString>,
    /// When the connection ends, in milliseconds since the Unix epoch.
    pub ends_ms: Option<u64>,
}
