//! The task that runs the lease protocol between the API server and the broker.

use super::accepted_loss::AcceptedLoss;
use super::api::{Events, LeaseApi};
use super::object::{key_of, observe, version_of};
use super::pods::{own_container, status_of};
use super::{Channels, CoordinationState, Findings, LeaseConfig, Requests};
use crate::identity::{Location, process_started};
use futures::StreamExt;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::runtime::watcher::{self, Event};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::{ClusterView, GroupCommand, GroupOwner, MemberInfo};
use tidemill_contract::error_chain;
use tidemill_core::member::{Member, MemberEpoch};
use tidemill_core::partition::PartitionGroup;
use tidemill_core::time::BootTime;
use tidemill_membership::Membership;
use tidemill_membership::compatibility::IncompatibleMembers;
use tidemill_membership::event::{InvalidReason, MembershipEvent};
use tidemill_membership::hold::message::PeerMessage;
use tidemill_membership::lease::{
    LeaseKey, ListId, MemberState, Observed, ResourceVersion, WatchEvent, WriteId, WriteResult,
};
use tidemill_membership::log_reach::LogAccess;
use tidemill_runtime::clock::boot_time_nanos;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The longest sleep. While the machine is suspended the timers of the runtime stand still, but the clock of the leases
/// does not.
const SLEEP_MAX: Duration = Duration::from_millis(500);

type Versions = BTreeMap<LeaseKey, Option<ResourceVersion>>;

/// The result of a call to the API server.
enum Answer {
    Written(WriteId, LeaseKey, WriteResult, Option<Box<Lease>>),
    /// With the versions that were known when the list was requested.
    Listed(ListId, Versions, Option<Vec<Lease>>),
}

/// What the membership has handled last.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    /// A grant, or a request for one. These are frequent and change nothing but the validity.
    Grant,
    Other,
}

/// Runs the lease protocol. One per process; see [`super::LeaseCoordination::new`].
pub struct LeaseDriver {
    membership: Membership,
    config: LeaseConfig,
    api: LeaseApi,
    state: Arc<CoordinationState>,
    channels: Channels,
    /// The newest object of each lease. A write replaces it and keeps what others have written there.
    objects: BTreeMap<LeaseKey, Lease>,
    /// The leases in the initial list of the watch, while that comes in.
    listing: Option<BTreeSet<LeaseKey>>,
    calls: JoinSet<Answer>,
    preparing: JoinSet<PartitionGroup>,
    stopping: JoinSet<PartitionGroup>,
    joined: Option<(Member, MemberEpoch)>,
    was_ready: bool,
    /// When this process started, by the wall clock of the machine, which the kubelet uses too.
    started: Timestamp,
}

impl LeaseDriver {
    pub(super) fn new(
        membership: Membership,
        config: LeaseConfig,
        api: LeaseApi,
        state: Arc<CoordinationState>,
        channels: Channels,
    ) -> Self {
        Self {
            membership,
            config,
            api,
            state,
            channels,
            objects: BTreeMap::new(),
            listing: None,
            calls: JoinSet::new(),
            preparing: JoinSet::new(),
            stopping: JoinSet::new(),
            joined: None,
            was_ready: false,
            started: process_started(),
        }
    }

