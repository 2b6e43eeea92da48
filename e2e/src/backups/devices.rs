//! Offline sessions, a retained message and a stream, with a list of what each must deliver.

use crate::mosquitto::Endpoint;
use crate::raw_client::RawClient;
use crate::streams::StreamClient;
use anyhow::{Result, ensure};
use serde_json::{Value, json};

const COUNT: usize = 8;

#[derive(Default, Clone)]
pub struct Devices {
    /// The topic and the number of each message.
    published: Vec<(String, usize)>,
    /// The first message that each device has not received.
    received: [usize; COUNT],
}

impl Devices {
    /// The definition of the stream `events`, which has the broadcasts.
    #[must_use]
    pub fn stream(archive: &Value) -> Value {
        json!({"name": "events", "filters": ["all"], "archive": archive})
    }

    /// The messages that `rounds` calls of [`Self::publish`] have sent to another broker.
    #[must_use]
    pub fn after(rounds: usize) -> Self {
        let topics =
            (0..rounds * COUNT).flat_map(|device| [format!("device/{}", device % COUNT), "all".to_owned()]);
        Self { published: topics.zip(0..).collect(), ..Self::default() }
    }

    pub async fn subscribe(mqtt: &Endpoint) -> Result<Self> {
        for device in 0..COUNT {
            let (mut client, _) = RawClient::connect(mqtt, 4, &format!("device-{device}"), false).await?;
            ensure!(
                client.subscribe(&format!("device/{device}"), 2).await? == 2
                    && client.subscribe("all", 2).await? == 2
            );
            client.disconnect().await?;
        }
        Ok(Self::default())
    }

    /// Sends each device its own message and several retained broadcasts. Spaces fill the payloads up to `bytes`.
    pub async fn publish(&mut self, mqtt: &Endpoint, bytes: usize) -> Result<()> {
        let (mut client, _) = RawClient::connect(mqtt, 4, "back-end", true).await?;
        for (topic, _) in Self::after(1).published {
            let number = self.published.len();
            client
                .publish(&topic, format!("{number}{}", " ".repeat(bytes)).as_bytes(), 2, topic == "all")
                .await?;
            self.published.push((topic, number));
        }
        Ok(())
    }

    /// The device must get exactly its backlog, and then a new message.
    pub async fn audit_one(&mut self, mqtt: &Endpoint, device: usize) -> Result<()> {
        let (mut client, is_present) =
            RawClient::connect(mqtt, 4, &format!("device-{device}"), false).await?;
        ensure!(is_present, "device {device} has lost its session");
        let own = format!("device/{device}");
        client.publish(&own, b"end", 2, false).await?;
        let backlog = self.published[self.received[device]..]
            .iter()
            .filter(|(topic, _)| *topic == own || topic == "all");
        for expected in backlog.map(|(_, number)| number.to_string()).chain(["end".to_owned()]) {
            let payload = String::from_utf8(client.next_delivery().await?.payload)?;
            ensure!(
                payload.trim() == expected,
                "device {device} got {} instead of {expected}",
                payload.trim()
            );
        }
        self.received[device] = self.published.len();
        // Its commit also stores the last PUBREC.
        client.publish("unused", b"", 2, false).await?;
        client.disconnect().await.map(drop)
    }

    /// Audits all devices and the retained message.
    pub async fn audit(&mut self, mqtt: &Endpoint) -> Result<()> {
        for device in 0..COUNT {
            self.audit_one(mqtt, device).await?;
        }
        let mut client = RawClient::subscriber(mqtt, 4, "viewer", true, "all", 0).await?;
        let retained = String::from_utf8(client.next_delivery().await?.payload)?;
        ensure!(
            self.broadcasts().last().is_some_and(|last| last == retained.trim()),
            "the retained message is {}",
            retained.trim()
        );
        Ok(())
    }

    /// The stream must have exactly the broadcasts after the first `skipped`. Returns their timestamps, and a token.
    pub async fn audit_stream(
        &self,
        http: &Endpoint,
        last: &str,
        skipped: usize,
    ) -> Result<(Vec<String>, String)> {
        let expected = &self.broadcasts()[skipped..];
        let read = StreamClient::new(http, "events").read(last, expected.len()).await?;
        let payloads: Vec<_> = read.messages.iter().map(|message| message.payload.trim()).collect();
        ensure!(
            payloads == expected && read.missed.is_none() && !read.repositioned,
            "the stream has {payloads:?}"
        );
        Ok((read.messages.into_iter().map(|message| message.timestamp).collect(), read.last))
    }

    #[must_use]
    pub fn broadcasts(&self) -> Vec<String> {
        self.published
            .iter()
            .filter(|(topic, _)| topic == "all")
            .map(|(_, number)| number.to_string())
            .collect()
    }
}
