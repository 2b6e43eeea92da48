//! A broker for tests: a real cluster node with fakes that record their calls.

use super::fakes::{FakeCoordination, Fakes, Seen};
use super::identity::Identity;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster::node::{ClusterNode, PeerAccess};
use tidemill_cluster::peer::handshake::LinkTerms;
use tidemill_cluster::peer::link::Link;
use tidemill_cluster_api::{ClusterView, DurableGate, GroupOwner, LocalParts, MemberInfo};
use tidemill_core::attach::{AttachRequest, SessionLifetime};
use tidemill_core::member::{Incarnation, Member, MemberEpoch, MemberId, OwnerEpoch};
use tidemill_core::message::Message;
use tidemill_core::packet::{QoS, Version};
use tidemill_core::partition::{PartitionGroup, Partitioning};
use tidemill_core::record::{Origin, Record};
use tidemill_core::routes::{LiveChanges, LiveClass, LiveRoute};
use tidemill_core::topic::{TopicFilter, TopicName};
use tidemill_testkit::network::Authority;
use tidemill_testkit::relay::Relay;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Far longer than anything here takes; a test that waits this long has failed.
const PATIENCE: Duration = Duration::from_secs(60);
/// A durable gate or a timeout that no test reaches.
pub(crate) const LONG: Duration = Duration::from_secs(50);
/// The only group.
pub(crate) const GROUP: PartitionGroup = PartitionGroup(0);

pub(crate) struct TestNode {
    pub(crate) member: Member,
    pub(crate) node: Arc<ClusterNode>,
    pub(crate) around: Arc<Fakes>,
    pub(crate) identity: Identity,
    pub(crate) address: String,
    /// The other brokers reach the node through it.
    pub(crate) proxy: Relay,
    pub(crate) coordination: Arc<FakeCoordination>,
    stop: CancellationToken,
    running: JoinHandle<()>,
}

pub(crate) fn member(id: &str, incarnation: u64) -> Member {
    Member { id: MemberId::new(id), incarnation: Incarnation(incarnation) }
}

pub(crate) fn terms() -> LinkTerms {
    LinkTerms {
        cluster: "test".into(),
        partitioning: Partitioning::new(4, 1).unwrap(),
        packet_bytes_max: 1 << 20,
    }
}

pub(crate) async fn start(authority: &Authority, id: &str) -> TestNode {
    TestNode::start(authority, member(id, 1), LONG).await
}

impl TestNode {
    pub(crate) async fn start(authority: &Authority, member: Member, durable_gate: Duration) -> Self {
        Self::start_with(authority, member, Arc::new(move |_| durable_gate)).await
    }

    pub(crate) async fn start_with(authority: &Authority, member: Member, durable_gate: DurableGate) -> Self {
        let identity = Identity::new(authority, member.id.as_str());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let view = ClusterView {
            own: member.clone(),
            own_epoch: MemberEpoch(1),
            members: BTreeMap::new(),
            owners: vec![None],
        };
        let coordination = Arc::new(FakeCoordination::new(view));
        let node = ClusterNode::new(terms(), coordination.clone(), durable_gate);
        let around = Arc::<Fakes>::default();
        node.start(LocalParts { owner: around.clone(), broker: around.clone() });
        let stop = CancellationToken::new();
        let access = PeerAccess { tls: identity.tls.clone(), listener };
        let running = tokio::spawn(Arc::clone(&node).run(Some(access), stop.clone()));
        let proxy = Relay::open(address.parse().unwrap()).await.unwrap();
        Self { member, node, around, identity, address, proxy, coordination, stop, running }
    }

    /// Changes what this node knows about the cluster.
    pub(crate) fn see(&self, change: impl FnOnce(&mut ClusterView)) {
        self.coordination.view.send_modify(|view| change(Arc::make_mut(view)));
    }

    /// Replaces the members that this node knows.
    pub(crate) fn see_members(&self, members: &[MemberInfo]) {
        self.see(|view| {
            view.members = members.iter().map(|info| (info.member.id.clone(), info.clone())).collect()
        });
    }

    pub(crate) fn link(&self, peer: &TestNode) -> Arc<Link> {
        self.node.links().to(&peer.member).unwrap()
    }

