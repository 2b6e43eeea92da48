//! Negotiates the protocol version and the capabilities of a link.

use crate::wire::link::Hello;
use tidemill_cluster_api::{PROTOCOL_MAX, PROTOCOL_MIN};

/// The capabilities of this release. Each names an addition to protocol 4, such as a frame or a group of methods. A
/// name is never changed or reused. See `docs/internals/peer-protocol.md#capabilities`.
const CAPABILITIES: &[&str] = &[
    HOLD,
    BRIDGES,
    APPEND_HINTS,
    STREAM_HISTORY,
    STREAM_WAKE,
    DIAGNOSTICS,
    DIRECT_PATH,
    FLOW_CONTROL,
    DELIVERY_IDS,
    KEPT_MESSAGES,
    BACKUP,
    STORED_USERS,
    TENANTS,
    SEARCH,
];

/// The broker exchanges membership messages. It delays the acknowledgement of a message that it cannot forward.
pub const HOLD: &str = "hold";

/// The broker applies the routes of bridges, and runs the bridge tasks of its partition groups.
pub const BRIDGES: &str = "bridges";

/// The broker accepts [`AppendHint`](crate::wire::link::AppendHint) frames.
pub const APPEND_HINTS: &str = "append-hints";

/// The broker reads streams backward, lists and resets consumers, and purges streams.
pub const STREAM_HISTORY: &str = "stream-history";

/// The broker serves the stream operation `watch_keys`.
pub const STREAM_WAKE: &str = "stream-wake";

/// The broker answers the named queries of the admin API, and enforces bans.
pub const DIAGNOSTICS: &str = "diagnostics";

/// The broker sends and accepts [`Appended`](crate::wire::link::Appended) frames.
pub const DIRECT_PATH: &str = "direct-path";

/// The broker delays its publishers for [`Pause`](crate::wire::pause::Pause) frames.
pub const FLOW_CONTROL: &str = "flow-control";

/// The broker resumes and completes QoS 2 deliveries from memory whose packet IDs are stored.
pub const DELIVERY_IDS: &str = "delivery-ids";

/// The broker loads the kept messages of bridges, and sends those that wait.
pub const KEPT_MESSAGES: &str = "kept-messages";

/// The broker exports its partition groups for an online backup.
pub const BACKUP: &str = "backup";

/// The broker loads the stored users, and answers the queries `users.write` and `users.apply`.
pub const STORED_USERS: &str = "stored-users";

/// The broker isolates tenants, and reports their usage.
pub const TENANTS: &str = "tenants";

/// The broker searches its sessions and subscribers, and reports its listeners and past statistics.
pub const SEARCH: &str = "search";

/// What a broker announces in [`Hello`].
#[derive(Debug, Clone, Copy)]
pub struct ProtocolSupport {
    pub min: u16,
    pub max: u16,
    pub capabilities: &'static [&'static str],
}

impl ProtocolSupport {
    /// What this release supports.
    pub const CURRENT: Self = Self { min: PROTOCOL_MIN, max: PROTOCOL_MAX, capabilities: CAPABILITIES };

    /// The highest common version and the common capabilities. The handshake has checked that the ranges overlap.
    pub(super) fn negotiate(&self, peer: &Hello) -> LinkProtocol {
        let is_shared = |name: &&str| peer.capabilities.iter().any(|theirs| theirs.as_str() == *name);
        LinkProtocol {
            version: u16::try_from(peer.protocol_max).unwrap_or(u16::MAX).min(self.max),
            capabilities: self.capabilities.iter().copied().filter(is_shared).collect(),
        }
    }
}

/// What both ends of a link support. It does not change while the link is up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkProtocol {
    pub version: u16,
    pub capabilities: Vec<&'static str>,
}

impl LinkProtocol {
    #[must_use]
    pub fn has(&self, capability: &str) -> bool {
        self.capabilities.contains(&capability)
    }
}
