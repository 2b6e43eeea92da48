//! All links of this broker: dials, accepts, and keeps one link to every other member of the view.

use super::LinkHandler;
use super::end::LinkEnd;
use super::handshake::{HandshakeError, LinkTerms, Which, check, greeting, read_hello, write_hello};
use super::link::{FrameBounds, Link, Streams};
use super::table::LinkTable;
use super::tls::{PeerTls, TlsError, names_member};
use crate::wire::Lane;
use crate::wire::link::Hello;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::{ClusterView, Coordination, MemberInfo};
use tidemill_core::member::{Member, MemberId};
use tidemill_runtime::admission::{Admission, AdmissionLimits, Admitted};
use tidemill_runtime::backoff::Backoff;
use tidemill_runtime::random::random_u64;
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tokio_util::sync::CancellationToken;

/// Connecting, TLS and greeting of both lanes take at most this.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Within this time, an accepted connection must prove that it is a peer's.
const CERTIFICATE: Duration = Duration::from_secs(2);
/// Pause before dialing again; doubles up to [`BACKOFF_MAX`], with jitter.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// Longest pause between dials.
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// After a link that ends sooner, the pause before the next dial keeps growing.
const STABLE: Duration = Duration::from_secs(10);
/// Accepted connections in handshake at the same time; further ones are closed at once, and their peers dial again.
/// Anybody can open them, so those from one address must leave room for others.
const HANDSHAKES: AdmissionLimits = AdmissionLimits { total: 64, per_source: 8 };

/// TLS alone reads 4 KiB with each system call.
const SOCKET_READ_BYTES: usize = 64 * 1024;

type Stream = TlsStream<BufReader<TcpStream>>;

/// What the mesh needs.
pub struct MeshConfig {
    /// What must be the same for all brokers.
    pub terms: LinkTerms,
    pub tls: Arc<PeerTls>,
    /// Provides the members.
    pub coordination: Arc<dyn Coordination>,
    pub links: Arc<LinkTable>,
}

/// The links of this broker.
pub struct Mesh {
    config: MeshConfig,
    handler: Arc<dyn LinkHandler>,
    /// Accepted control lanes that wait for their data lane.
    halves: Mutex<HashMap<u64, oneshot::Sender<Stream>>>,
    handshakes: Arc<Admission>,
}

impl Mesh {
    #[must_use]
    pub fn new(config: MeshConfig, handler: Arc<dyn LinkHandler>) -> Arc<Self> {
        Arc::new(Self { config, handler, halves: Mutex::default(), handshakes: Admission::new(HANDSHAKES) })
    }

