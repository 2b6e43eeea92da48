//! Messages for offline sessions: their replay, and a restart or a failover with them.

use crate::clients::{Publishers, clean, concurrently, persistent, publisher_id, server};
use crate::pairs::paced;
use crate::runner::Load;
use crate::servers::Run;
use crate::table::{millis_since, rate};
use anyhow::{Result, ensure};
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};
use tidemill_e2e::broker::Broker;
use tidemill_e2e::usage::written_bytes;
use tidemill_load::client::Server;
use tidemill_load::inbox::{Inbox, Order};
use tidemill_load::messages::Messages;
use tidemill_load::pair::Pace;
use tidemill_load::peer::Peer;

/// Each publisher sends to the sessions in turn, at QoS 1.
#[derive(Clone, Copy)]
pub(crate) struct Backlog {
    pub(crate) sessions: u64,
    pub(crate) publishers: u64,
    /// A multiple of the publishers.
    pub(crate) messages: u64,
    pub(crate) payload_bytes: usize,
}

pub(crate) const fn backlog(sessions: u64, messages: u64) -> Backlog {
    Backlog { sessions, publishers: 10, messages, payload_bytes: 64 }
}

impl Backlog {
    /// Applies `--shrink`.
    pub(crate) fn sized(self, run: &Run) -> Self {
        let messages = run.size(self.messages).next_multiple_of(self.publishers);
        Self { sessions: run.size(self.sessions), messages, ..self }
    }

    /// Creates the sessions, `concurrent` at a time, and disconnects them.
    pub(crate) async fn create_sessions(self, server: &Server, concurrent: usize) -> Result<()> {
        let create = |number| {
            let client = persistent(server, format!("bench-q{number}"));
            async move { Peer::subscribe(&client, &[topic(number)], 1, |_| Ok(())).await?.leave().await }
        };
        concurrently(self.sessions, concurrent, create).await.map(drop)
    }

    pub(crate) async fn fill(self, server: &Server) -> Result<()> {
        let messages = Messages {
            topics: (0..self.sessions).map(topic).collect(),
            payload_bytes: self.payload_bytes,
            // Below the receive maximum of all brokers.
            pace: Pace::Window(90),
            count: self.messages / self.publishers,
            ..Messages::to("")
        };
        Publishers::connect(std::slice::from_ref(server), self.publishers)
            .await?
            .send(&messages)
            .await
            .map(drop)
    }

    /// Connects the first session.
    pub(crate) async fn resume(self, server: &Server) -> Result<Peer> {
        let inbox = Inbox::with_stride(Order::Strict, self.payload_bytes, self.sessions);
        Peer::subscribe(&persistent(server, "bench-q0"), &[], 1, move |message| {
            inbox.record(0, &message.payload).map(drop)
        })
        .await
    }

    /// The messages of the first session.
    pub(crate) fn share(self) -> u64 {
        (self.messages / self.publishers).div_ceil(self.sessions) * self.publishers
    }

    /// The bytes of the topics, payloads and client IDs, which any broker must store.
    fn message_bytes(self) -> f64 {
        let bytes = |number: u64| {
            topic(number / self.publishers % self.sessions).len()
                + publisher_id(number % self.publishers).len()
        };
        (0..self.messages).map(|number| (bytes(number) + self.payload_bytes) as f64).sum()
    }
}

pub(crate) fn topic(session: u64) -> String {
    format!("bench/q/{session}")
}

/// The first session receives its backlog while pairs exchange 1,000 messages per second.
pub(crate) fn replay(backlog: Backlog) -> impl Load {
    async move |run: &Run| {
        let (backlog, brokers) = (backlog.sized(run), run.brokers().await?);
        backlog.create_sessions(brokers.at(0), 50).await?;
        backlog.fill(brokers.at(0)).await?;
        paced(1_000).measure(brokers, run.duration).await?;
        let replay = async {
            let started = Instant::now();
            backlog.resume(brokers.at(0)).await?.receive(backlog.share()).await?;
            Ok(rate(backlog.share(), started))
        };
        let (per_second, live) = tokio::try_join!(replay, paced(1_000).measure(brokers, run.duration))?;
        Ok(vec![("messages per second", per_second), ("live p99 meanwhile, µs", live.deliveries.micros(99))])
    }
}

/// The size of a backlog in the embedded log, and the start after a crash.
pub(crate) fn restart(backlog: Backlog) -> impl Load {
    async move |run: &Run| {
        let (backlog, mut broker) = (backlog.sized(run), run.standalone(json!({})).await?);
        let (server, data) = (server(broker.mqtt()), broker.config_file().with_file_name("data"));
        backlog.create_sessions(&server, 50).await?;
        let before = (file_bytes(&data)?, written_bytes(broker.process_id()?)?);
        backlog.fill(&server).await?;
        let (stored, written) =
            (file_bytes(&data)? - before.0, written_bytes(broker.process_id()?)? - before.1);
        let connack_millis = crash(&mut broker).await?;
        backlog.resume(&server).await?.receive(backlog.share()).await?;
        let overhead = (stored - backlog.message_bytes()) / backlog.messages as f64;
        Ok(vec![
            ("ms from start to CONNACK", connack_millis),
            ("stored bytes per message beyond topic, payload and publisher", overhead),
            ("bytes written per byte stored", written / stored),
        ])
    }
}

/// A new owner opens the partition group of a backlog. The time starts when it has accepted a clean session.
pub(crate) fn failover(backlog: Backlog) -> impl Load {
    async move |run: &Run| {
        let (backlog, mut broker) = (backlog.sized(run), run.standalone(json!({})).await?);
        let server = server(broker.mqtt());
        // Sessions that are created together share transactions.
        backlog.create_sessions(&server, 1_000).await?;
        backlog.fill(&server).await?;
        crash(&mut broker).await?;
        let started = Instant::now();
        let mut session = backlog.resume(&server).await?;
        let resumed = millis_since(started);
        session.receive(backlog.share()).await?;
        Ok(vec![
            ("ms until a session is resumed", resumed),
            ("ms more until it has its messages", millis_since(started) - resumed),
        ])
    }
}

/// Kills the broker and starts it again. Returns the milliseconds from the start to the first CONNACK.
async fn crash(broker: &mut Broker) -> Result<f64> {
    // The owner stores its progress within a second. Later messages would be read again at the start.
    tokio::time::sleep(Duration::from_secs(2)).await;
    broker.kill().await?;
    // Otherwise recent writes would slow down the start.
    tokio::task::spawn_blocking(rustix::fs::sync).await?;
    broker.relaunch()?;
    let (started, client) = (Instant::now(), clean(&server(broker.mqtt()), "bench-first"));
    while let Err(error) = Peer::connect(&client).await {
        ensure!(started.elapsed() < Duration::from_secs(120), "no CONNACK within 120 s: {error:#}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(millis_since(started))
}

fn file_bytes(directory: &Path) -> Result<f64> {
    // A file can be deleted after it was listed.
    let entries =
        std::fs::read_dir(directory)?.flatten().flat_map(|entry| Some((entry.metadata().ok()?, entry)));
    entries
        .map(|(file, entry)| if file.is_dir() { file_bytes(&entry.path()) } else { Ok(file.len() as f64) })
        .sum()
}
