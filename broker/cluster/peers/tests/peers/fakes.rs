//! The fakes of a node in the tests: membership, router, registry and owner, each of which records what it
//! hears.

use bytestring::ByteString;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::Forwarded;
use tidemill_cluster_api::OwnerSide;
use tidemill_cluster_api::{ClusterView, Coordination, ForwardDone, GroupCommand, LocalBroker, Validity};
use tidemill_core::attach::group::HostMembers;
use tidemill_core::attach::{
    Acked, AttachGrant, AttachRequest, Attachment, ConnectionEpoch, Deliver, Detach, ExactlyOnceRequest,
    HostAttachments, OwnerError, OwnerNotice, OwnerReply, OwnerRequest, Release, SessionNumber,
    StoredSubscription, SubscribeRequest,
};
use tidemill_core::member::MemberEpoch;
use tidemill_core::member::{Member, MemberId, OwnerEpoch};
use tidemill_core::packet::ReasonCode;
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_core::routes::LiveRoute;
use tidemill_core::topic::TopicFilter;
use tidemill_membership::hold::message::PeerMessage;
use tokio::sync::{mpsc, watch};

/// Membership as the test sets it.
pub(crate) struct FakeCoordination {
    pub(crate) view: watch::Sender<Arc<ClusterView>>,
    pub(crate) reachable: watch::Sender<BTreeSet<MemberId>>,
    /// What [`Coordination::forward_wait`] and [`Coordination::forward_wait_of_expired`] return for every peer.
    pub(crate) forward_wait: Mutex<Option<Duration>>,
    /// What [`Coordination::is_omitted_by`] returns for every peer, and how often it has returned true.
    pub(crate) is_omitted: watch::Sender<(bool, usize)>,
    pub(crate) send: mpsc::Sender<(MemberId, PeerMessage)>,
    sent: Mutex<Option<mpsc::Receiver<(MemberId, PeerMessage)>>>,
    pub(crate) received: watch::Sender<Vec<(Member, PeerMessage)>>,
}

impl FakeCoordination {
    pub(crate) fn new(view: ClusterView) -> Self {
        let (send, sent) = mpsc::channel(8);
        Self {
            view: watch::Sender::new(Arc::new(view)),
            reachable: watch::Sender::default(),
            forward_wait: Mutex::default(),
            is_omitted: watch::Sender::default(),
            send,
            sent: Mutex::new(Some(sent)),
            received: watch::Sender::default(),
        }
    }
}

impl Coordination for FakeCoordination {
    fn view(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.view.subscribe()
    }
    fn validity(&self) -> Arc<Validity> {
        Arc::new(Validity::always())
    }
    fn take_group_commands(&self) -> Option<mpsc::Receiver<GroupCommand>> {
        None
    }
    fn raise_epoch(&self, _: PartitionGroup, _: OwnerEpoch) {}
    fn group_lost(&self, _: PartitionGroup) {}
    fn ready_to_serve(&self) {}
    fn set_reachable(&self, reachable: Vec<MemberId>) {
        self.reachable.send_replace(reachable.into_iter().collect());
    }
    fn take_messages(&self) -> Option<mpsc::Receiver<(MemberId, PeerMessage)>> {
        self.sent.lock().take()
    }
    fn handle_message(&self, from: &Member, message: PeerMessage) {
        self.received.send_modify(|received| received.push((from.clone(), message)));
    }
    fn forward_wait(&self, _: &MemberId) -> Option<Duration> {
        *self.forward_wait.lock()
    }
    fn is_omitted_by(&self, _: &Member) -> bool {
        self.is_omitted.send_modify(|(is_omitted, count)| *count += usize::from(*is_omitted));
        self.is_omitted.borrow().0
    }
    fn forward_wait_of_expired(&self, _: &MemberId, _: MemberEpoch) -> Option<Duration> {
        *self.forward_wait.lock()
    }
    fn ended(&self) -> BoxFuture<'static, String> {
        Box::pin(std::future::pending())
    }
    fn leave(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }
}

