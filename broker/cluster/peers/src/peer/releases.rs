//! Members that run a release which this broker cannot talk to. The cluster must then be restarted by hand; the log and
//! the readiness of this broker say so.

use super::handshake::HandshakeError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tidemill_cluster_api::ClusterView;
use tidemill_core::member::{Incarnation, Member, MemberId};

/// The last incarnation of each member that speaks none of this broker's protocol versions.
#[derive(Debug, Default)]
pub struct OtherReleases(Mutex<BTreeMap<MemberId, Incarnation>>);

impl OtherReleases {
    /// Logs why there is no link to `peer`, once for each incarnation of it.
    pub fn report(&self, peer: Member, error: &HandshakeError) {
        let Member { id, incarnation } = peer;
        if self.0.lock().insert(id.clone(), incarnation) != Some(incarnation) {
            tracing::error!(peer = %id, %error, "cannot connect to peer");
        }
    }

    /// Those that are still members, with the same incarnation.
    #[must_use]
    pub fn among(&self, view: &ClusterView) -> Vec<MemberId> {
        let met = self.0.lock();
        let members = view.members.values().map(|info| &info.member);
        members
            .filter(|member| met.get(&member.id) == Some(&member.incarnation))
            .map(|member| member.id.clone())
            .collect()
    }
}
