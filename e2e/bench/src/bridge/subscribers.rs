//! MQTT 3.1.1 subscribers with clean sessions.

use super::TIMEOUT;
use super::messages::Arrivals;
use super::publishers::connect;
use anyhow::{Context, Result, ensure};
use bytes::BytesMut;
use std::convert::Infallible;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::wire::{Arrival, Input, kind, put_ack, put_subscribe};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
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
            let mut stream = connect(endpoint, &format!("bench-s{number}")).await?;
            let (mut output, mut suback, sender) = (BytesMut::new(), [0_u8; 5], sender.clone());
            put_subscribe(&mut output, false, 1, &[(topic, qos)]);
            stream.write_all_buf(&mut output).await?;
            timeout(TIMEOUT, stream.read_exact(&mut suback)).await.context("no SUBACK")??;
            ensure!(suback == [0x90, 3, 0, 1, qos], "SUBSCRIBE was rejected: {suback:?}");
            tasks.spawn(async move {
                let Err(error) = read(stream, qos, &sender).await;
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

async fn read(mut stream: TcpStream, qos: u8, reads: &mpsc::Sender<Result<Vec<u32>>>) -> Result<Infallible> {
    let (mut input, mut output, mut arrivals) = (Input::default(), BytesMut::new(), Arrivals::new());
    loop {
        input.read_some(&mut stream).await?;
        let mut latencies = Vec::new();
        while let Some(packet) = input.next_packet() {
            ensure!(
                (packet.kind(), packet.qos()) == (kind::PUBLISH, qos),
                "an unexpected packet: {packet:?}"
            );
            let message = Arrival::parse(packet, false)?;
            latencies.extend(arrivals.verify(&message.payload)?);
            if qos > 0 {
                put_ack(&mut output, kind::PUBACK << 4, message.packet_id);
            }
        }
        stream.write_all_buf(&mut output).await?;
        reads.send(Ok(latencies)).await?;
    }
}
