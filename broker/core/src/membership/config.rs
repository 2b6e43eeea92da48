//! What one start of a broker brings along to be a member.

use super::lease::ProtocolRange;
use super::timings::{Mode, Timings};
use crate::format::FormatStatus;
use crate::member::MemberId;

#[derive(Debug, Clone)]
pub struct MembershipConfig {
    pub member: MemberId,
    /// UID of the pod; without pods an id of the data directory.
    pub pod_uid: String,
    /// `host:port` under which peers reach this broker.
    pub endpoint: String,
    pub protocol: ProtocolRange,
    /// The storage formats of this broker. The membership raises them when the cluster switches.
    pub formats: FormatStatus,
    pub group_count: u16,
    /// The switch for [`super::hold`].
    pub mode: Mode,
    /// `None`: the defaults for the number of member leases.
    pub timings: Option<Timings>,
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
