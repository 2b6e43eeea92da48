//! A Kafka cluster that speaks the wire protocol, so that brokers run their real store with librdkafka.
//!
//! Its nodes share one copy of the data. It has no compaction, no retention and no consumer groups.

mod admin;
#[cfg(test)]
mod conformance_tests;
mod fetch;
mod log;
mod produce;
mod transactions;

use crate::server::spawn_server;
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes, decode_request_header_from_buffer};
use log::Log;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_simulated_system::Process;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;

pub(crate) const NODES: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 2, 1), Ipv4Addr::new(127, 0, 2, 2)];
const PORT: u16 = 9092;

/// An index of [`NODES`].
type NodeId = usize;

pub(crate) struct Kafka {
    cluster: Arc<Mutex<Cluster>>,
    pub(crate) processes: [Process; NODES.len()],
}

#[derive(Default)]
struct Cluster {
    addresses: Vec<SocketAddrV4>,
    created_topics: usize,
    topics: BTreeMap<StrBytes, Topic>,
    transactions: BTreeMap<StrBytes, transactions::Transaction>,
    producer_count: i64,
    fetched_records: usize,
    /// The address of the last broker that appended to the backlog log.
    mover: watch::Sender<Option<IpAddr>>,
    delays: Vec<Delay>,
    /// The longest time from an append to its commit.
    commit_time: Duration,
}

struct Topic {
    number: usize,
    settings: BTreeMap<StrBytes, StrBytes>,
    partitions: Vec<Log>,
}

/// Delays some requests, or their responses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Delay {
    pub(crate) api: ApiKey,
    /// `None` for all clients.
    pub(crate) client: Option<Ipv4Addr>,
    pub(crate) is_of_response: bool,
    pub(crate) until: Instant,
}

impl Kafka {
    pub(crate) fn start(commit_time: Duration) -> Self {
        let addresses = NODES.map(|address| SocketAddrV4::new(address, PORT));
        let cluster = Cluster::new(&addresses, commit_time);
        let processes = std::array::from_fn(|id| {
            let node = Node { id, cluster: Arc::clone(&cluster) };
            spawn_server(addresses[id], async move |listener| node.accept(listener).await)
        });
        Self { cluster, processes }
    }

    pub(crate) fn bootstrap_servers() -> String {
        NODES.map(|address| format!("{address}:{PORT}")).join(",")
    }

    pub(crate) fn fetched_records(&self) -> usize {
        self.cluster.lock().fetched_records
    }

    /// Waits until a request with records for the backlog log arrives, and returns the address of its broker.
    pub(crate) async fn next_move(&self) -> Option<IpAddr> {
        let mut mover = self.cluster.lock().mover.subscribe();
        mover.changed().await.ok()?;
        *mover.borrow()
    }

    pub(crate) fn delay(&self, delay: Delay) {
        self.cluster.lock().delays.push(delay);
    }

    /// Moves all partitions of `node` to the next one. For `unaware`, the node still acts as their leader, but cannot commit.
    pub(crate) fn move_leaders(&self, node: NodeId, unaware: Duration) {
        let mut cluster = self.cluster.lock();
        for log in cluster.topics.values_mut().flat_map(|topic| &mut topic.partitions) {
            log.move_leader(node, (node + 1) % NODES.len(), Instant::now() + unaware);
        }
    }
}

impl Cluster {
    fn new(addresses: &[SocketAddrV4], commit_time: Duration) -> Arc<Mutex<Self>> {
        let mut cluster = Self { addresses: addresses.to_vec(), commit_time, ..Self::default() };
        cluster.create_transaction_topic();
        Arc::new(Mutex::new(cluster))
    }

    fn log(&mut self, topic: &StrBytes, partition: i32) -> Result<&mut Log, ResponseError> {
        let log = self.topics.get_mut(topic).and_then(|topic| topic.partitions.get_mut(partition as usize));
        log.ok_or(ResponseError::UnknownTopicOrPartition)
    }
}