    /// Runs until this broker has left, its membership has ended, or `stop`. If it is dropped the lease expires, as
    /// after a crash.
    pub async fn run(mut self, stop: CancellationToken) {
        let (mut leases, mut pods) = self.watches();
        let mut input = Input::Other;
        while self.poll_membership(input).is_continue() {
            input = Input::Other;
            if self.membership.take_restored() {
                tracing::info!("the Leases were restored from a backup; restarting the watches");
                (leases, pods) = self.watches();
            }
            let due = self.membership.poll_timeout().since(now()).min(SLEEP_MAX);
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.state.requested.notified() => self.take_requests(),
                Some((from, message)) = self.channels.received.recv() => {
                    if matches!(message, PeerMessage::GrantAsk { .. } | PeerMessage::Grant { .. }) {
                        input = Input::Grant;
                    }
                    self.membership.handle_message(&from, &message, now());
                }
                Some(event) = leases.next() => self.handle_lease_event(event),
                Some(event) = pods.next() => self.handle_pod_event(event),
                Some(Ok(answer)) = self.calls.join_next() => self.handle_answer(answer),
                Some(Ok(group)) = self.preparing.join_next() => {
                    self.membership.handle_group_prepared(group, now());
                }
                Some(Ok(group)) = self.stopping.join_next() => {
                    self.membership.handle_group_stopped(group, now());
                }
                () = sleep(due) => self.membership.handle_timeout(now()),
            }
        }
    }

    fn watches(&self) -> (Events<Lease>, Events<Pod>) {
        let pods = match self.config.place {
            Location::Pod { .. } => self.api.watch_pods(),
            // Only the status of a pod can prove that a broker is dead.
            Location::DataDirectory { .. } => futures::stream::pending().boxed(),
        };
        (self.api.watch_leases(), pods)
    }

    /// Carries out everything that the protocol asks for. `Break`: the driver ends.
    fn poll_membership(&mut self, input: Input) -> ControlFlow<()> {
        self.state.validity.set(self.membership.valid_until().0);
        let mut flow = ControlFlow::Continue(());
        while let Some(event) = self.membership.poll_event() {
            if let MembershipEvent::Joined { member, epoch } = &event {
                self.joined = Some((member.clone(), *epoch));
                self.was_ready = false;
            }
            // Before the event, so that the owner of a new group finds the present members in the view.
            self.publish_view();
            if self.handle_event(event).is_break() {
                flow = ControlFlow::Break(());
            }
        }
        self.report_ready();
        while let Some((id, write)) = self.membership.poll_write() {
            self.send_write(id, write.key, write.expected, write.content);
        }
        while let Some(id) = self.membership.poll_list() {
            let api = self.api.clone();
            let versions = self.objects.iter().map(|(key, lease)| (key.clone(), version_of(lease))).collect();
            self.calls.spawn(async move { Answer::Listed(id, versions, api.list().await) });
        }
        while let Some(message) = self.membership.poll_message() {
            // The membership repeats what gets lost.
            let _ = self.channels.sent.try_send(message);
        }
        self.state.validity.set(self.membership.valid_until().0);
        if input == Input::Other {
            self.publish_view();
        }
        flow
    }

    fn publish_findings(&self) {
        let mut findings = Findings {
            listed: self.membership.listed_peers(),
            expired_listers: self.membership.expired_listers(),
            failures: self.membership.failures().clone(),
            omitting: self.membership.omitting_members(),
            hold: self.membership.hold_status(now()),
            accepted_loss: self.objects.get(&LeaseKey::View).and_then(AcceptedLoss::of),
        };
        let requests = self.state.requests.lock();
        findings.listed.peers.extend(requests.reachable.iter().flatten().cloned());
        *self.state.findings.lock() = findings;
    }

    fn publish_incompatible_members(&self) {
        let members = self.membership.incompatible_members(now());
        if self.membership.own().is_some() && *self.state.incompatible.borrow() != members {
            self.state.incompatible.send_replace(members);
        }
    }

    fn handle_event(&mut self, event: MembershipEvent) -> ControlFlow<()> {
        match event {
            MembershipEvent::Joined { member, epoch } => {
                tracing::info!(member = %member.id, incarnation = %member.incarnation, epoch = epoch.0, "joined");
            }
            MembershipEvent::Serving => tracing::info!("serving"),
            MembershipEvent::StartGroup { group, epoch } => {
                tracing::info!(group = group.0, epoch = epoch.0, "claimed a partition group");
                return self.command(GroupCommand::Start { group, epoch });
            }
            MembershipEvent::PrepareGroup { group, successor } => {
                tracing::info!(group = group.0, %successor, "preparing the handover of a partition group");
                let (ended, has_ended) = oneshot::channel();
                self.preparing.spawn(async move { has_ended.await.map_or(group, |()| group) });
                return self.command(GroupCommand::Prepare { group, successor, ended });
            }
            MembershipEvent::StopGroup { group, urgency } => {
                tracing::info!(group = group.0, ?urgency, "stopping a partition group");
                let (stopped, confirmed) = oneshot::channel();
                // An error means that the owner has ended, and so has stopped too.
                self.stopping.spawn(async move { confirmed.await.map_or(group, |()| group) });
                return self.command(GroupCommand::Stop { group, stopped });
            }
            MembershipEvent::MembersChanged => {}
            MembershipEvent::Invalid { reason } => {
                let incompatible = self.membership.incompatible_members(now());
                return self.end(format!(
                    "cluster membership ended: {reason:?}: {}",
                    explain(reason, &incompatible)
                ));
            }
            MembershipEvent::Left => {
                tracing::info!("released the member lease");
                self.state.left.send_replace(true);
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    fn command(&self, command: GroupCommand) -> ControlFlow<()> {
        match self.channels.commands.try_send(command) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => self.end("the partition group owner task is not accepting commands".into()),
        }
    }

    /// The membership has ended, so the process must exit.
    fn end(&self, reason: String) -> ControlFlow<()> {
        self.state.validity.set(0);
        tracing::error!(reason, "cluster membership ended");
        self.state.ended.send_replace(Some(reason));
        ControlFlow::Break(())
    }

    fn send_write(
        &mut self,
        id: WriteId,
        key: LeaseKey,
        expected: ResourceVersion,
        content: tidemill_membership::lease::LeaseContent,
    ) {
        let former = self.objects.get(&key).filter(|lease| version_of(lease) == Some(expected)).cloned();
        let api = self.api.clone();
        self.calls.spawn(async move {
            let Some(former) = former else {
                // A newer version is known already, so the API server would refuse the write.
                return Answer::Written(id, key, WriteResult::Conflict, None);
            };
            let (result, stored) = api.replace(&key, &former, &content).await;
            Answer::Written(id, key, result, stored.map(Box::new))
        });
    }

    fn handle_answer(&mut self, answer: Answer) {
        match answer {
            Answer::Written(id, key, result, stored) => {
                if let Some(stored) = stored {
                    self.remember(&key, *stored);
                }
                self.membership.handle_write_result(id, result, now());
            }
            Answer::Listed(id, versions, leases) => {
                if leases.is_some() {
                    keep_changed(&mut self.objects, &versions);
                }
                let observed = leases.map(|leases| self.learn_all(leases));
                self.membership.handle_list(id, observed, now());
            }
        }
    }

    fn learn_all(&mut self, leases: Vec<Lease>) -> Vec<Observed> {
        leases.into_iter().filter_map(|lease| self.learn(lease)).collect()
    }

    fn learn(&mut self, lease: Lease) -> Option<Observed> {
        let observed = observe(self.api.cluster(), &lease)?;
        self.remember(&observed.key, lease);
        Some(observed)
    }

    fn remember(&mut self, key: &LeaseKey, lease: Lease) {
        if self.objects.get(key).is_none_or(|known| version_of(known) <= version_of(&lease)) {
            self.objects.insert(key.clone(), lease);
        }
    }

    fn handle_lease_event(&mut self, event: Result<Event<Lease>, watcher::Error>) {
        match event {
            Ok(Event::Apply(lease)) => self.see(lease),
            Ok(Event::Delete(lease)) => {
                let name = lease.metadata.name.as_deref().unwrap_or_default();
                if let (Some(key), Some(version)) = (key_of(self.api.cluster(), name), version_of(&lease)) {
                    self.forget(key, version);
                }
            }
            Ok(Event::Init) => self.listing = Some(BTreeSet::new()),
            Ok(Event::InitApply(lease)) => self.see(lease),
            Ok(Event::InitDone) => {
                let shown = self.listing.take().unwrap_or_default();
                let gone: Vec<_> = self
                    .objects
                    .iter()
                    .filter(|(key, _)| !shown.contains(key))
                    .filter_map(|(key, lease)| Some((key.clone(), version_of(lease)?)))
                    .collect();
                gone.into_iter().for_each(|(key, version)| self.forget(key, version));
            }
            Err(error) => {
                tracing::warn!(error = error_chain::with_causes(&error), "lease watch failed; restarting it")
            }
        }
    }

    fn see(&mut self, lease: Lease) {
        if let Some(observed) = self.learn(lease) {
            if let Some(listing) = &mut self.listing {
                listing.insert(observed.key.clone());
            }
            self.membership.handle_watch(WatchEvent::Changed(observed), now());
        }
    }

    fn forget(&mut self, key: LeaseKey, version: ResourceVersion) {
        if self.objects.get(&key).and_then(version_of).is_none_or(|known| known <= version) {
            self.objects.remove(&key);
        }
        self.membership.handle_watch(WatchEvent::Deleted(key, version), now());
    }

    fn handle_pod_event(&mut self, event: Result<Event<Pod>, watcher::Error>) {
        match event {
            Ok(Event::Apply(pod) | Event::InitApply(pod)) => {
                let uid = self.config.place.uid();
                let is_own = pod.metadata.name.as_deref() == Some(self.config.member.as_str());
                if is_own && let Some(id) = own_container(&pod, uid, self.started) {
                    self.membership.handle_container(id, now());
                }
                if let Some(status) = status_of(&pod) {
                    self.membership.handle_pod_status(status, now());
                }
            }
            // A deleted pod does not prove that its process has ended.
            Ok(Event::Delete(_) | Event::Init | Event::InitDone) => {}
            Err(error) => {
                tracing::warn!(error = error_chain::with_causes(&error), "pod watch failed; restarting it")
            }
        }
    }

    fn take_requests(&mut self) {
        let requests = std::mem::take(&mut *self.state.requests.lock());
        let Requests {
            ready,
            drain,
            leave,
            reachable,
            raised,
            lost,
            digest,
            log_reach,
            troubles,
            streams_revision,
            settings_hash,
            store_status,
        } = requests;
        if let Some(digest) = digest {
            self.membership.handle_route_digest(digest);
        }
        if let Some(reachable) = reachable {
            self.membership.handle_reachable(reachable, now());
        }
        if let Some(reach) = log_reach {
            self.membership.handle_log_reach(reach, now());
        }
        if let Some(troubles) = troubles {
            self.membership.handle_troubles(troubles, now());
        }
        if let Some(revision) = streams_revision {
            self.membership.handle_streams_revision(revision, now());
        }
        if let Some(hash) = settings_hash {
            self.membership.handle_settings_hash(hash, now());
        }
        if let Some(status) = store_status {
            self.membership.handle_store_status(status, now());
        }
        for (group, epoch) in raised {
            self.membership.handle_epoch_raised(group, epoch, now());
        }
        for group in lost {
            self.membership.handle_group_stopped(group, now());
        }
        // `ready` stays set, because it is reported again after every join.
        self.state.requests.lock().ready |= ready;
        if drain {
            self.membership.handle_drain(now());
        }
        if leave {
            self.membership.handle_leave(now());
        }
    }

    /// Tells the protocol, once after each join, that the broker is ready.
    fn report_ready(&mut self) {
        if self.joined.is_some() && !self.was_ready && self.state.requests.lock().ready {
            self.was_ready = true;
            self.membership.handle_ready_to_serve(now());
        }
    }

    fn publish_view(&self) {
        self.publish_findings();
        self.publish_incompatible_members();
        let (own, own_epoch) = self.joined.clone().unwrap_or_else(|| {
            let own = self.state.view.borrow().own.clone();
            (own, MemberEpoch(0))
        });
        let known = self.membership.members(now());
        let own_state = known.get(&own.id).filter(|known| known.member == own).map(|known| known.lease.state);
        self.state.validity.set_joining(own_state.is_none_or(|state| state == MemberState::Joining));
        let members = known.into_iter().map(|(id, known)| {
            let state = known.lease.state;
            let info = MemberInfo {
                member: known.member,
                epoch: known.epoch,
                serving: matches!(state, MemberState::Serving | MemberState::Draining),
                leaving: matches!(state, MemberState::Draining | MemberState::Leaving),
                is_cut_off: known.lease.log_access == LogAccess::CutOff,
                store_status: known.lease.store_status.clone(),
                endpoint: known.lease.endpoint.clone(),
            };
            (id, info)
        });
        let mut owners = vec![None; usize::from(self.config.group_count)];
        for (group, (holder, epoch)) in self.membership.owners() {
            if let Some(place) = owners.get_mut(usize::from(group.0)) {
                *place = Some(GroupOwner { member: holder.member, epoch });
            }
        }
        let view = ClusterView { own, own_epoch, members: members.collect(), owners };
        self.state.view.send_if_modified(|current| {
            let is_new = **current != view;
            if is_new {
                *current = Arc::new(view);
            }
            is_new
        });
    }
}

/// A list replaces the objects that were known before it was requested. After a restore of etcd, it has lower versions.
fn keep_changed(objects: &mut BTreeMap<LeaseKey, Lease>, before: &Versions) {
    objects.retain(|key, lease| before.get(key) != Some(&version_of(lease)));
}

fn explain(reason: InvalidReason, incompatible: &IncompatibleMembers) -> String {
    match reason {
        InvalidReason::ValidityEnded => {
            "this broker could not renew its Lease in time, and other brokers did not or could not extend it"
                .into()
        }
        InvalidReason::Expired => "another broker has expired or taken over the Lease of this broker".into(),
        InvalidReason::Dropped => {
            "the network between the brokers is split, and the other side keeps serving".into()
        }
        InvalidReason::DeclaredDead => {
            "the Lease has the annotation tidemill.dev/declared-dead for this pod".into()
        }
        InvalidReason::IncompatibleMember => {
            format!("{incompatible} started at the same time; run the same release on all brokers")
        }
        InvalidReason::AllowsRollback => format!(
            "{incompatible} must stop for this upgrade, which cannot be rolled back; make a backup, then remove \
             allowRollback and TIDEMILL_ALLOW_ROLLBACK"
        ),
    }
}

fn now() -> BootTime {
    BootTime(boot_time_nanos())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lease_that_changed_during_a_list_has_precedence_over_it() {
        let lease = |version: &str| {
            let mut lease = Lease::default();
            lease.metadata.resource_version = Some(version.to_owned());
            lease
        };
        let before = [(LeaseKey::View, version_of(&lease("900")))].into();
        for (known, remaining) in [("900", 0), ("901", 1)] {
            let mut objects = [(LeaseKey::View, lease(known))].into();
            keep_changed(&mut objects, &before);
            assert_eq!(objects.len(), remaining);
        }
    }
}
