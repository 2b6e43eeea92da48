//! Connects the owner and the cluster, which do not know router and registry, to them.

use super::gap_closer::GapCloser;
use super::kafka_loss::KafkaLoss;
use super::membership_health::Fencings;
use crate::assembly::DataPath;
use bytestring::ByteString;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;
use tidemill_admin::queue_limits;
use tidemill_cluster::node::ClusterNode;
use tidemill_cluster::peer::table::LinkTable;
use tidemill_cluster::requests::Requests;
use tidemill_cluster_api::{Coordination, ForwardDone, Forwarded, LocalBroker, MemberInfo, RequestError};
use tidemill_contract::config::{self, Config, Store};
use tidemill_core::attach::QueueId;
use tidemill_core::attach::group::{GroupPath, HostMembers};
use tidemill_core::attach::{Attachment, ConnectionEpoch, Deliver, OwnerError, Release};
use tidemill_core::member::{Incarnation, Member, MemberId, OwnerEpoch};
use tidemill_core::message::Message;
use tidemill_core::owner::attach::Conflict;
use tidemill_core::owner::effect::QueueEnd;
use tidemill_core::owner::wills::WillPublished;
use tidemill_core::packet::Will;
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_core::queue::denials::OfflineAcl;
use tidemill_core::queue::limits::DropReason;
use tidemill_core::queue::partition::inspect::Remainder;
use tidemill_core::routes::LiveRoute;
use tidemill_core::session::in_flight::IncomingPublish;
use tidemill_core::tenant;
use tidemill_core::topic::{SharedFilter, TopicFilter};
use tidemill_diagnostics::drops::Cause;
use tidemill_diagnostics::events::Event;
use tidemill_diagnostics::messages::DropReason::NoSharedMember;
use tidemill_diagnostics::traces::ClientEvent;
use tidemill_metrics::{IncidentKind, Metrics};
use tidemill_owner::parts::OwnerContext;
use tidemill_runtime::lifecycle::Phase;
use tidemill_server::mailbox::WriteBatch;
use tidemill_server::registry::Registry;
use tidemill_server::router::{Publisher, RouteCache, Router};
use tidemill_store::AppendError;

/// Pause before an unreachable successor is asked again to prepare a handover.
const PREPARE_RETRY: std::time::Duration = std::time::Duration::from_millis(100);

/// Router and registry, as the cluster uses them.
pub(super) struct LocalDelivery {
    router: Arc<Router>,
    registry: Arc<Registry>,
    metrics: Metrics,
    gaps: Arc<GapCloser>,
    /// Cached matches of the topics that each peer forwarded lately. The messages of one peer arrive one after the
    /// other.
    caches: Mutex<BTreeMap<MemberId, Arc<Mutex<RouteCache>>>>,
}

impl LocalDelivery {
    pub(super) fn new(data_path: &DataPath, gaps: Arc<GapCloser>) -> Self {
        Self {
            router: Arc::clone(&data_path.router),
            registry: Arc::clone(&data_path.registry),
            metrics: data_path.metrics.clone(),
            gaps,
            caches: Mutex::default(),
        }
    }

    fn cache(&self, peer: &MemberId) -> Arc<Mutex<RouteCache>> {
        let mut caches = self.caches.lock();
        let cache = caches
            .entry(peer.clone())
            .or_insert_with(|| Arc::new(Mutex::new(RouteCache::new(Publisher::Other))));
        Arc::clone(cache)
    }
}

impl LocalBroker for LocalDelivery {
    fn change_live_routes(&self, peer: &MemberId, added: &[LiveRoute], removed: &[LiveRoute]) {
        self.router.change_live_routes(peer, added, removed);
    }

    fn change_partition_routes(&self, partition: Partition, added: &[TopicFilter], removed: &[TopicFilter]) {
        self.router.apply_durable(partition, added, removed);
    }

    fn mark_partition_known(&self, partition: Partition) {
        self.router.mark_partition_known(partition);
    }

    fn forget_partition_routes(&self, partition: Partition) {
        self.router.forget_partition_routes(partition);
    }

    fn deliver_forwarded(&self, peer: &MemberId, messages: &[Forwarded], taken: Option<ForwardDone>) {
        let cache = self.cache(peer);
        let mut cache = cache.lock();
        let mut batch = WriteBatch::begin(&self.metrics);
        for Forwarded { record, groups, burst, .. } in messages {
            self.router.deliver_forwarded(record, groups, &mut cache, &mut batch);
            if !burst.is_empty() {
                self.router.deliver_forwarded_burst(&record.message, burst, &mut cache, &mut batch);
            }
        }
        batch.finish_with_round();
        // A full mailbox has closed its client, so the message counts as taken either way.
        if let Some(taken) = taken {
            taken();
        }
    }

