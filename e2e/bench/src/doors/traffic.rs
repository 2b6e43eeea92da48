//! Pairs that send batches of 100 messages at QoS 0, over each transport.

use super::client::{Client, Transport};
use super::on_threads;
use crate::pairs::PAIRS;
use crate::table::Figure;
use anyhow::{Context, Result, ensure};
use bytes::{BufMut, BytesMut};
use serde_json::json;
use std::time::{Duration, Instant};
use tidemill_e2e::broker::free_port;
use tidemill_e2e::site::{HOST, Site};
use tidemill_e2e::usage::cpu_micros;
use tidemill_e2e::wire::{Publish, put_publish};

const BATCH: u32 = 100;
const PAYLOAD_BYTES: usize = 64;

pub(super) async fn of_tidemill(site: &Site, duration: Duration) -> Result<Vec<Figure>> {
    let (tls, ws, wss) = (free_port()?, free_port()?, free_port()?);
    let listeners = [("mqtt", 0), ("mqtts", tls), ("ws", ws), ("wss", wss)];
    let listeners = listeners.map(|(protocol, port)| site.listener(protocol, port));
    let broker = site.broker(json!({"listeners": listeners})).await?;
    let cost = |transport| nanos_per_message(&transport, duration, || broker.cpu_micros());
    let plain = cost(Transport::plain(broker.mqtt().port))?;
    let mut figures = tls_figures(plain, cost(Transport::tls(site, tls)?)?);
    let ws = cost(Transport::plain(ws).with_websocket())?;
    let wss = cost(Transport::tls(site, wss)?.with_websocket())?;
    figures.extend([
        Figure::new("broker CPU ns per message, WebSocket", ws),
        Figure::new("WebSocket / TCP", ws / plain),
        Figure::new("broker CPU ns per message, WebSocket over TLS", wss),
        Figure::new("WebSocket over TLS / TCP", wss / plain),
    ]);
    Ok(figures)
}

pub(super) async fn of_mosquitto(site: &Site, duration: Duration) -> Result<Vec<Figure>> {
    let tls = free_port()?;
    let settings = format!(
        "allow_anonymous true\nmax_queued_messages 0\nlistener {tls} {HOST}\ncertfile {HOST}.crt\nkeyfile {HOST}.key"
    );
    let server = site.mosquitto(&settings).await?;
    let pid = server.child.id().context("mosquitto has ended")?;
    let cost = |transport| nanos_per_message(&transport, duration, || cpu_micros(pid));
    Ok(tls_figures(cost(Transport::plain(server.endpoint.port))?, cost(Transport::tls(site, tls)?)?))
}

fn tls_figures(plain: f64, tls: f64) -> Vec<Figure> {
    vec![
        Figure::new("broker CPU ns per message, TCP", plain),
        Figure::new("broker CPU ns per message, TLS", tls),
        Figure::new("TLS / TCP", tls / plain),
    ]
}

/// Without the handshakes. `cpu_micros` tells what the broker has used so far.
pub(super) fn nanos_per_message(
    transport: &Transport,
    duration: Duration,
    cpu_micros: impl Fn() -> Result<f64>,
) -> Result<f64> {
    let mut pairs = (0..PAIRS).map(|number| Pair::connect(transport, number)).collect::<Result<Vec<_>>>()?;
    let before = cpu_micros()?;
    let messages = on_threads(&mut pairs, |pair| pair.run(duration))?;
    Ok((cpu_micros()? - before) * 1e3 / messages)
}

struct Pair {
    topic: String,
    publisher: Client,
    subscriber: Client,
}

impl Pair {
    fn connect(transport: &Transport, number: u32) -> Result<Self> {
        let topic = format!("bench/p{number}/temperature");
        let mut subscriber = Client::connect(transport, &format!("s{number}"), None)?;
        subscriber.subscribe(&topic)?;
        Ok(Self { topic, publisher: Client::connect(transport, &format!("p{number}"), None)?, subscriber })
    }

    fn run(&mut self, duration: Duration) -> Result<u32> {
        let publish = Publish { topic: &self.topic, qos: 0, retain: false, dup: false, packet_id: 0 };
        let (started, mut output, mut sent) = (Instant::now(), BytesMut::with_capacity(16 * 1024), 0);
        while started.elapsed() < duration {
            let batch = (sent..sent + BATCH).map(|sequence| {
                put_publish(&mut output, publish, false, PAYLOAD_BYTES);
                output.put_bytes(b'x', PAYLOAD_BYTES - size_of::<u32>());
                output.put_u32(sequence);
                output.split().freeze()
            });
            self.publisher.send(&batch.collect::<Vec<_>>())?;
            for sequence in sent..sent + BATCH {
                let packet = self.subscriber.next_packet()?;
                ensure!(
                    packet.body.ends_with(&sequence.to_be_bytes()),
                    "{packet:?} instead of message {sequence}"
                );
            }
            sent += BATCH;
        }
        Ok(sent)
    }
}