    /// Waits until `is_so` holds for what the fakes have heard.
    pub(crate) async fn until(&self, what: &str, is_so: impl Fn(&Seen) -> bool) -> Seen {
        let mut seen = self.around.seen.subscribe();
        match timeout(PATIENCE, seen.wait_for(|seen| is_so(seen))).await {
            Ok(seen) => seen.unwrap().clone(),
            Err(_) => panic!("{}: never so: {what}; seen {:?}", self.member.id, self.seen()),
        }
    }

    pub(crate) fn seen(&self) -> Seen {
        self.around.seen.borrow().clone()
    }

    /// Waits until the node is linked to exactly these peers.
    pub(crate) async fn linked_to(&self, peers: &[&str]) {
        let peers: BTreeSet<_> = peers.iter().map(|id| MemberId::new(id)).collect();
        let mut reachable = self.coordination.reachable.subscribe();
        let is_linked = timeout(PATIENCE, reachable.wait_for(|now| *now == peers)).await.is_ok();
        let now = self.coordination.reachable.borrow().clone();
        assert!(is_linked, "{} is never linked to {peers:?}, but to {now:?}", self.member.id);
    }

    pub(crate) async fn stop(self) {
        self.stop.cancel();
        self.running.await.unwrap();
    }
}

/// Tells all nodes that all of them are members, reached through their proxies.
pub(crate) fn acquaint(nodes: &[&TestNode]) {
    let members: Vec<_> = nodes.iter().map(|node| info(node)).collect();
    // The accepting node learns of it first, so that the first dial succeeds and proxies can tell the lanes apart.
    for node in nodes.iter().rev() {
        node.see_members(&members);
    }
}

pub(crate) fn info(node: &TestNode) -> MemberInfo {
    MemberInfo {
        member: node.member.clone(),
        epoch: MemberEpoch(1),
        endpoint: node.proxy.address.to_string(),
        serving: true,
        leaving: false,
        is_cut_off: false,
        store_status: String::new(),
    }
}

/// Tells all nodes who owns the only group.
pub(crate) fn give_group(nodes: &[&TestNode], owner: &Member, epoch: u32) {
    for node in nodes {
        let owner = GroupOwner { member: owner.clone(), epoch: OwnerEpoch(epoch) };
        node.see(|view| view.owners = vec![Some(owner)]);
    }
}

/// Three linked nodes.
pub(crate) async fn three(durable_gate: Duration) -> [TestNode; 3] {
    let authority = Authority::new();
    let nodes = [
        TestNode::start(&authority, member("a", 1), durable_gate).await,
        TestNode::start(&authority, member("b", 1), durable_gate).await,
        TestNode::start(&authority, member("c", 1), durable_gate).await,
    ];
    acquaint(&nodes.each_ref());
    nodes[0].linked_to(&["b", "c"]).await;
    nodes[1].linked_to(&["a", "c"]).await;
    nodes[2].linked_to(&["a", "b"]).await;
    nodes
}

pub(crate) fn attach_request(host: &TestNode) -> AttachRequest {
    AttachRequest {
        client_id: "client".into(),
        host: host.member.clone(),
        version: Version::V3_1_1,
        clean_start: false,
        lifetime: SessionLifetime::Persistent { expiry_secs: 60 },
        window: 100,
        user: None,
        connect_time_ms: None,
        will: None,
        identity: None,
    }
}

pub(crate) fn filter(text: &str) -> TopicFilter {
    TopicFilter::parse(text).unwrap()
}

pub(crate) fn live(text: &str) -> LiveRoute {
    LiveRoute { filter: filter(text), class: LiveClass::AnyQos }
}

/// The first receiver of a filter has come.
pub(crate) fn added(text: &str) -> LiveChanges {
    LiveChanges { added: vec![live(text)], ..LiveChanges::default() }
}

pub(crate) fn record(payload: impl Into<Bytes>, qos: QoS) -> Record {
    Record {
        mark: false,
        origin: Origin { member: member("a", 1), producer: 1, sequence: 0 },
        unique_id: None,
        message: Arc::new(Message {
            topic: TopicName::parse("t").unwrap(),
            payload: payload.into(),
            qos,
            retain: false,
            properties: None,
            publisher: "p".into(),
            publish_time_ms: 0,
            skips_group_queues: false,
        }),
    }
}
