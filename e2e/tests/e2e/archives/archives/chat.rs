//! A broker process with the archived stream `chat`, and what was sent to it.

use super::files::answered;
use super::servers::{PATIENCE, SECRET};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidemill_archive::Archive;
use tidemill_contract::config::Config;
use tidemill_contract::streams::StreamArchive;
use tidemill_core::partition::Partition;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::streams::{Refused, StreamClient};
use tidemill_e2e::wait::until;

pub(crate) const CLUSTER: &str = "plant";

pub(crate) struct Chat {
    pub(crate) broker: Broker,
    pub(crate) stream: StreamClient,
    /// The payloads, in order.
    pub(crate) sent: Vec<String>,
    archive: StreamArchive,
}

impl Chat {
    /// Messages are archived after a second.
    pub(crate) async fn start(archive: &StreamArchive) -> Result<Self> {
        let mut config = Config::default();
        config.cluster.0 = CLUSTER.into();
        let broker = Broker::standalone(config).await?;
        let stream = StreamClient::new(broker.admin(), "chat");
        let chat = Self { broker, stream, sent: Vec::new(), archive: archive.clone() };
        chat.define(json!({})).await?;
        Ok(chat)
    }

    /// Defines the stream as at the start, but for `keys`.
    pub(crate) async fn define(&self, keys: Value) -> Result<()> {
        let mut definition = json!({"name": "chat", "filters": ["chat/#"], "hotFor": "1s", "purgeEvery": "1s", "archive": self.archive});
        for (key, value) in keys.as_object().context("keys")? {
            definition[key] = value.clone();
        }
        self.stream.call("PUT", "", definition.to_string()).await?;
        self.stream.wait_until_served().await.map(drop)
    }

    pub(crate) async fn send(&mut self, count: usize, bytes: usize) -> Result<()> {
        let payloads: Vec<_> = (0..count).map(|_| super::noise(bytes)).collect();
        let messages: Vec<_> =
            payloads.iter().map(|one| json!({"topic": "chat/lobby", "payload": one})).collect();
        self.stream.send(&messages).await?;
        self.sent.extend(payloads);
        Ok(())
    }

    pub(crate) async fn wait_until_archived(&self) -> Result<()> {
        until("all messages in the archive", PATIENCE, || async {
            let count = self.stream.total("archivedMessages").await?;
            ensure!(count == self.sent.len() as u64, "{}", self.stream.status().await?);
            Ok(Some(()))
        })
        .await
    }

    /// Afterwards it has no messages in memory.
    pub(crate) async fn restart(&mut self) -> Result<()> {
        self.broker.kill_and_restart().await?;
        self.stream = StreamClient::new(self.broker.admin(), "chat");
        self.stream.wait_until_served().await.map(drop)
    }

    /// Checks that exactly the messages from number `first` on come after `last`.
    pub(crate) async fn expect(&self, last: &str, first: usize) -> Result<()> {
        let read = self.stream.read(last, self.sent.len() - first).await?.messages;
        let is_same = read.iter().map(|message| &message.payload).eq(&self.sent[first..]);
        ensure!(is_same, "{} messages instead of {first}..{}", read.len(), self.sent.len());
        ensure!(read.is_sorted_by(|one, next| one.timestamp < next.timestamp));
        Ok(())
    }

    /// The problem document, as soon as a receive gets one with this status and word.
    pub(crate) async fn problem(&self, last: &str, status: u16, word: &str) -> Result<Value> {
        until("a problem", PATIENCE, || async {
            let error = self.stream.receive(json!({ "last": last })).await.err().context("it is answered")?;
            let refused: Refused = error.downcast()?;
            ensure!(refused.status == status && refused.problem.contains(word), refused);
            println!("{refused}");
            Ok(Some(serde_json::from_str(&refused.problem)?))
        })
        .await
    }

