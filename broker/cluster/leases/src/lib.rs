//! `coordination: kubernetes`: membership and ownership by leases in the Kubernetes API.
//!
//! The broker uses [`LeaseCoordination`]. [`LeaseDriver`] is the task that talks to the API server and runs the
//! protocol of `tidemill-membership`.

mod accepted_loss;
pub mod api;
mod driver;
pub mod identity;
pub mod object;
pub mod pods;

use accepted_loss::AcceptedLoss;
use api::LeaseApi;
pub use driver::LeaseDriver;
use futures::future::BoxFuture;
use identity::Location;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
pub use tidemill_cluster_api::durable_gate;
use tidemill_cluster_api::{ClusterView, Coordination, GroupCommand, PROTOCOL, Validity};
use tidemill_contract::config::{CoordinationLoss, Membership as MembershipSettings};
use tidemill_core::member::{Incarnation, Member, MemberEpoch, MemberId, OwnerEpoch};
use tidemill_core::partition::PartitionGroup;
use tidemill_core::time::BootTime;
use tidemill_membership::Membership;
use tidemill_membership::compatibility::IncompatibleMembers;
use tidemill_membership::config::{MembershipConfig, StatefulSetIdentity};
use tidemill_membership::hold::message::PeerMessage;
use tidemill_membership::hold::status::HoldStatus;
use tidemill_membership::lease::ProtocolRange;
use tidemill_membership::listing::{ExpiredLister, ListedPeers};
use tidemill_membership::log_reach::LogReach;
use tidemill_membership::timings::{HOLD_LIMIT_DEFAULT, Mode, Timings};
use tidemill_runtime::clock::{boot_time_nanos, unix_ms};
use tidemill_runtime::random::random_u64;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;

/// Membership messages that may wait in each direction: two rounds in the largest cluster. Further ones are dropped.
const MESSAGES_MAX: usize = 1_024;
/// The longest wait for the lease to be given up when the broker stops.
const LEAVE_WAIT: Duration = Duration::from_secs(15);

/// The broker cannot use leases and refuses to start.
#[derive(Debug, thiserror::Error)]
pub enum LeaseError {
    #[error("cannot access the Kubernetes API: {0}")]
    Access(String),
    #[error("cannot store the member identity in {path}: {error}")]
    Identity {
        path: PathBuf,
        #[source]
        error: std::io::Error,
    },
}

#[derive(Debug, Clone)]
pub struct LeaseConfig {
    pub member: MemberId,
    pub place: Location,
    /// `host:port` under which peers reach this broker.
    pub endpoint: String,
    pub group_count: u16,
    /// `None`: the defaults for the number of members.
    pub timings: Option<Timings>,
    pub mode: Mode,
    pub hold_limit: Duration,
    /// A pod of the same name with another UID does not prove that the broker before is dead. Without pods it never
    /// does.
    pub strict_identity: bool,
    /// The broker exits if it finds an older member, instead of waiting for it to stop.
    pub allow_rollback: bool,
}

#[must_use]
pub fn mode_of(settings: &MembershipSettings) -> Mode {
    match settings.on_coordination_loss.unwrap_or_default() {
        CoordinationLoss::Hold => Mode::Hold,
        CoordinationLoss::Disconnect => Mode::Disconnect,
    }
}

#[must_use]
pub fn hold_limit_of(settings: &MembershipSettings) -> Duration {
    settings.hold_limit_secs.map_or(HOLD_LIMIT_DEFAULT, |secs| Duration::from_secs(secs.into()))
}

/// The timings of the config file; `None` if it has none. Those that it leaves out get the defaults of a cluster of up
/// to 16 brokers.
#[must_use]
pub fn timings_of(settings: &MembershipSettings) -> Option<Timings> {
    let given = [settings.renew_interval_secs, settings.stop_after_secs, settings.lease_duration_secs];
    if given.iter().all(Option::is_none) {
        return None;
    }
    let defaults = Timings::of(mode_of(settings), 1);
    let or =
        |secs: Option<u16>, default: Duration| secs.map_or(default, |secs| Duration::from_secs(secs.into()));
    Some(Timings {
        renew: or(settings.renew_interval_secs, defaults.renew),
        stop_after: or(settings.stop_after_secs, defaults.stop_after),
        duration: or(settings.lease_duration_secs, defaults.duration),
        hold_limit: hold_limit_of(settings),
    })
}

