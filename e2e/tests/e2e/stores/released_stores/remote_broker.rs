//! The remote broker of an MQTT 5 bridge. It reports an existing session, and acknowledges and records each request.

use crate::client::{Client, Received};
use crate::kafka::kafka_bridges::fixture::LIMIT;
use crate::message::publish_of;
use parking_lot::Mutex;
use std::sync::Arc;
use tidemill_core::packet::{PublishPacket, Version};
use tidemill_e2e::wait::until_true;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

const CONNECT: u8 = 1;
const PUBLISH: u8 = 3;
pub(super) const SUBSCRIBE: u8 = 8;
pub(super) const UNSUBSCRIBE: u8 = 10;
const PINGREQ: u8 = 12;

pub(super) struct RemoteBroker {
    pub(super) port: u16,
    packets: Arc<Mutex<Vec<Received>>>,
    task: JoinSet<()>,
}

impl RemoteBroker {
    pub(super) async fn listen(port: u16) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", port)).await;
        let listener = listener.unwrap_or_else(|error| panic!("the fixture needs the port {port}: {error}"));
        let mut broker = Self { port, packets: Arc::default(), task: JoinSet::new() };
        let packets = Arc::clone(&broker.packets);
        broker.task.spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let mut bridge = Client::over(socket, Version::V5);
                while let Some(packet) = bridge.receive_or_end().await {
                    bridge.send_raw(&response(&packet)).await;
                    packets.lock().push(packet);
                }
            }
        });
        broker
    }

    /// Waits for a packet of this type that contains `text`.
    pub(super) async fn wait_for(&self, kind: u8, text: &str) {
        let matches = |packet: &Received| {
            packet.first_byte >> 4 == kind && String::from_utf8_lossy(&packet.body).contains(text)
        };
        until_true(text, LIMIT, async || Ok(self.packets.lock().iter().any(matches))).await.unwrap();
    }

    /// Waits for the payload `last`, and returns all messages.
    pub(super) async fn messages_through(&self, last: &str) -> Vec<PublishPacket> {
        self.wait_for(PUBLISH, last).await;
        let packets = self.packets.lock();
        let publishes = packets.iter().filter(|packet| packet.first_byte >> 4 == PUBLISH);
        publishes.map(|packet| publish_of(packet, Version::V5)).collect()
    }

    pub(super) async fn close(&mut self) {
        self.task.shutdown().await;
    }
}

fn response(packet: &Received) -> Vec<u8> {
    match packet.first_byte >> 4 {
        CONNECT => vec![0x20, 3, 1, 0, 0],
        PUBLISH => {
            let id = publish_of(packet, Version::V5).packet_id;
            id.map(|id| [[0x40, 2], id.get().to_be_bytes()].concat()).unwrap_or_default()
        }
        SUBSCRIBE => vec![0x90, 4, packet.body[0], packet.body[1], 0, 1],
        UNSUBSCRIBE => vec![0xB0, 4, packet.body[0], packet.body[1], 0, 0],
        PINGREQ => vec![0xD0, 0],
        _ => Vec::new(),
    }
}
