//! One broker among its peers: puts links, routes, forwards and the directory together.

use super::appends::Appends;
use super::clocks::Clocks;
use super::directory::Directory;
use super::exchange::Exchange;
use super::forward::{Ending, Forwards};
use super::peer::end::LinkEnd;
use super::peer::handshake::LinkTerms;
use super::peer::lane::OnCongestion;
use super::peer::link::Link;
use super::peer::mesh::{Mesh, MeshConfig};
use super::peer::table::LinkTable;
use super::peer::tls::PeerTls;
use super::peer::{ClientLoad, LinkHandler};
use super::reachability::Reachability;
use super::requests::Requests;
use super::wire::deliver::Forward;
use super::wire::link::AppendHint;
use super::wire::{Body, Lane, WireError, decode, encode};
use futures::FutureExt;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tidemill_cluster_api::flow::FlowControl;
use tidemill_cluster_api::{Coordination, DurableGate, LocalParts};
use tidemill_core::member::MemberId;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

/// How often the digest of this broker's routes is passed on for its lease; the lease is renewed less often.
const DIGEST: Duration = Duration::from_secs(1);

/// How often the reachable peers are determined, and delayed reports are sent.
const REACHABILITY: Duration = Duration::from_millis(50);

/// The links to the peers, for a broker that has any.
pub struct PeerAccess {
    pub tls: Arc<PeerTls>,
    /// Accepts connections of peers.
    pub listener: TcpListener,
}

/// This broker's part in the cluster. A standalone broker has one too, without links: its gates pass at once.
pub struct ClusterNode {
    terms: LinkTerms,
    coordination: Arc<dyn Coordination>,
    links: Arc<LinkTable>,
    exchange: Exchange,
    directory: Directory,
    forwards: Arc<Forwards>,
    requests: Arc<Requests>,
    appends: Appends,
    clocks: Clocks,
    reaches_log: AtomicBool,
    client_load: Mutex<ClientLoad>,
    local: OnceLock<LocalParts>,
    flow: OnceLock<Arc<FlowControl>>,
    hint_handler: OnceLock<Box<dyn Fn(AppendHint) + Send + Sync>>,
}

impl ClusterNode {
    /// Builds the parts that the router, the registry and the owner need before they can be built themselves.
    #[must_use]
    pub fn new(
        terms: LinkTerms,
        coordination: Arc<dyn Coordination>,
        durable_gate: DurableGate,
    ) -> Arc<Self> {
        let links = Arc::new(LinkTable::default());
        let view = coordination.view();
        let exchange = Exchange::new(terms.partitioning, view.clone(), Arc::clone(&durable_gate));
        let appends = Appends::new(view.clone(), Arc::clone(&links));
        let forwards = Arc::new(Forwards::default());
        let counts = Arc::clone(forwards.counts());
        let directory = Directory::new(terms.partitioning, view, Arc::clone(&links), durable_gate, counts);
        let requests = Arc::new(Requests::new(Arc::clone(&links), directory.clone()));
        Arc::new(Self {
            terms,
            coordination,
            links,
            exchange,
            directory,
            forwards,
            requests,
            appends,
            clocks: Clocks::default(),
            reaches_log: AtomicBool::new(false),
            client_load: Mutex::default(),
            local: OnceLock::new(),
            flow: OnceLock::new(),
            hint_handler: OnceLock::new(),
        })
    }

    /// Routes between brokers: [`tidemill_cluster_api::RouteExchange`].
    #[must_use]
    pub fn exchange(&self) -> &Exchange {
        &self.exchange
    }

    /// Owners and hosts of all brokers.
    #[must_use]
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Messages to peers: [`tidemill_cluster_api::Forwarder`].
    #[must_use]
    pub fn forwards(&self) -> &Arc<Forwards> {
        &self.forwards
    }

    /// Admin requests, and stream requests: [`tidemill_cluster_api::StreamPeers`].
    #[must_use]
    pub fn requests(&self) -> &Arc<Requests> {
        &self.requests
    }

    /// Committed records for their owners.
    #[must_use]
    pub fn appends(&self) -> &Appends {
        &self.appends
    }

    /// The clocks of the peers.
    #[must_use]
    pub fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    /// The links that are up.
    #[must_use]
    pub fn links(&self) -> &Arc<LinkTable> {
        &self.links
    }

    /// Sets what peers are told of the log's storage: whether it answers this broker.
    pub fn set_reaches_log(&self, reaches_log: bool) {
        self.reaches_log.store(reaches_log, Ordering::Relaxed);
    }

    /// Sets the load that pings report to the peers.
    pub fn set_client_load(&self, load: ClientLoad) {
        *self.client_load.lock() = load;
    }