    fn handle_lost_forwards(&self, peer: &MemberId, messages: Option<u64>) {
        let receivers = self.router.reliable_receivers(&self.router.announced_live());
        self.gaps.add(&receivers);
        let closed = receivers.len();
        match messages {
            // Persistent sessions receive these messages from the log.
            _ if closed == 0 => {}
            Some(messages) => self.metrics.count_loss("", Cause::PEER_LINK_LOST, messages),
            None => self.metrics.report_incident(IncidentKind::MESSAGE_GAP, Some(peer.as_str())),
        }
        tracing::warn!(
            member = %peer,
            closed,
            "messages from a peer may have been lost; disconnecting clean sessions with QoS 1 or 2 \
             subscriptions"
        );
    }

    fn handle_late_routes(&self, peer: &MemberId, routes: &[LiveRoute]) {
        let receivers = self.router.reliable_receivers(routes);
        self.gaps.add(&receivers);
        let closed = receivers.len();
        if closed > 0 {
            self.metrics.report_incident(IncidentKind::MESSAGE_GAP, Some(peer.as_str()));
            tracing::warn!(
                member = %peer,
                closed,
                "a peer received new subscriptions too late; disconnected the affected clean sessions"
            );
        }
    }

    fn attaching(&self, group: PartitionGroup) -> Vec<ByteString> {
        self.registry.attaching(group)
    }

    fn attachments(&self, group: PartitionGroup) -> Vec<Attachment> {
        self.registry.attachments(group)
    }

    fn members(&self, group: PartitionGroup) -> HostMembers {
        self.registry.members(group)
    }

    fn rejoined(&self, group: PartitionGroup, told: &HostMembers) {
        self.registry.rejoined(group, told);
    }

    fn reattached(
        &self,
        group: PartitionGroup,
        attachment: &Attachment,
        result: Result<ConnectionEpoch, OwnerError>,
    ) {
        self.registry.reattached(group, attachment, result);
    }

    fn deliver(&self, deliver: Deliver) {
        self.registry.deliver(deliver);
    }

    fn release(&self, release: Release) {
        self.registry.release(release);
    }

    fn take_over(&self, client_id: &str, connection: ConnectionEpoch) -> BoxFuture<'static, ()> {
        self.registry.take_over(client_id, connection)
    }
}

/// What the owner asks the rest of the broker.
pub(super) struct BrokerContext {
    coordination: Arc<dyn Coordination>,
    data_path: DataPath,
    links: Arc<LinkTable>,
    pub(super) fencings: Arc<Fencings>,
    requests: Arc<Requests>,
    kafka_loss: Option<Arc<KafkaLoss>>,
    can_be_replaced: bool,
}

impl BrokerContext {
    pub(super) fn new(
        config: &Config,
        coordination: &Arc<dyn Coordination>,
        data_path: &DataPath,
        node: &ClusterNode,
        kafka_loss: Option<Arc<KafkaLoss>>,
    ) -> Self {
        Self {
            kafka_loss,
            can_be_replaced: config.kafka.is_some()
                || (config.coordination == config::Coordination::Local
                    && !matches!(config.store(), Store::Embedded(_))),
            coordination: Arc::clone(coordination),
            data_path: data_path.clone(),
            links: Arc::clone(node.links()),
            fencings: Arc::default(),
            requests: Arc::clone(node.requests()),
        }
    }
}

impl OwnerContext for BrokerContext {
    fn now_ms(&self) -> u64 {
        tidemill_runtime::clock::unix_ms()
    }

    fn awaited_members(&self) -> Vec<MemberId> {
        let view = self.coordination.view();
        let view = view.borrow();
        // A joining member has no clients. If it is linked, it may have started to serve since this broker read its Lease.
        let may_have_clients =
            |info: &&MemberInfo| info.serving || info.leaving || self.links.to(&info.member).is_some();
        // A standalone broker has no connection that is older than its owners.
        let hosts =
            view.members.values().filter(|_| self.data_path.router.is_in_cluster()).filter(may_have_clients);
        hosts.map(|info| info.member.id.clone()).collect()
    }

    fn is_dead(&self, host: Incarnation) -> bool {
        self.coordination.view().borrow().members.values().all(|info| info.member.incarnation != host)
    }

    fn is_cluster_stopping(&self) -> bool {
        let view = self.coordination.view().borrow().clone();
        // A ping reports a drain sooner than the Lease.
        let is_draining =
            |peer: &Member| self.links.to(peer).is_some_and(|link| link.peer_load().is_draining);
        let mut peers = view.members.values().filter(|info| info.member != view.own && info.serving);
        self.data_path.lifecycle.phase() >= Phase::Unready
            && peers.all(|info| info.leaving || is_draining(&info.member))
    }

