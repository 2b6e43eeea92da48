//! The identity and the membership settings of one broker process.

use std::time::Duration;

use super::lease::ProtocolRange;
use super::timings::{Mode, Timings};
use tidemill_core::member::MemberId;

#[derive(Debug, Clone)]
pub struct MembershipConfig {
    pub member: MemberId,
    /// UID of the pod; without pods an id of the data directory.
    pub pod_uid: String,
    /// `host:port` under which peers reach this broker.
    pub endpoint: String,
    pub protocol: ProtocolRange,
    /// The broker exits if it finds an older member, instead of waiting for it to stop.
    pub allow_rollback: bool,
    pub group_count: u16,
    /// With [`Mode::Hold`] the broker takes part in [`super::hold`]. Its lease says `hold` only while the view lists
    /// every member that serves.
    pub mode: Mode,
    /// `None`: the defaults for the number of members and for the mode that the lease announces.
    pub timings: Option<Timings>,
    /// The longest time that grants keep the broker valid without a renewal. Replaces [`Timings::hold_limit`].
    pub hold_limit: Duration,
    pub identity: StatefulSetIdentity,
    /// A new random number for each start. All boot ids are derived from it.
    pub seed: u64,
}

/// Whether a pod of the same name with another UID proves that a lease's holder is dead, because a StatefulSet runs one
/// pod of a name at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatefulSetIdentity {
    /// It does. Force-deleting a pod whose process still runs breaks this.
    Trusted,
    /// It does not (`membership.strictIdentity: true`).
    Doubted,
}