    /// The peers that the log's storage answers, by their last pings.
    #[must_use]
    pub fn peers_that_reach_log(&self) -> BTreeSet<MemberId> {
        let links = self.links.all().into_iter().filter(|link| link.peer_reaches_log());
        links.map(|link| link.peer().id.clone()).collect()
    }

    /// Sends `hint` to all linked peers. A congested link drops it.
    pub fn send_append_hint(&self, hint: AppendHint) {
        for link in self.links.all() {
            let _ = link.send(Body::AppendHint(hint), OnCongestion::Shed);
        }
    }

    /// Sets the handler for the hints of peers, once. It runs in the reader of a link and must not block.
    pub fn on_append_hint(&self, handler: impl Fn(AppendHint) + Send + Sync + 'static) {
        let _ = self.hint_handler.set(Box::new(handler));
    }

    /// Exchanges the pauses of `flow` with the peers. Call it once.
    pub fn share_pauses(&self, flow: &Arc<FlowControl>) {
        let links = Arc::clone(&self.links);
        flow.connect(move |pause| {
            for link in links.all() {
                let _ = link.send(Body::Pause(encode(pause)), OnCongestion::Shed);
            }
        });
        let _ = self.flow.set(Arc::clone(flow));
    }

    /// Sets this broker's own parts. Must come before [`Self::run`] and before the owner announces routes.
    pub fn start(&self, parts: LocalParts) {
        self.exchange.start(Arc::clone(&parts.broker));
        self.directory.start(parts.clone());
        let _ = self.local.set(parts);
    }

    /// Serves until `stop`: keeps the links, follows the view, re-attaches at new owners. Completes when all links are
    /// down.
    pub async fn run(self: Arc<Self>, peers: Option<PeerAccess>, stop: CancellationToken) {
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&self).follow_view(stop.clone()));
        tasks.spawn(self.exchange.clone().run(stop.clone()));
        tasks.spawn(self.directory.clone().keep_attached(stop.clone()));
        if let Some(peers) = peers {
            let config = MeshConfig {
                terms: self.terms.clone(),
                tls: peers.tls,
                coordination: Arc::clone(&self.coordination),
                links: Arc::clone(&self.links),
            };
            tasks.spawn(stop.clone().run_until_cancelled_owned(Arc::clone(&self).send_messages()).map(drop));
            tasks.spawn(
                stop.clone().run_until_cancelled_owned(Arc::clone(&self).report_reachable()).map(drop),
            );
            let handler: Arc<dyn LinkHandler> = self;
            tasks.spawn(Mesh::new(config, handler).run(peers.listener, stop));
        }
        while let Some(ended) = tasks.join_next().await {
            // A panic of a task of the cluster must not leave half a broker behind.
            if let Err(error) = ended {
                std::panic::resume_unwind(error.into_panic());
            }
        }
    }

    async fn send_messages(self: Arc<Self>) {
        let Some(mut messages) = self.coordination.take_messages() else { return };
        while let Some((to, message)) = messages.recv().await {
            if let Some(link) = self.links.get(&to) {
                // The membership repeats what gets lost.
                let _ = link.send(Body::Membership(encode(&message)), OnCongestion::Urgent);
            }
        }
    }

    /// One task reports the reachable peers and releases the forwards to the others. So no forward is acknowledged
    /// while a report that lists its receiver is still on its way.
    async fn report_reachable(self: Arc<Self>) {
        let (mut reachability, mut reported) = (Reachability::default(), Vec::new());
        let mut every = tidemill_runtime::tick::every(REACHABILITY);
        let view = self.coordination.view();
        loop {
            every.tick().await;
            let (links, now) = (self.links.all(), Instant::now());
            links.iter().for_each(|link| link.flush_control());
            let working = links
                .iter()
                .filter(|link| link.is_confirmed() && self.exchange.has_exchanged_with(link.peer()));
            let reachable = reachability.update(working.map(|link| (link.peer(), link.number())), now);
            let view = view.borrow().clone();
            reachability.retain(|peer| view.members.get(&peer.id).is_some_and(|info| info.member == *peer));
            if reachable != reported {
                self.coordination.set_reachable(reachable.clone());
                reported = reachable;
            }
            self.forwards.note_omissions(|peer| self.coordination.is_omitted_by(peer));
            self.forwards.release_deferred(|peer| self.coordination.forward_wait(peer), now);
        }
    }

    async fn follow_view(self: Arc<Self>, stop: CancellationToken) {
        let mut view = self.coordination.view();
        let mut digests = interval(DIGEST);
        digests.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let current = view.borrow_and_update().clone();
            let mut unknown_routes = self.exchange.routes_unknown_to_former_members(&current);
            for gone in self.exchange.follow(&current) {
                let Some(local) = self.local.get() else { continue };
                let forward_wait = |epoch| self.coordination.forward_wait_of_expired(&gone.id, epoch);
                let ending = self.forwards.drop_member(&gone, forward_wait);
                // A peer without clients has acknowledged no publish.
                let Some(routes) = unknown_routes.remove(&gone) else { continue };
                match ending {
                    Ending::Gap => self.forwards.report_gap(&gone, None, &*local.broker),
                    Ending::SilentWithoutGap if !routes.is_empty() => {
                        local.broker.handle_late_routes(&gone.id, &routes);
                    }
                    Ending::SilentWithoutGap | Ending::Clean => {}
                }
            }
            tokio::select! {
                () = stop.cancelled() => return,
                changed = view.changed() => if changed.is_err() { return },
                _ = digests.tick() => self.coordination.set_route_digest(self.exchange.digest()),
            }
        }
    }
}

