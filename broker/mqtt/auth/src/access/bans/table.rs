//! A ban, its stored form, and an index of bans.

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use tidemill_contract::network::{Network, NetworkError};
use tidemill_diagnostics::documents::bans::BanKind;
use tidemill_diagnostics::documents::time;

/// The prefix length of `::ffff:0:0/96`.
const IPV4_MAPPED_BITS: u8 = 96;

/// The clients that a ban matches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum BanTarget {
    ClientId(String),
    User(String),
    Address(Network),
}

/// Its JSON is a storage format and a part of the peer protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredBan {
    pub target: BanTarget,
    pub reason: String,
    pub author: String,
    pub create_ms: u64,
    pub expiry_ms: u64,
}

/// The properties of a client that bans match.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    /// Empty for an HTTP client.
    pub client_id: &'a str,
    pub user: Option<&'a str>,
    pub address: Option<IpAddr>,
}

impl BanTarget {
    /// Normalizes an address range, so that all its spellings have the same ID.
    ///
    /// # Errors
    ///
    /// [`NetworkError`] if an address is invalid.
    pub fn parse(kind: BanKind, value: String) -> Result<Self, NetworkError> {
        let network = match kind {
            BanKind::ClientId => return Ok(Self::ClientId(value)),
            BanKind::User => return Ok(Self::User(bare_user(&value).to_owned())),
            BanKind::Address => Network::try_from(value)?,
        };
        let [first, _] = network.edges();
        let mapped_bits = if first == first.to_canonical() { 0 } else { IPV4_MAPPED_BITS };
        let length = network.prefix_length().saturating_sub(mapped_bits);
        Ok(Self::Address(Network::around(first.to_canonical(), length).unwrap_or(network)))
    }

    #[must_use]
    pub fn kind(&self) -> BanKind {
        match self {
            Self::ClientId(_) => BanKind::ClientId,
            Self::User(_) => BanKind::User,
            Self::Address(_) => BanKind::Address,
        }
    }

    #[must_use]
    pub fn value(&self) -> String {
        match self {
            Self::ClientId(name) | Self::User(name) => name.clone(),
            Self::Address(network) => (*network).into(),
        }
    }

    /// A cryptographic hash, because clients choose their IDs and a collision would replace a ban.
    #[must_use]
    pub fn id(&self) -> String {
        let hash = digest(&SHA256, format!("{}:{}", self.kind().as_str(), self.value()).as_bytes());
        hash.as_ref()[..16].iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

impl StoredBan {
    #[must_use]
    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("a ban consists of strings and numbers").into()
    }
}

/// For the broker log and for client events.
impl fmt::Display for StoredBan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.target {
            BanTarget::ClientId(_) => write!(formatter, "the client ID"),
            BanTarget::User(_) => write!(formatter, "the user"),
            BanTarget::Address(_) => write!(formatter, "the address range {}", self.target.value()),
        }?;
        write!(formatter, " is banned until {} by {}", time(self.expiry_ms), self.author)?;
        if self.reason.is_empty() { Ok(()) } else { write!(formatter, ": {}", self.reason) }
    }
}

/// A ban in a table. Cheap to clone.
#[derive(Debug, Clone)]
pub struct BanEntry {
    pub id: Arc<str>,
    pub ban: Arc<StoredBan>,
    /// The size of the stored form.
    pub bytes: usize,
}

/// Contains expired bans until they are deleted from the store.
#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) by_id: BTreeMap<Arc<str>, BanEntry>,
    client_ids: HashMap<String, Arc<StoredBan>>,
    users: HashMap<String, Arc<StoredBan>>,
    /// By prefix length.
    networks: BTreeMap<u8, HashMap<Network, Arc<StoredBan>>>,
}

impl Table {
    pub(super) fn insert(&mut self, ban: StoredBan) {
        let entry = BanEntry { id: ban.target.id().into(), bytes: ban.encode().len(), ban: Arc::new(ban) };
        let ban = Arc::clone(&entry.ban);
        match entry.ban.target.clone() {
            BanTarget::ClientId(name) => self.client_ids.insert(name, ban),
            BanTarget::User(name) => self.users.insert(name, ban),
            BanTarget::Address(network) => {
                self.networks.entry(network.prefix_length()).or_default().insert(network, ban)
            }
        };
        self.by_id.insert(Arc::clone(&entry.id), entry);
    }

    pub(super) fn remove(&mut self, id: &str) {
        let Some(entry) = self.by_id.remove(id) else { return };
        match &entry.ban.target {
            BanTarget::ClientId(name) => drop(self.client_ids.remove(name)),
            BanTarget::User(name) => drop(self.users.remove(name)),
            BanTarget::Address(network) => self.networks.retain(|_, networks| {
                networks.remove(network);
                !networks.is_empty()
            }),
        }
    }

    pub(super) fn find(&self, subject: Subject<'_>, now_ms: u64) -> Option<&Arc<StoredBan>> {
        let address = subject.address.map(|address| address.to_canonical());
        let by_address = self
            .networks
            .iter()
            .filter_map(|(length, networks)| networks.get(&Network::around(address?, *length)?));
        let by_user = subject.user.and_then(|user| self.users.get(bare_user(user)));
        let by_client_id = self.client_ids.get(subject.client_id);
        by_client_id.into_iter().chain(by_user).chain(by_address).find(|ban| ban.expiry_ms > now_ms)
    }
}

/// Removes the prefix that `Guard::session_user` adds to a username that no source has verified.
fn bare_user(user: &str) -> &str {
    user.strip_prefix("(unproved) ").unwrap_or(user)
}