/// What the broker has asked for since the driver last looked.
#[derive(Debug, Default)]
struct Requests {
    ready: bool,
    drain: bool,
    leave: bool,
    reachable: Option<BTreeSet<MemberId>>,
    raised: BTreeMap<PartitionGroup, OwnerEpoch>,
    lost: BTreeSet<PartitionGroup>,
    digest: Option<u128>,
    log_reach: Option<LogReach>,
    troubles: Option<String>,
    streams_revision: Option<u64>,
    settings_hash: Option<u64>,
    store_status: Option<String>,
}

/// What the broker and the driver tell each other.
struct CoordinationState {
    view: watch::Sender<Arc<ClusterView>>,
    validity: Arc<Validity>,
    incompatible: watch::Sender<IncompatibleMembers>,
    /// Why the membership has ended.
    ended: watch::Sender<Option<String>>,
    left: watch::Sender<bool>,
    requests: Mutex<Requests>,
    requested: Notify,
    leave_timeout: Duration,
    /// Locked after `requests`.
    findings: Mutex<Findings>,
}

/// What the driver has found, besides the view.
#[derive(Default)]
struct Findings {
    listed: ListedPeers,
    failures: BTreeMap<MemberId, BootTime>,
    expired_listers: BTreeMap<MemberId, ExpiredLister>,
    omitting: BTreeSet<Member>,
    hold: HoldStatus,
    accepted_loss: Option<AcceptedLoss>,
}

/// The driver's ends of the channels to the broker.
struct Channels {
    commands: mpsc::Sender<GroupCommand>,
    sent: mpsc::Sender<(MemberId, PeerMessage)>,
    received: mpsc::Receiver<(Member, PeerMessage)>,
}

/// Membership and ownership by leases, as the broker sees them.
pub struct LeaseCoordination {
    state: Arc<CoordinationState>,
    commands: Mutex<Option<mpsc::Receiver<GroupCommand>>>,
    sent: Mutex<Option<mpsc::Receiver<(MemberId, PeerMessage)>>>,
    received: mpsc::Sender<(Member, PeerMessage)>,
}

impl LeaseCoordination {
    /// Nothing is read or written before the driver runs.
    #[must_use]
    pub fn new(config: LeaseConfig, api: LeaseApi) -> (Arc<Self>, LeaseDriver) {
        let own = Member { id: config.member.clone(), incarnation: Incarnation(0) };
        let view = ClusterView {
            own,
            own_epoch: MemberEpoch(0),
            members: BTreeMap::new(),
            owners: vec![None; usize::from(config.group_count)],
        };
        // At most one preparation, one unconfirmed stop and one start after it are under way for each group.
        let (commands, taken) = mpsc::channel(3 * usize::from(config.group_count) + 1);
        let timings = config.timings.unwrap_or_else(|| Timings::of(Mode::Disconnect, 1));
        let state = Arc::new(CoordinationState {
            view: watch::Sender::new(Arc::new(view)),
            validity: Arc::new(Validity::never()),
            incompatible: watch::Sender::default(),
            ended: watch::Sender::new(None),
            left: watch::Sender::new(false),
            requests: Mutex::default(),
            requested: Notify::new(),
            leave_timeout: timings.duration.min(LEAVE_WAIT),
            findings: Mutex::default(),
        });
        let (sent, to_send) = mpsc::channel(MESSAGES_MAX);
        let (to_receive, received) = mpsc::channel(MESSAGES_MAX);
        let membership = Membership::new(protocol_config(&config), BootTime(boot_time_nanos()));
        let driver = LeaseDriver::new(
            membership,
            config,
            api,
            Arc::clone(&state),
            Channels { commands, sent, received },
        );
        let (commands, sent) = (Mutex::new(Some(taken)), Mutex::new(Some(to_send)));
        (Arc::new(Self { state, commands, sent, received: to_receive }), driver)
    }

    /// The members that delay the join. Empty until this broker has written its Lease.
    #[must_use]
    pub fn incompatible_members(&self) -> watch::Receiver<IncompatibleMembers> {
        self.state.incompatible.subscribe()
    }
}

fn protocol_config(config: &LeaseConfig) -> MembershipConfig {
    MembershipConfig {
        member: config.member.clone(),
        pod_uid: config.place.uid().to_owned(),
        endpoint: config.endpoint.clone(),
        protocol: ProtocolRange { min: PROTOCOL, max: PROTOCOL },
        allow_rollback: config.allow_rollback,
        group_count: config.group_count,
        mode: config.mode,
        hold_limit: config.hold_limit,
        timings: config.timings,
        // Only a StatefulSet guarantees that one pod of a name runs at a time.
        identity: match &config.place {
            Location::Pod { .. } if !config.strict_identity => StatefulSetIdentity::Trusted,
            Location::Pod { .. } | Location::DataDirectory { .. } => StatefulSetIdentity::Doubted,
        },
        seed: random_u64(),
    }
}