    /// Keeps the links until `stop`, then ends them all. Completes when all are down.
    pub async fn run(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        let mut view = self.config.coordination.view();
        let mut tasks = JoinSet::new();
        let mut dialers: BTreeMap<Member, AbortHandle> = BTreeMap::new();
        self.follow(&view.borrow_and_update().clone(), &mut dialers, &mut tasks);
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                accepted = listener.accept() => match accepted {
                    Ok((socket, from)) => match self.handshakes.admit(from.ip()) {
                        Some(admitted) => { tasks.spawn(Arc::clone(&self).accept(socket, admitted)); }
                        None => tracing::debug!(%from, "too many concurrent peer handshakes"),
                    },
                    // For example, out of file descriptors: the existing sockets must continue.
                    Err(error) => { tracing::warn!(%error, "cannot accept a peer connection"); sleep(BACKOFF_MIN).await; }
                },
                changed = view.changed() => {
                    if changed.is_err() { break; }
                    let current = view.borrow_and_update().clone();
                    self.follow(&current, &mut dialers, &mut tasks);
                }
                Some(_) = tasks.join_next() => {}
            }
        }
        let links = self.config.links.all();
        links.iter().for_each(|link| link.break_off(LinkEnd::Stopping));
        for link in links {
            link.ended().await;
        }
        tasks.shutdown().await;
    }

    /// Dials the members that this broker must dial, and drops links to those that are no longer members.
    fn follow(
        self: &Arc<Self>,
        view: &ClusterView,
        dialers: &mut BTreeMap<Member, AbortHandle>,
        tasks: &mut JoinSet<()>,
    ) {
        let links = self.config.links.all();
        for link in links {
            let is_member = view.members.get(&link.peer().id).is_some_and(|info| info.member == *link.peer());
            if !is_member {
                link.break_off(LinkEnd::NotMember);
            }
        }
        let joined = view.own_epoch.0 > 0;
        let wanted: BTreeSet<&Member> = view
            .members
            .values()
            .filter(|info| joined && view.own.id < info.member.id)
            .map(|info| &info.member)
            .collect();
        dialers.retain(|member, dialer| {
            // A link that is up runs in its dialer's task and ends by itself.
            let keep = wanted.contains(member) && !dialer.is_finished();
            if !keep && self.config.links.get(&member.id).is_none_or(|link| link.peer() != member) {
                dialer.abort();
            }
            keep
        });
        for member in wanted {
            if !dialers.contains_key(member) {
                let dialer = tasks.spawn(Arc::clone(self).keep_dialing(member.clone()));
                dialers.insert(member.clone(), dialer);
            }
        }
    }

    async fn keep_dialing(self: Arc<Self>, member: Member) {
        let peer = &member.id;
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        // The view can name a member before its endpoint, if the member's Lease was deleted.
        while let Some(info) = self.info_of(&member) {
            match timeout(HANDSHAKE, self.dial(&info)).await {
                Ok(Ok((link, streams))) => {
                    let started = Instant::now();
                    self.run_link(link, streams).await;
                    if started.elapsed() >= STABLE {
                        backoff.reset();
                    }
                }
                Ok(Err(error)) => tracing::debug!(%peer, %error, "cannot connect to peer"),
                Err(_) => tracing::debug!(%peer, error = %HandshakeError::Timeout, "cannot connect to peer"),
            }

            backoff.wait().await;
        }
    }

    async fn dial(&self, info: &MemberInfo) -> Result<(Arc<Link>, Streams<Stream>), DialError> {
        let link = random_u64();
        let (control, answer) = self.dial_lane(info, link, Lane::Control).await?;
        let (data, _) = self.dial_lane(info, link, Lane::Data).await?;
        Ok((self.link_to(info, &answer), Streams { control, data }))
    }

    async fn dial_lane(
        &self,
        info: &MemberInfo,
        link: u64,
        lane: Lane,
    ) -> Result<(Stream, Hello), DialError> {
        let configs = self.config.tls.configs().await?;
        let name = ServerName::try_from(info.member.id.as_str().to_owned())
            .map_err(|_| HandshakeError::Certificate(info.member.id.clone()))?;
        let socket = TcpStream::connect(&info.endpoint).await.map_err(HandshakeError::Io)?;
        let socket = prepare(socket)?;
        let connector = TlsConnector::from(configs.client);
        let mut stream =
            TlsStream::Client(connector.connect(name, socket).await.map_err(HandshakeError::Io)?);
        let which = Which { link, lane };
        let hello = greeting(&self.config.terms, &self.view(), &info.member, which);
        write_hello(&mut stream, hello).await?;
        let answer = read_hello(&mut stream).await?;
        let view = self.view();
        let known = check(&answer, &self.config.terms, &view)?;
        if known.member != info.member || answer.link != link || answer.lane()? != lane {
            return Err(HandshakeError::WrongPeer.into());
        }
        Ok((stream, answer))
    }

    async fn accept(self: Arc<Self>, socket: TcpStream, admitted: Admitted) {
        let accepted = timeout(HANDSHAKE, self.accept_lane(socket)).await;
        drop(admitted);
        let accepted = match accepted {
            Ok(Ok(accepted)) => accepted,
            Ok(Err(error)) => return tracing::debug!(%error, "rejected a peer connection"),
            Err(_) => return tracing::debug!(error = %HandshakeError::Timeout, "rejected a peer connection"),
        };
        if let Some(Accepted { link, control, data }) = accepted {
            let Ok(Ok(data)) = timeout(HANDSHAKE, data).await else { return };
            self.run_link(link, Streams { control, data }).await;
        }
    }

    /// Greets an accepted connection. A control lane is returned with the receiver of its data lane.
    async fn accept_lane(&self, socket: TcpStream) -> Result<Option<Accepted>, DialError> {
        let configs = self.config.tls.configs().await?;
        let socket = prepare(socket)?;
        let accepting = TlsAcceptor::from(configs.server).accept(socket);
        let accepted = timeout(CERTIFICATE, accepting).await.map_err(|_| HandshakeError::Timeout)?;
        let accepted = accepted.map_err(HandshakeError::Io)?;
        let mut stream = TlsStream::Server(accepted);
        let hello = read_hello(&mut stream).await?;
        let view = self.view();
        let info = check(&hello, &self.config.terms, &view)?.clone();
        certificate_names(&stream, &info.member.id)?;
        let lane = hello.lane()?;
        let data = (lane == Lane::Control).then(|| self.expect_data_lane(&hello));
        let which = Which { link: hello.link, lane };
        write_hello(&mut stream, greeting(&self.config.terms, &view, &info.member, which)).await?;
        if let Some(data) = data {
            return Ok(Some(Accepted { link: self.link_to(&info, &hello), control: stream, data }));
        }
        if let Some(control) = self.halves.lock().remove(&hello.link) {
            // Fails only if the control lane has ended in the meantime.
            let _ = control.send(stream);
        }
        Ok(None)
    }

    /// Authenticated peers number their links at random, so that nobody gets the data lane of another peer by chance.
    fn expect_data_lane(&self, hello: &Hello) -> oneshot::Receiver<Stream> {
        let (sender, receiver) = oneshot::channel();
        let mut halves = self.halves.lock();
        halves.retain(|_, waiting| !waiting.is_closed());
        halves.insert(hello.link, sender);
        receiver
    }

    async fn run_link(&self, link: Arc<Link>, streams: Streams<Stream>) {
        // Only a peer that dialed again has a former link; it ends before the new one starts.
        while let Err(former) = self.config.links.insert(&link) {
            former.break_off(LinkEnd::Replaced);
            former.ended().await;
        }
        self.handler.link_up(&link);
        tracing::info!(peer = %link.peer().id, "peer link is up");
        Arc::clone(&link).run(streams, Arc::clone(&self.handler), &self.config.links).await;
    }

    fn link_to(&self, info: &MemberInfo, hello: &Hello) -> Arc<Link> {
        let own_epoch = self.view().own_epoch;
        let bounds = FrameBounds {
            receives: self.config.terms.frame_bytes_max(),
            sends: usize::try_from(hello.frame_bytes_max).unwrap_or(usize::MAX),
        };
        Arc::new(Link::new(info.member.clone(), info.epoch, own_epoch, bounds))
    }

    fn view(&self) -> Arc<ClusterView> {
        watch::Receiver::borrow(&self.config.coordination.view()).clone()
    }

    fn info_of(&self, member: &Member) -> Option<MemberInfo> {
        self.view().members.get(&member.id).filter(|info| info.member == *member).cloned()
    }
}

/// An accepted control lane.
struct Accepted {
    link: Arc<Link>,
    control: Stream,
    /// Its data lane, once that has arrived.
    data: oneshot::Receiver<Stream>,
}

#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    #[error(transparent)]
    Tls(#[from] TlsError),
}

impl From<crate::wire::WireError> for DialError {
    fn from(error: crate::wire::WireError) -> Self {
        Self::Handshake(error.into())
    }
}

fn certificate_names(stream: &Stream, member: &MemberId) -> Result<(), HandshakeError> {
    let (_, session) = stream.get_ref();
    let certificate = session.peer_certificates().and_then(|chain| chain.first());
    match certificate {
        Some(certificate) if names_member(certificate, member) => Ok(()),
        Some(_) | None => Err(HandshakeError::Certificate(member.clone())),
    }
}

fn prepare(socket: TcpStream) -> Result<BufReader<TcpStream>, HandshakeError> {
    socket.set_nodelay(true).map_err(HandshakeError::Io)?;
    Ok(BufReader::with_capacity(SOCKET_READ_BYTES, socket))
}
