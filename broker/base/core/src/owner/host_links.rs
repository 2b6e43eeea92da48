//! Keeps deliveries in order when the link to a host is replaced.
//!
//! Frames are lost with a link. The owner learns which ones when the host re-attaches over the next link. Until then it
//! sends nothing to the host, because a new message would arrive before the lost ones.

use crate::attach::LinkNumber;
use crate::member::{Incarnation, Member};
use std::collections::BTreeMap;

#[derive(Debug)]
struct HostLink {
    /// The link that frames may use; `None` if the host had none.
    link: Option<LinkNumber>,
    /// Frames were lost, and the receivers of the host have not been restarted since.
    has_gap: bool,
    /// Restarts whose commit is pending. Frames that wait for an earlier commit belong to the old link.
    restarts: u32,
}

/// The link to each host, as of its last re-attach.
#[derive(Debug, Default)]
pub(super) struct HostLinks(BTreeMap<Member, HostLink>);

impl HostLinks {
    /// Whether a frame may go to `host` over `link`, which is the current one.
    pub(super) fn admits(&mut self, host: &Member, link: Option<LinkNumber>) -> bool {
        match self.0.get(host) {
            Some(known) => known.link == link,
            None => {
                self.note_reattach(host, link);
                true
            }
        }
    }

    /// `host` re-attaches while `link` is the current one.
    pub(super) fn note_reattach(&mut self, host: &Member, link: Option<LinkNumber>) {
        let known = self.0.entry(host.clone()).or_insert(HostLink { link, has_gap: false, restarts: 0 });
        known.has_gap |= known.link != link;
        known.link = link;
    }

    /// Whether all receivers of `host` must be restarted. If so, [`Self::end_restart`] must follow the next commit.
    pub(super) fn begin_restart(&mut self, host: &Member) -> bool {
        let Some(known) = self.0.get_mut(host).filter(|known| known.has_gap) else { return false };
        (known.has_gap, known.restarts) = (false, known.restarts + 1);
        true
    }

    pub(super) fn end_restart(&mut self, host: &Member) {
        if let Some(known) = self.0.get_mut(host) {
            known.restarts = known.restarts.saturating_sub(1);
        }
    }

    /// Whether a frame whose commit has just ended was prepared before the last restart, which replaces it.
    pub(super) fn is_restarting(&self, host: &Member) -> bool {
        self.0.get(host).is_some_and(|known| known.restarts > 0)
    }

    pub(super) fn retain(&mut self, is_alive: impl Fn(Incarnation) -> bool) {
        self.0.retain(|host, _| is_alive(host.incarnation));
    }
}