    pub(crate) async fn files(&self) -> Result<Vec<String>> {
        let archive = Archive::new(&self.archive, CLUSTER, "chat");
        let listed = answered(|| archive.list(Partition(0))).await??;
        let mut files: Vec<_> = listed.into_iter().map(|one| one.file).collect();
        files.sort();
        Ok(files)
    }

    pub(crate) async fn is_read_across_the_seam(&mut self) -> Result<()> {
        for _ in 0..2 {
            self.send(700, 100).await?;
            self.wait_until_archived().await?;
        }
        self.define(json!({"hotFor": "1h"})).await?;
        self.restart().await?;
        self.send(300, 100).await?;

        self.expect("earliest", 0).await?;

        let before = self.stream.read("earliest", 1_700).await?.messages;
        self.expect(&before[899].timestamp, 900).await?;
        ensure!(self.stream.total("archivedMessages").await? == 1_400);
        Ok(())
    }

    /// Leaves the broker connected to the store, with its oldest messages only there.
    pub(crate) async fn prepare_outage(&mut self) -> Result<()> {
        self.define(json!({"hotBytes": 1 << 20})).await?;
        self.restart().await?;
        self.send(1, 100).await?;
        self.wait_until_archived().await
    }

    pub(crate) async fn is_full_alone(&mut self) -> Result<()> {
        let (hot, first_hot) = (self.stream.read("latest", 0).await?.last, self.sent.len());
        self.send(24, 64 << 10).await?;

        self.problem("earliest", 503, &self.archive.url).await?;
        self.wait_for_trouble(true).await?;
        self.wait_for_room(false).await?;

        self.expect(&hot, first_hot).await?;
        let other = StreamClient::new(self.broker.admin(), "other");
        other.call("PUT", "", json!({"name": "other", "filters": ["other"]}).to_string()).await?;
        other.wait_until_served().await?;
        let end = other.read("latest", 0).await?.last;
        RawClient::log_in(self.broker.mqtt(), "sensor", None)
            .await?
            .publish("other", b"on", 1, false)
            .await?;
        other.read(&end, 1).await.map(drop)
    }

    pub(crate) async fn recovers(&mut self) -> Result<()> {
        self.wait_for_trouble(false).await?;
        self.wait_until_archived().await?;
        self.wait_for_room(true).await?;
        self.wait_until_archived().await?;
        self.expect("earliest", 0).await?;
        ensure!(!self.broker.log()?.contains(SECRET), "the log has the secret");
        Ok(())
    }

    pub(crate) async fn is_deleted_with_its_files(&self) -> Result<()> {
        let files = self.files().await?;
        ensure!(!files.is_empty());

        self.stream.call("DELETE", "", "").await?;

        until("no files", PATIENCE, || async {
            let left = self.files().await?;
            ensure!(!left.iter().any(|file| files.contains(file)), "{left:?}");
            Ok(Some(()))
        })
        .await
    }

    async fn wait_for_trouble(&self, is_wanted: bool) -> Result<()> {
        until("the trouble to come or go", PATIENCE, || async {
            let of_broker = serde_json::to_string(&self.broker.status().await?)?;
            let of_stream = self.stream.status().await?["partitions"][0]["trouble"].to_string();
            for text in [of_broker, of_stream] {
                ensure!(text.contains(&self.archive.url) == is_wanted, text);
            }
            Ok(Some(()))
        })
        .await
    }

    async fn wait_for_room(&mut self, is_wanted: bool) -> Result<()> {
        let chat = tokio::sync::Mutex::new(self);
        until("the stream to fill or empty", PATIENCE, || async {
            let has_room = match chat.lock().await.send(1, 100).await {
                Ok(()) => true,
                Err(error)
                    if Refused::status_of(&error) == Some(503) && error.to_string().contains("full") =>
                {
                    false
                }
                Err(error) => return Err(error),
            };
            Ok((has_room == is_wanted).then_some(()))
        })
        .await
    }
}

impl Drop for Chat {
    fn drop(&mut self) {
        println!("warnings of the broker:\n{}", self.broker.warnings());
    }
}