    fn messages_dropped(&self, queue: &QueueId, reason: DropReason, messages: u64) {
        let (diagnostics, now_ms) = (self.data_path.metrics.diagnostics(), self.now_ms());
        let limits =
            queue_limits::of_tenant(&self.data_path.config.subscribe().borrow(), tenant::of_queue(queue));
        let (label, reason) = (reason.name(), queue_limits::describe(reason, limits));
        self.data_path.metrics.report_loss(&queue.name, Cause { label, reason }, messages);
        if diagnostics.traces.is_active() {
            let detail = &format!("{reason} (messages: {messages})");
            diagnostics
                .traces
                .event(ClientEvent { client: &queue.name, kind: "dropped", topic: None, detail }, now_ms);
        }
    }

    fn queue_deleted(&self, queue: &QueueId, end: QueueEnd, remainder: Remainder) {
        for (reason, messages) in remainder.unreported {
            self.messages_dropped(queue, reason, messages);
        }
        let cause = match end {
            QueueEnd::SessionEnded => Cause::SESSION_ENDED,
            QueueEnd::SessionExpired => Cause::SESSION_EXPIRED,
            QueueEnd::NoMember => NoSharedMember.into(),
        };
        self.data_path.metrics.report_loss(&queue.name, cause, remainder.messages);
    }

    fn session_expired(&self, client_id: &str) {
        self.data_path.metrics.diagnostics().record_event(client_id, self.now_ms(), Event::SessionExpired);
    }

    fn is_topic_loss_accepted(&self, store: &str) -> bool {
        self.coordination.is_topic_loss_accepted(store)
    }

    fn can_be_replaced(&self) -> bool {
        self.can_be_replaced
    }

    fn is_linked(&self, host: &Member) -> bool {
        *host == self.data_path.own || self.links.to(host).is_some()
    }

    fn raise_epoch(&self, group: PartitionGroup, epoch: OwnerEpoch) {
        self.coordination.raise_epoch(group, epoch);
    }

    fn may_replace_session(&self, conflict: &Conflict) -> bool {
        self.data_path.gate.may_replace_session(conflict)
    }

    fn allows_will(&self, client_id: &ByteString, session_user: Option<&str>, will: &Will) -> bool {
        self.data_path.gate.allows_will(client_id, session_user, will)
    }

    fn has_users(&self) -> bool {
        self.data_path.gate.has_users()
    }

    fn offline_acl(&self) -> Option<Arc<dyn OfflineAcl>> {
        self.data_path.gate.offline_acl()
    }

    fn publish_will(
        &self,
        will: Message,
        username: Option<ByteString>,
        attempt: Option<IncomingPublish>,
    ) -> BoxFuture<'static, WillPublished> {
        let client_id = will.publisher.clone();
        let published = self.data_path.router.publish_internal(
            &Arc::new(will),
            attempt.as_ref(),
            &mut RouteCache::new(Publisher::Other).with_username(username),
        );
        Box::pin(async move {
            match published.await {
                Ok(Ok(())) => WillPublished::Over,
                Ok(Err(error @ AppendError::Refused { .. })) => {
                    tracing::warn!(%client_id, %error, "the message log rejected a will message");
                    WillPublished::Over
                }
                Ok(Err(AppendError::ProducerFailed { .. } | AppendError::Closed)) | Err(_) => {
                    WillPublished::Unknown
                }
            }
        })
    }

    fn back_pressure(&self, event: &Message) -> Option<BoxFuture<'static, ()>> {
        self.data_path.router.back_pressure(
            event.qos,
            false,
            || Some(event.topic.clone()),
            &mut RouteCache::new(Publisher::Other),
        )
    }

    fn events_dropped(&self, events: usize) {
        self.data_path.metrics.count_loss("", Cause::CLIENT_EVENTS_FULL, events as u64);
    }

    fn set_group_path(&self, target: SharedFilter, path: GroupPath) {
        self.data_path.router.set_group_path(target, path);
    }

    fn may_get_retained(&self, filter: &TopicFilter) -> bool {
        self.data_path.router.may_get_retained(filter)
    }

    fn data_lost(&self, reason: &str) {
        if let Some(loss) = &self.kafka_loss {
            loss.report(reason);
        }
    }

    fn fenced(&self, group: PartitionGroup) {
        let view = self.coordination.view().borrow().clone();
        let owner = view.owners.get(usize::from(group.0)).and_then(Option::as_ref);
        if owner.is_some_and(|owner| owner.member == view.own) {
            self.fencings.record(group, Instant::now());
        }
        self.coordination.group_lost(group);
    }

    fn prepare_successor(
        &self,
        successor: MemberId,
        group: PartitionGroup,
    ) -> BoxFuture<'static, Result<(), RequestError>> {
        let (requests, view) = (Arc::clone(&self.requests), self.coordination.view());
        Box::pin(async move {
            // A successor without a link may be dead. A group that is released to it has no owner until that is known.
            loop {
                let result = requests.prepare_hand_over(&successor, group).await;
                let is_serving = view.borrow().members.get(&successor).is_some_and(|info| info.serving);
                if result != Err(RequestError::Unreachable) || !is_serving {
                    return result;
                }
                tokio::time::sleep(PREPARE_RETRY).await;
            }
        })
    }
}