#[derive(Clone)]
struct Node {
    id: NodeId,
    cluster: Arc<Mutex<Cluster>>,
}

impl Node {
    async fn accept(self, listener: TcpListener) {
        tokio::spawn(transactions::abort_after_timeouts(Arc::clone(&self.cluster)));
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(self.clone().serve(socket));
        }
    }

    /// Like Kafka, it handles the requests of one connection one at a time.
    async fn serve(self, socket: TcpStream) -> io::Result<()> {
        socket.set_nodelay(true)?;
        let (client, mut socket) = (socket.peer_addr()?.ip(), BufReader::new(socket));
        loop {
            let mut request = vec![0; socket.read_u32().await? as usize];
            socket.read_exact(&mut request).await?;
            let mut request = Bytes::from(request);
            let header = decode_request_header_from_buffer(&mut request).expect("a valid header");
            let api = ApiKey::try_from(header.request_api_key).expect("a known API");
            let version = header.request_api_version;
            let mut response = BytesMut::zeroed(4);
            let response_header = ResponseHeader::default().with_correlation_id(header.correlation_id);
            response_header
                .encode(&mut response, api.response_header_version(version))
                .expect("a valid header");
            self.wait_for_delays(api, client, false).await;
            self.handle(api, version, client, request, &mut response).await;
            self.wait_for_delays(api, client, true).await;
            let length = response.len() as u32 - 4;
            (&mut response[..4]).put_u32(length);
            socket.write_all(&response).await?;
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "clients send only what `api_versions` lists")]
    async fn handle(
        &self,
        api: ApiKey,
        version: i16,
        client: IpAddr,
        mut request: Bytes,
        output: &mut BytesMut,
    ) {
        macro_rules! respond {
            (|$request:ident| $response:expr) => {{
                let $request = Decodable::decode(&mut request, version).expect("a valid request");
                let response = $response;
                response.encode(output, version).expect("a valid response");
            }};
        }
        let cluster = || self.cluster.lock();
        match api {
            ApiKey::ApiVersions => admin::api_versions().encode(output, version).expect("a valid response"),
            ApiKey::Metadata => respond!(|request| cluster().metadata(self.id, request)),
            ApiKey::CreateTopics => respond!(|request| cluster().create_topics(request)),
            ApiKey::DeleteTopics => respond!(|request| cluster().delete_topics(request)),
            ApiKey::DescribeConfigs => respond!(|request| cluster().describe_configs(request)),
            ApiKey::DeleteRecords => respond!(|request| cluster().delete_records(self.id, request)),
            ApiKey::Produce => respond!(|request| self.produce(client, request).await),
            ApiKey::Fetch => respond!(|request| self.fetch(request).await),
            ApiKey::ListOffsets => respond!(|request| cluster().list_offsets(self.id, request, version)),
            ApiKey::OffsetForLeaderEpoch => respond!(|request| cluster().epoch_ends(self.id, request)),
            ApiKey::FindCoordinator => respond!(|request| cluster().find_coordinator(&request)),
            ApiKey::InitProducerId => respond!(|request| cluster().init_producer_id(request)),
            ApiKey::AddPartitionsToTxn => respond!(|request| cluster().add_partitions(request)),
            ApiKey::EndTxn => respond!(|request| cluster().end_transaction(&request)),
            _ => panic!("{api:?} is not simulated"),
        }
    }

    async fn wait_for_delays(&self, api: ApiKey, client: IpAddr, is_of_response: bool) {
        let applies = |delay: &&Delay| {
            (delay.api, delay.is_of_response) == (api, is_of_response)
                && delay.client.is_none_or(|address| address == client)
        };
        let until = self.cluster.lock().delays.iter().filter(applies).map(|delay| delay.until).max();
        if let Some(rest) = until.and_then(|until| until.checked_duration_since(Instant::now())) {
            sleep(rest).await;
        }
    }
}

fn code_of<T>(result: &Result<T, ResponseError>) -> i16 {
    result.as_ref().err().map_or(0, ResponseError::code)
}
