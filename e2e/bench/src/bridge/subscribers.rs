//! MQTT 3.1.1 subscribers with clean sessions.

use super::TIMEOUT;
use super::messages::Arrivals;
use anyhow::{Context, Result, ensure};
use std::convert::Infallible;
use tidemill_e2e::connection::Connection;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::wire::{Arrival, kind, put_ack};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// More than the messages of the longest fixed-rate phase, whose latencies are collected at the end.
const READS_MAX: usize = 1 << 20;

/// The subscribers verify and acknowledge messages until they are dropped.
pub(super) struct Subscribers {
    /// The latencies of the messages of each socket read.
    reads: mpsc::Receiver<Result<Vec<u32>>>,
    _tasks: JoinSet<()>,
}

impl Subscribers {
    /// Connects one subscriber for each topic.
    pub(super) async fn connect(endpoint: &Endpoint, topics: &[String], qos: u8) -> Result<Self> {
        let ((sender, reads), mut tasks) = (mpsc::channel(READS_MAX), JoinSet::new());
        for (number, topic) in topics.iter().enumerate() {
            let mut connection = Connection::open_idle(endpoint, &format!("bench-s{number}")).await?;
            connection.subscribe(&[topic], qos).await?;
            let sender = sender.clone();
            tasks.spawn(async move {
                let Err(error) = read(connection, qos, &sender).await;
                let _ = sender.send(Err(error)).await;
            });
        }
        Ok(Self { reads, _tasks: tasks })
    }

    /// Waits for the next `messages` and returns their latencies. Calls `progress` with the number so far.
    pub(super) async fn receive(
        &mut self,
        messages: usize,
        mut progress: impl FnMut(usize),
    ) -> Result<Vec<u32>> {
        let mut latencies = Vec::with_capacity(messages);
        while latencies.len() < messages {
            let read = timeout(TIMEOUT, self.reads.recv()).await.ok().flatten();
            latencies.extend(
                read.with_context(|| format!("only {} of {messages} messages arrived", latencies.len()))??,
            );
            progress(latencies.len());
        }
        Ok(latencies)
    }
}

async fn read(
    mut connection: Connection,
    qos: u8,
    reads: &mpsc::Sender<Result<Vec<u32>>>,
) -> Result<Infallible> {
    let mut arrivals = Arrivals::new();
    loop {
        let mut latencies = Vec::new();
        while let Some(packet) = connection.input.next_packet() {
            ensure!(
                (packet.kind(), packet.qos()) == (kind::PUBLISH, qos),
                "an unexpected packet: {packet:?}"
            );
            let message = Arrival::parse(packet, false)?;
            latencies.extend(arrivals.verify(&message.payload)?);
            if qos > 0 {
                put_ack(&mut connection.output, kind::PUBACK << 4, message.packet_id);
            }
        }
        connection.flush().await?;
        if !latencies.is_empty() {
            reads.send(Ok(latencies)).await?;
        }
        connection.read_some().await?;
    }
}
