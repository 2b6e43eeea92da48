//! Passes the inputs of [`Membership`] to [`Hold`](super::hold::Hold), and executes its decisions.

use super::expiry::ExpiryCheck;
use super::hold::Cluster;
use super::hold::message::PeerMessage;
use super::hold::status::HoldStatus;
use super::lease::{LeaseContent, LeaseKey};
use super::outbox::Purpose;
use super::timings::Mode;
use super::{Desired, Membership, Phase};
use tidemill_core::member::{Member, MemberId};
use tidemill_core::time::BootTime;

impl Membership {
    /// Handles a message from a peer. `from` is the incarnation that the link belongs to.
    pub fn handle_message(&mut self, from: &Member, message: &PeerMessage, now: BootTime) {
        self.decide_validity(now);
        let Phase::Member(active_member) = &self.phase else { return };
        if !self.cluster().holds() || active_member.leave_was_sent {
            return;
        }
        let renews_on_time = self.renews_on_time(now);
        if let Some(reply) = self.hold.handle_message(&self.knowledge, from, message, renews_on_time, now) {
            self.outbox.send(from.id.clone(), reply);
        }
        if matches!(message, PeerMessage::Consent { .. }) {
            self.decide(now);
        }
    }

    /// The next message to a peer. It may get lost, for example because there is no link.
    pub fn poll_message(&mut self) -> Option<(MemberId, PeerMessage)> {
        self.outbox.poll_message()
    }

    /// The status at `now`. It also changes with time alone, and no event reports a change.
    #[must_use]
    pub fn hold_status(&self, now: BootTime) -> HoldStatus {
        if let Phase::Member(active_member) = &self.phase
            && now < self.valid_until()
        {
            self.hold.status(self.cluster(), &active_member.own, now)
        } else {
            HoldStatus::default()
        }
    }

    pub(super) fn cluster(&self) -> Cluster<'_> {
        Cluster::new(&self.config, &self.knowledge, &self.reachable)
    }

    pub(super) fn decide_mode(&mut self) {
        let own = self.own();
        self.hold.decide_mode(Cluster::new(&self.config, &self.knowledge, &self.reachable), own.as_ref());
    }

    pub(super) fn decide_grants(&mut self, now: BootTime) {
        let Phase::Member(active_member) = &self.phase else { return };
        if active_member.leave_was_sent {
            return;
        }
        let stop_after = self.timings_in(Mode::Hold).stop_after;
        let cluster = Cluster::new(&self.config, &self.knowledge, &self.reachable);
        let next_round =
            self.hold.request_grants(cluster, &active_member.own, stop_after, &mut self.outbox, now);
        self.wake_at(next_round);
    }

    /// Expires `member` if this broker's own consent is sufficient. Otherwise requests the consent of its view.
    pub(super) fn ask_consent(&mut self, member: &MemberId, now: BootTime) {
        let Some(version) = self.knowledge.members.get(member).map(|known| known.version) else { return };
        let Some(lease) = self.effective_lease(member) else { return };
        let Some(victim) = lease.holder.as_ref().map(|holder| holder.member.clone()) else { return };
        let (duration, view_number) = (lease.timings.duration, lease.view_number);
        if self.hold.consent(&victim, version, duration, now)
            && self.check_expiry(member, now) == ExpiryCheck::MayExpire
        {
            return self.expire(member, now);
        }
        let request = PeerMessage::ConsentAsk { victim: victim.clone(), version, duration };
        let cluster = Cluster::new(&self.config, &self.knowledge, &self.reachable);
        let next_round =
            self.hold.request_consents(cluster, &victim.id, view_number, &request, &mut self.outbox);
        self.wake_at(next_round);
    }

    pub(super) fn decide_view(&mut self, now: BootTime) {
        let Phase::Member(active_member) = &self.phase else { return };
        if !self.outbox.may_write(&LeaseKey::View, now) {
            return;
        }
        if std::mem::take(&mut self.knowledge.links_changed) {
            self.hold.handle_links_changed();
        }
        let cluster = Cluster::new(&self.config, &self.knowledge, &self.reachable);
        let decision =
            self.hold.decide_view(cluster, active_member, self.desired == Desired::Serve, &self.lists, now);
        if let Some(at) = decision.wake_at {
            self.wake_at(at);
        }
        if decision.needs_list {
            self.want_list(now);
        }
        if let Some((version, view)) = decision.write {
            self.write(LeaseKey::View, version, LeaseContent::View(view), Purpose::ChangeView, now);
        }
    }
}