/// What a node has heard, in a form that a test can wait for.
#[derive(Debug, Default, Clone)]
pub(crate) struct Seen {
    pub(crate) live: BTreeMap<MemberId, BTreeSet<LiveRoute>>,
    /// The routes of the partitions that are marked as known.
    pub(crate) durable: BTreeMap<Partition, BTreeSet<TopicFilter>>,
    /// The routes of the other partitions.
    pub(crate) unknown: BTreeMap<Partition, BTreeSet<TopicFilter>>,
    pub(crate) forwarded: Vec<String>,
    pub(crate) gaps: Vec<MemberId>,
    pub(crate) late: Vec<(MemberId, Vec<LiveRoute>)>,
    pub(crate) attached: Vec<AttachRequest>,
    pub(crate) subscribed: Vec<SubscribeRequest>,
    pub(crate) detached: Vec<Detach>,
    pub(crate) acked: Vec<Acked>,
    pub(crate) reattached: Vec<(Member, PartitionGroup, usize)>,
    pub(crate) words: Vec<HostAttachments>,
    pub(crate) outcomes: Vec<(Attachment, Result<ConnectionEpoch, OwnerError>)>,
    pub(crate) delivered: Vec<Deliver>,
    pub(crate) taken_over: Vec<(String, ConnectionEpoch)>,
    pub(crate) stored: Vec<ExactlyOnceRequest>,

    pub(crate) released: Vec<Release>,
}

/// All fakes of one node.
pub(crate) struct Fakes {
    pub(crate) seen: watch::Sender<Seen>,
    /// Whether forwards are put into mailboxes at once. Otherwise their acknowledgements are kept here.
    pub(crate) takes_forwards: Mutex<bool>,
    pub(crate) kept: Mutex<Vec<ForwardDone>>,
    pub(crate) attachments: Mutex<Vec<Attachment>>,
    pub(crate) attaching: Mutex<Vec<ByteString>>,
    pub(crate) refuses: Mutex<Option<OwnerError>>,
    /// Attaches are answered only while this is true.
    pub(crate) answers_attaches: watch::Sender<bool>,
    /// What every grant brings.
    pub(crate) stored: Mutex<Vec<StoredSubscription>>,
    /// While it is true, connections that are taken over stay open.
    pub(crate) closes_slowly: watch::Sender<bool>,
    /// The time that the routing table takes for each route.
    pub(crate) route_cost: Mutex<Duration>,
    counter: Mutex<u32>,
}

impl Default for Fakes {
    fn default() -> Self {
        Self {
            seen: watch::Sender::new(Seen::default()),
            takes_forwards: Mutex::new(true),
            kept: Mutex::default(),
            attachments: Mutex::default(),
            attaching: Mutex::default(),
            refuses: Mutex::default(),
            answers_attaches: watch::Sender::new(true),
            stored: Mutex::default(),
            closes_slowly: watch::Sender::new(false),
            route_cost: Mutex::default(),
            counter: Mutex::default(),
        }
    }
}

fn change<T: Ord + Clone>(routes: &mut BTreeSet<T>, added: &[T], removed: &[T]) {
    routes.extend(added.iter().cloned());
    for route in removed {
        routes.remove(route);
    }
}

impl Fakes {
    /// Blocks the thread, as the work on a real routing table does.
    fn spend(&self, routes: usize) {
        let cost = *self.route_cost.lock();
        std::thread::sleep(cost * u32::try_from(routes).unwrap());
    }

    fn note(&self, change: impl FnOnce(&mut Seen)) {
        self.seen.send_modify(change);
    }

    fn connection(&self) -> ConnectionEpoch {
        let mut counter = self.counter.lock();
        *counter += 1;
        ConnectionEpoch { owner: OwnerEpoch(1), counter: *counter }
    }

    fn attach(&self, request: AttachRequest) -> BoxFuture<'static, Result<OwnerReply, OwnerError>> {
        self.note(|seen| seen.attached.push(request));
        let grant = AttachGrant {
            session: SessionNumber::new(OwnerEpoch(1), 1),
            connection: self.connection(),
            session_present: false,
            subscriptions: self.stored.lock().clone(),
            discarded: Vec::new(),
            in_flight: None,
            is_unstored: false,
            may_be_new: false,
        };
        let answer = self.refuses.lock().map_or(Ok(OwnerReply::Attached(Box::new(grant))), Err);
        let mut answers = self.answers_attaches.subscribe();
        Box::pin(async move {
            // An error means that the test has ended.
            let _ = answers.wait_for(|answers| *answers).await;
            answer
        })
    }
}

