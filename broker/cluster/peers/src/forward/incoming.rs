//! Numbered forwards from one peer, and which of them were acknowledged.

use super::Ending;
use crate::peer::end::LinkEnd;
use crate::peer::link::Link;
use crate::wire::WireError;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::Forwarded;
use tidemill_core::member::{Member, MemberEpoch};

/// If the peer had answered a ping this recently when the connection ended, it had not given up the link before.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Subtracted from the peer's wait, because the clocks of two machines run at slightly different rates.
const WAIT_MARGIN: Duration = Duration::from_secs(1);

/// What one incarnation of a peer forwards to this broker.
#[derive(Default)]
pub(super) struct Incoming {
    peer: Option<Member>,
    link: Option<Arc<Link>>,
    last_received: u64,
    /// The first number of each read whose forwards are not in the mailboxes yet.
    open: BTreeSet<u64>,
    acknowledged: u64,
    /// A link ended in a way in which the peer may have given up forwards, and no `Resume` has clarified that since.
    suspect: bool,
    /// `Resume` has arrived over the current link.
    resumed: bool,
    /// The last link, if it has ended, brought `Resume`, and belongs to a peer that defers forwards.
    last_complete_link: Option<Arc<Link>>,
}

/// What the numbers of forwards show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Received {
    /// The number of forwards that were skipped.
    pub(super) missing: u64,
    /// The lowest new number.
    pub(super) first: Option<u64>,
}

impl Incoming {
    /// Begins with a new link. Returns the former incarnation of the peer if it may have given up forwards, because no
    /// `Resume` from it will clarify that.
    pub(super) fn begin(&mut self, link: &Arc<Link>) -> Option<Member> {
        self.stop_current(&LinkEnd::Replaced);
        let former = self.peer.clone().filter(|former| former != link.peer());
        let lost = former.filter(|_| self.suspect);
        if self.peer.as_ref() != Some(link.peer()) {
            self.peer = Some(link.peer().clone());
            self.last_received = 0;
            self.suspect = false;
        }
        self.open.clear();
        self.resumed = false;
        self.last_complete_link = None;
        self.link = Some(Arc::clone(link));
        lost
    }

    /// The sender has numbered `last_sent` forwards before this link. Returns how many of them are missing.
    pub(super) fn resume(&mut self, link: &Arc<Link>, last_sent: u64) -> u64 {
        if !self.is_over(link) {
            return 0;
        }
        let missing = last_sent.saturating_sub(self.last_received);
        self.last_received = self.last_received.max(last_sent);
        self.acknowledged = self.last_received;
        self.suspect = false;
        self.resumed = true;
        missing
    }

    /// The link is down: notes whether the peer may have given up forwards that never arrived.
    pub(super) fn stop(&mut self, link: &Arc<Link>, end: &LinkEnd) {
        if !self.is_over(link) {
            return;
        }
        self.link = None;
        self.last_complete_link = self.resumed.then(|| Arc::clone(link));
        let unresolved = self.suspect && !self.resumed;
        self.suspect = unresolved
            || match end {
                LinkEnd::ByPeer { gives_up_forwards, .. } => *gives_up_forwards,
                LinkEnd::Connection(_) | LinkEnd::Replaced | LinkEnd::NotMember => {
                    link.silence() >= SILENCE_MAX
                }
                LinkEnd::NoAnswer | LinkEnd::Overflow | LinkEnd::Protocol(_) => true,
                LinkEnd::Stopping => false,
            };
    }

    /// The end of the link may not have been reported yet, although the peer has given up forwards on it.
    fn stop_current(&mut self, end: &LinkEnd) {
        if let Some(link) = self.link.clone() {
            self.stop(&link, end);
        }
    }

    /// A link that was reset looks like the end of the peer's process. Only a living peer can omit this broker afterwards.
    pub(super) fn note_omission(&mut self, is_omitted_by: impl Fn(&Member) -> bool) {
        if self.link.is_none() && self.peer.as_ref().is_some_and(is_omitted_by) {
            self.suspect = true;
        }
    }

    pub(super) fn is_from(&self, member: &Member) -> bool {
        self.peer.as_ref() == Some(member)
    }

    /// The peer is no longer a member.
    pub(super) fn ending(&mut self, forward_wait: impl Fn(MemberEpoch) -> Option<Duration>) -> Ending {
        self.stop_current(&LinkEnd::NotMember);
        // The peer's wait began after it had answered the last ping, and it stopped acknowledging before it was expired.
        let was_waiting = |link: &Arc<Link>| {
            forward_wait(link.peer_epoch()).is_some_and(|wait| link.silence() + WAIT_MARGIN < wait)
        };
        if !self.suspect {
            Ending::Clean
        } else if self.last_complete_link.as_ref().is_some_and(was_waiting) {
            Ending::SilentWithoutGap
        } else {
            Ending::Gap
        }
    }

    fn is_over(&self, link: &Arc<Link>) -> bool {
        self.link.as_ref().is_some_and(|current| Arc::ptr_eq(current, link))
    }

    /// Forwards arrived together. Removes those that were received before.
    pub(super) fn receive(
        &mut self,
        link: &Arc<Link>,
        messages: &mut Vec<Forwarded>,
    ) -> Result<Received, WireError> {
        if !self.is_over(link) || !self.resumed {
            return Err(WireError::Missing { field: "resume" });
        }
        let mut received = Received { missing: 0, first: None };
        messages.retain(|&Forwarded { sequence, .. }| {
            if sequence <= self.last_received {
                return sequence == 0;
            }
            received.missing += sequence - self.last_received - 1;
            received.first.get_or_insert(sequence);
            self.last_received = sequence;
            true
        });
        self.open.extend(received.first);
        Ok(received)
    }

    /// The forwards that arrived with `first` are in the mailboxes. Returns the number to acknowledge now, if any.
    pub(super) fn taken(&mut self, link: &Arc<Link>, first: u64) -> Option<u64> {
        if !self.is_over(link) {
            return None;
        }
        self.open.remove(&first);
        let up_to = self.open.first().map_or(self.last_received, |lowest| lowest - 1);
        let is_news = up_to > self.acknowledged;
        self.acknowledged = self.acknowledged.max(up_to);
        is_news.then_some(up_to)
    }
}