impl CoordinationState {
    fn request(&self, change: impl FnOnce(&mut Requests)) {
        change(&mut self.requests.lock());
        self.requested.notify_one();
    }
}

impl Coordination for LeaseCoordination {
    fn view(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.state.view.subscribe()
    }

    fn validity(&self) -> Arc<Validity> {
        Arc::clone(&self.state.validity)
    }

    fn take_group_commands(&self) -> Option<mpsc::Receiver<GroupCommand>> {
        self.commands.lock().take()
    }

    fn raise_epoch(&self, group: PartitionGroup, epoch: OwnerEpoch) {
        self.state.request(|requests| {
            requests.raised.insert(group, epoch);
        });
    }

    fn group_lost(&self, group: PartitionGroup) {
        self.state.request(|requests| {
            requests.lost.insert(group);
        });
    }

    fn ready_to_serve(&self) {
        self.state.request(|requests| requests.ready = true);
    }

    fn set_reachable(&self, reachable: Vec<MemberId>) {
        self.state.request(|requests| {
            self.state.findings.lock().listed.peers.extend(reachable.iter().cloned());
            requests.reachable = Some(reachable.into_iter().collect());
        });
    }

    fn take_messages(&self) -> Option<mpsc::Receiver<(MemberId, PeerMessage)>> {
        self.sent.lock().take()
    }

    fn handle_message(&self, from: &Member, message: PeerMessage) {
        // The sender repeats what gets lost.
        let _ = self.received.try_send((from.clone(), message));
    }

    fn is_topic_loss_accepted(&self, store: &str) -> bool {
        self.state.findings.lock().accepted_loss.as_ref().is_some_and(|loss| loss.covers(store, unix_ms()))
    }

    fn failures(&self) -> Vec<(MemberId, Duration)> {
        let now = BootTime(boot_time_nanos());
        self.state
            .findings
            .lock()
            .failures
            .iter()
            .map(|(member, at)| (member.clone(), now.since(*at)))
            .collect()
    }

    fn hold_status(&self) -> HoldStatus {
        self.state.findings.lock().hold.clone()
    }

    fn forward_wait(&self, peer: &MemberId) -> Option<Duration> {
        let listed = &self.state.findings.lock().listed;
        listed.peers.contains(peer).then_some(listed.forward_wait)
    }

    fn is_omitted_by(&self, peer: &Member) -> bool {
        self.state.findings.lock().omitting.contains(peer)
    }

    fn forward_wait_of_expired(&self, peer: &MemberId, epoch: MemberEpoch) -> Option<Duration> {
        let lister = *self.state.findings.lock().expired_listers.get(peer)?;
        (lister.vacant_epoch.0 == epoch.0 + 1).then_some(lister.forward_wait)
    }

    fn set_route_digest(&self, digest: u128) {
        self.state.request(|requests| requests.digest = Some(digest));
    }

    fn set_log_reach(&self, reach: LogReach) {
        self.state.request(|requests| requests.log_reach = Some(reach));
    }

    fn set_streams_revision(&self, revision: u64) {
        self.state.request(|requests| requests.streams_revision = Some(revision));
    }

    fn set_settings_hash(&self, hash: u64) {
        self.state.request(|requests| requests.settings_hash = Some(hash));
    }

    fn set_store_status(&self, status: String) {
        self.state.request(|requests| requests.store_status = Some(status));
    }

    fn set_troubles(&self, troubles: String) {
        self.state.request(|requests| requests.troubles = Some(troubles));
    }

    fn ended(&self) -> BoxFuture<'static, String> {
        let mut ended = self.state.ended.subscribe();
        Box::pin(async move {
            match ended.wait_for(Option::is_some).await {
                Ok(reason) => reason.clone().unwrap_or_default(),
                Err(_) => "the Lease management task exited".to_owned(),
            }
        })
    }

    fn drain(&self) {
        self.state.request(|requests| requests.drain = true);
    }

    fn leave(&self) -> BoxFuture<'static, ()> {
        self.state.request(|requests| requests.leave = true);
        let mut left = self.state.left.subscribe();
        let mut ended = self.state.ended.subscribe();
        let leave_timeout = self.state.leave_timeout;
        Box::pin(async move {
            // After the lease duration the others expire this member anyway. A membership that has ended needs no
            // leaving.
            let gone = async {
                tokio::select! {
                    _ = left.wait_for(|left| *left) => {}
                    _ = ended.wait_for(Option::is_some) => {}
                }
            };
            let _ = timeout(leave_timeout, gone).await;
        })
    }
}
