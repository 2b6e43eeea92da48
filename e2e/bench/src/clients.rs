//! Groups of clients of the load generator. All use MQTT 3.1.1.

use anyhow::Result;
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_load::client::{Client, Server};
use tidemill_load::inbox::Inbox;
use tidemill_load::latencies::Latencies;
use tidemill_load::messages::Messages;
use tidemill_load::peer::Peer;
use tokio::task::JoinSet;

pub(crate) fn server(Endpoint { host, port }: &Endpoint) -> Server {
    // The keep alive is longer than any run. rumqttd rejects 0.
    Server { host: host.clone(), port: *port, keep_alive_secs: 3_600, ..Server::default() }
}

pub(crate) fn clean(server: &Server, id: impl Into<String>) -> Client {
    Client { server: server.clone(), id: id.into(), persistent: false }
}

pub(crate) fn persistent(server: &Server, id: impl Into<String>) -> Client {
    Client { persistent: true, ..clean(server, id) }
}

pub(crate) fn with_login(server: &Server, user: &str, password: &str) -> Server {
    Server { login: Some((user.to_owned(), password.to_owned())), ..server.clone() }
}

/// Runs a task for each number below `count`, at most `limit` at a time. The results have any order.
pub(crate) async fn concurrently<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
    count: u64,
    limit: usize,
    task: impl Fn(u64) -> F,
) -> Result<Vec<T>> {
    let tasks = stream::iter(0..count).map(|number| tokio::spawn(task(number)));
    tasks.buffer_unordered(limit).map(|result| result?).try_collect().await
}

/// Runs `work` on a new thread with its own runtime.
pub(crate) async fn on_own_thread<T: Send + 'static>(
    work: impl AsyncFnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    tokio::task::spawn_blocking(move || runtime()?.block_on(work())).await?
}

/// Connects a subscriber that records its messages in `inbox`, as the given reader.
pub(crate) async fn subscriber(
    client: &Client,
    filter: &str,
    qos: u8,
    (inbox, reader): (&Arc<Inbox>, u64),
) -> Result<Peer> {
    let (inbox, reader) = (Arc::clone(inbox), reader.try_into()?);
    let check = move |message: tidemill_load::wire::Arrival| inbox.record(reader, &message.payload).map(drop);
    Peer::subscribe(client, &[filter.to_owned()], qos, check).await
}

/// The peers receive messages until the result is dropped. Their failures are passed to `inbox`.
pub(crate) fn listen(peers: impl IntoIterator<Item = Peer>, inbox: &Arc<Inbox>) -> JoinSet<()> {
    let listen = |mut peer: Peer| {
        let inbox = Arc::clone(inbox);
        async move {
            let Err(error) = peer.listen().await;
            inbox.fail(error);
        }
    };
    peers.into_iter().map(listen).collect()
}

pub(crate) fn publisher_id(number: u64) -> String {
    format!("bench-qp{number}")
}

/// Publishers with clean sessions. They stay connected between phases, so that no phase measures a CONNECT.
pub(crate) struct Publishers(Vec<Peer>);

impl Publishers {
    /// The publishers use the servers in turn.
    pub(crate) async fn connect(servers: &[Server], count: u64) -> Result<Self> {
        let mut peers = Vec::new();
        for (number, server) in (0..count).zip(servers.iter().cycle()) {
            peers.push(Peer::connect(&clean(server, publisher_id(number))).await?);
        }
        Ok(Self(peers))
    }

    /// The messages of all phases.
    pub(crate) fn published(&self) -> u64 {
        self.0.iter().map(Peer::published).sum()
    }

    /// Each publisher sends `messages`, and `{}` in a single topic stands for its number. Their starts are spread over the
    /// offset. Returns the number of messages and the latencies of their acknowledgments.
    pub(crate) async fn send(&mut self, messages: &Messages) -> Result<(u64, Latencies)> {
        let (before, count) = (self.published(), u32::try_from(self.0.len())?);
        let start = |(mut peer, source): (Peer, u32)| {
            let mut own = Messages { source, offset: messages.offset * source / count, ..messages.clone() };
            if let [topic] = &messages.topics[..] {
                own.topics = [topic.replace("{}", &source.to_string())].into();
            }
            tokio::spawn(async move { peer.publish(&own).await.map(|acks| (peer, acks)) })
        };
        let (tasks, mut all) = (Vec::from_iter(self.0.drain(..).zip(0..).map(start)), Latencies::default());
        for task in tasks {
            let (peer, acks) = task.await??;
            self.0.push(peer);
            all.merge(&acks);
        }
        Ok((self.published() - before, all))
    }
}