impl LocalBroker for Fakes {
    fn change_live_routes(&self, peer: &MemberId, added: &[LiveRoute], removed: &[LiveRoute]) {
        self.spend(added.len() + removed.len());
        self.note(|seen| change(seen.live.entry(peer.clone()).or_default(), added, removed));
    }
    fn change_partition_routes(&self, partition: Partition, added: &[TopicFilter], removed: &[TopicFilter]) {
        self.spend(added.len() + removed.len());
        self.note(|seen| {
            let routes = match seen.durable.get_mut(&partition) {
                Some(known) => known,
                None => seen.unknown.entry(partition).or_default(),
            };
            change(routes, added, removed);
        });
    }
    fn mark_partition_known(&self, partition: Partition) {
        self.note(|seen| {
            let routes = seen.unknown.remove(&partition).unwrap_or_default();
            seen.durable.entry(partition).or_insert(routes);
        });
    }
    fn forget_partition_routes(&self, partition: Partition) {
        self.note(|seen| seen.unknown.extend(seen.durable.remove_entry(&partition)));
    }
    fn deliver_forwarded(&self, _: &MemberId, messages: &[Forwarded], taken: Option<ForwardDone>) {
        let text = |payload: &bytes::Bytes| String::from_utf8_lossy(payload).chars().take(20).collect();
        let payloads =
            messages.iter().flat_map(|one| std::iter::once(&one.record.message.payload).chain(&one.burst));
        match taken {
            Some(taken) if *self.takes_forwards.lock() => taken(),
            Some(taken) => self.kept.lock().push(taken),
            None => {}
        }
        self.note(|seen| seen.forwarded.extend(payloads.map(text)));
    }
    fn handle_lost_forwards(&self, peer: &MemberId, _: Option<u64>) {
        self.note(|seen| seen.gaps.push(peer.clone()));
    }
    fn handle_late_routes(&self, peer: &MemberId, routes: &[LiveRoute]) {
        self.note(|seen| seen.late.push((peer.clone(), routes.to_vec())));
    }
    fn attaching(&self, _: PartitionGroup) -> Vec<ByteString> {
        self.attaching.lock().clone()
    }
    fn attachments(&self, _: PartitionGroup) -> Vec<Attachment> {
        self.attachments.lock().clone()
    }
    fn members(&self, _: PartitionGroup) -> HostMembers {
        HostMembers::default()
    }

    fn rejoined(&self, _: PartitionGroup, _: &HostMembers) {}

    fn reattached(
        &self,
        _: PartitionGroup,
        attachment: &Attachment,
        result: Result<ConnectionEpoch, OwnerError>,
    ) {
        self.note(|seen| seen.outcomes.push((attachment.clone(), result)));
    }
    fn deliver(&self, deliver: Deliver) {
        self.note(|seen| seen.delivered.push(deliver));
    }
    fn release(&self, release: Release) {
        self.note(|seen| seen.released.push(release));
    }
    fn take_over(&self, client_id: &str, connection: ConnectionEpoch) -> BoxFuture<'static, ()> {
        self.note(|seen| seen.taken_over.push((client_id.to_owned(), connection)));
        let mut slowly = self.closes_slowly.subscribe();
        Box::pin(async move { drop(slowly.wait_for(|slowly| !slowly).await) })
    }
}

impl OwnerSide for Fakes {
    fn ask(
        &self,
        group: PartitionGroup,
        request: OwnerRequest,
    ) -> BoxFuture<'static, Result<OwnerReply, OwnerError>> {
        let reply = match request {
            OwnerRequest::Attach(request) => return self.attach(*request),
            OwnerRequest::Subscribe(request) => {
                let reasons = vec![ReasonCode(1); request.subscriptions.len()];
                self.note(|seen| seen.subscribed.push(request));
                OwnerReply::Subscriptions(reasons)
            }
            OwnerRequest::Unsubscribe(request) => {
                OwnerReply::Subscriptions(vec![ReasonCode(0); request.targets.len()])
            }
            OwnerRequest::ExactlyOnce(request) => {
                self.note(|seen| seen.stored.push(request));
                OwnerReply::Stored
            }
            OwnerRequest::Join(_) | OwnerRequest::Ends(_) => OwnerReply::Stored,
            OwnerRequest::Reattach { host, attachments } => {
                let answer = attachments.attached.iter().map(|_| Ok(self.connection())).collect();
                self.note(|seen| {
                    seen.reattached.push((host, group, attachments.attached.len()));
                    seen.words.push(attachments);
                });
                OwnerReply::Reattached(answer)
            }
        };
        Box::pin(std::future::ready(Ok(reply)))
    }

    fn tell(&self, _: PartitionGroup, notice: OwnerNotice) {
        self.note(|seen| match notice {
            OwnerNotice::Acked(acked) => seen.acked.push(acked),
            OwnerNotice::Detach(detach) => seen.detached.push(detach),
            OwnerNotice::Member(_) | OwnerNotice::Leave(_) => {}
        });
    }
}
