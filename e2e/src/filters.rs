//! Many different topic filters, and clients that subscribe to them.

use crate::connection::Connection;
use crate::mosquitto::Endpoint;
use crate::raw_client::RawClient;
use crate::wire::Arrival;
use anyhow::{Context, Result, ensure};

/// Subscriptions of one client: the broker's default limit.
pub const FILTERS_PER_CLIENT: u32 = 10_000;
pub const FILTERS_PER_SUBSCRIBE: usize = 500;

/// Filter `number`: 100 sites with 10,000 devices each.
#[must_use]
pub fn filter(number: u32) -> String {
    if number.is_multiple_of(10) {
        format!("site/{}/+/{}/temperature", number / 10_000, number % 10_000)
    } else {
        format!("{}/temperature", topic(number))
    }
}

/// The topic of device `number`, whose measurements are below it.
#[must_use]
pub fn topic(number: u32) -> String {
    format!("site/{}/device/{}", number / 10_000, number % 10_000)
}

/// Clean sessions of one broker that have many different filters.
pub struct Subscribers(Vec<Connection>);

impl Subscribers {
    /// Subscribes to `count` filters.
    ///
    /// # Errors
    ///
    /// When the broker rejects a client or a filter.
    pub async fn subscribe(endpoint: &Endpoint, count: u32) -> Result<Self> {
        let mut clients = Vec::new();
        for first in (0..count).step_by(FILTERS_PER_CLIENT as usize) {
            let mut client = Connection::open_idle(endpoint, &format!("bench-r{first}")).await?;
            let filters: Vec<_> = (first..count.min(first + FILTERS_PER_CLIENT)).map(filter).collect();
            let filters: Vec<_> = filters.iter().map(String::as_str).collect();
            for part in filters.chunks(FILTERS_PER_SUBSCRIBE) {
                client.subscribe(part, 0).await?;
            }
            clients.push(client);
        }
        Ok(Self(clients))
    }

    /// Publishes one message for each client at `endpoint`.
    ///
    /// # Errors
    ///
    /// When a client was disconnected or does not receive its message.
    pub async fn receive_from(&mut self, endpoint: &Endpoint) -> Result<()> {
        let (mut publisher, _) = RawClient::connect(endpoint, 4, "bench-rp", true).await?;
        for (client, number) in self.0.iter_mut().zip(0..) {
            // The second filter of each client has no wildcard.
            let topic = filter(number * FILTERS_PER_CLIENT + 1);
            publisher.publish(&topic, b"x", 0, false).await?;
            let arrival = client.next_packet().await.context("a message by a route of the snapshot")?;
            ensure!(Arrival::parse(arrival, false)?.topic == topic, "a message to another topic");
        }
        Ok(())
    }
}