impl LinkHandler for ClusterNode {
    fn link_up(&self, link: &Arc<Link>) {
        if let Some(local) = self.local.get() {
            self.forwards.link_up(link, &*local.broker);
        }
        self.exchange.link_up(link);
    }

    fn handle_control(&self, link: &Arc<Link>, body: Body) -> Result<(), WireError> {
        match body {
            Body::RouteSnapshot(part) => self.exchange.handle_snapshot(link, decode(&part)?)?,
            Body::RouteDelta(part) => self.exchange.handle_delta(link, decode(&part)?)?,
            Body::RouteAck(ack) => self.exchange.handle_ack(link, ack),
            Body::ForwardAck(ack) => self.forwards.handle_ack(link, ack)?,
            Body::Request(request) => self.requests.handle_request(link, request)?,
            Body::Response(response) => link.pending().handle_response(response),
            Body::Tell(tell) => self.directory.handle_tell(&tell)?,
            Body::Membership(frame) => self.coordination.handle_message(link.peer(), decode(&frame)?),
            Body::AppendHint(hint) => {
                if let Some(handler) = self.hint_handler.get() {
                    handler(hint);
                }
            }
            Body::Pause(pause) => {
                if let Some(flow) = self.flow.get() {
                    flow.apply(Some(&link.peer().id), decode(&pause)?);
                }
            }
            Body::Pong(pong) => self.clocks.handle_pong(&link.peer().id, &pong),
            Body::Hello(_) => return Err(WireError::Value { field: "hello", value: 2 }),
            Body::Part(_) => return Err(WireError::Value { field: "part", value: 2 }),
            // The link itself handles these and never passes them on.
            Body::Ping(_) | Body::Credit(_) | Body::Break(_) => {}
            // They belong to the data lane, which the link has checked.
            Body::Deliver(_) | Body::Forward(_) | Body::Release(_) | Body::Resume(_) | Body::Appended(_) => {}
        }
        Ok(())
    }

    fn handle_forwards(&self, link: &Arc<Link>, forwards: &mut Vec<Forward>) -> Result<(), WireError> {
        let Some(local) = self.local.get() else {
            forwards.clear();
            return Ok(());
        };
        self.forwards.handle_forwards(link, forwards, &*local.broker)
    }

    fn handle_data(&self, link: &Arc<Link>, body: Body) -> Result<(), WireError> {
        let Some(local) = self.local.get() else { return Ok(()) };
        if let Body::Deliver(deliver) = body {
            self.directory.handle_deliver(deliver)?;
        } else if let Body::Appended(appended) = body {
            self.appends.handle(appended);
        } else if let Body::Release(release) = body {
            self.directory.handle_release(release)?;
        } else if let Body::Response(response) = body {
            link.pending().handle_response(response);
        } else if let Body::Resume(resume) = body {
            self.forwards.handle_resume(link, resume, &*local.broker);
        } else {
            return Err(WireError::Value { field: "lane", value: Lane::Data as u64 });
        }
        Ok(())
    }

    fn data_processed(&self, link: &Arc<Link>, sequence: u64) {
        self.exchange.data_processed(link, sequence);
    }

    fn reaches_log(&self) -> bool {
        self.reaches_log.load(Ordering::Relaxed)
    }

    fn client_load(&self) -> ClientLoad {
        *self.client_load.lock()
    }

    fn tick(&self, link: &Arc<Link>) {
        self.forwards.tick(link);
    }

    fn link_down(&self, link: &Arc<Link>, end: &LinkEnd) {
        self.forwards.link_down(link, end);
        self.exchange.link_down(link);
    }
}
