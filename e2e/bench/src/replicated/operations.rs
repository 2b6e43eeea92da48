//! The latency of the operations of persistent sessions, one at a time.

use super::{CONNECT, QOS_1, QOS_2, SUBSCRIBE};
use crate::table::Figure;
use anyhow::{Result, ensure};
use std::time::Instant;
use tidemill_e2e::connection::Connection;
use tidemill_e2e::latencies::Latencies;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::unique;
use tidemill_e2e::wire::{Arrival, Publish, kind, put_ack, put_publish};

const SAMPLES: usize = 11;

pub(super) async fn run(endpoint: &Endpoint) -> Result<Vec<Figure>> {
    let ids: Vec<String> = (0..SAMPLES).map(|_| unique("subscriber")).collect();
    let mut publisher = Connection::open(endpoint, &unique("publisher"), false).await?;
    let mut subscribers = Vec::<Connection>::new();
    let connect = median(CONNECT, async |index: usize| {
        subscribers.push(Connection::open(endpoint, &ids[index], false).await?);
        anyhow::Ok(())
    });
    let mut figures = vec![connect.await?];
    let subscribe = async |index: usize| subscribers[index].subscribe(&[ids[index].as_str()], 2).await;
    figures.push(median(SUBSCRIBE, subscribe).await?);
    for (name, qos) in [(QOS_1, 1), (QOS_2, 2)] {
        let exchange = async |index: usize| {
            tokio::try_join!(publish(&mut publisher, &ids[index], qos), receive(&mut subscribers[index]))
                .map(drop)
        };
        figures.push(median(name, exchange).await?);
    }
    Ok(figures)
}

async fn median(name: &'static str, mut operation: impl AsyncFnMut(usize) -> Result<()>) -> Result<Figure> {
    let mut micros = Vec::new();
    for index in 0..SAMPLES {
        let started = Instant::now();
        operation(index).await?;
        micros.push(u32::try_from(started.elapsed().as_micros())?);
    }
    Ok(Figure::new(name, Latencies::new(micros).micros(50) / 1e3))
}

async fn publish(client: &mut Connection, topic: &str, qos: u8) -> Result<()> {
    put_publish(
        &mut client.output,
        Publish { topic, qos, retain: false, dup: false, packet_id: 1 },
        false,
        0,
    );
    if qos == 1 {
        return expect(client, kind::PUBACK).await;
    }
    expect(client, kind::PUBREC).await?;
    put_ack(&mut client.output, (kind::PUBREL << 4) | 2, 1);
    expect(client, kind::PUBCOMP).await
}

async fn receive(client: &mut Connection) -> Result<()> {
    let Arrival { qos, packet_id, .. } = Arrival::parse(client.next_packet().await?, false)?;
    if qos == 1 {
        put_ack(&mut client.output, kind::PUBACK << 4, packet_id);
    } else {
        put_ack(&mut client.output, kind::PUBREC << 4, packet_id);
        expect(client, kind::PUBREL).await?;
        put_ack(&mut client.output, kind::PUBCOMP << 4, packet_id);
    }
    client.flush().await
}

async fn expect(client: &mut Connection, expected: u8) -> Result<()> {
    let packet = client.exchange().await?;
    ensure!(packet.kind() == expected, "expected packet type {expected}, received {packet:?}");
    Ok(())
}
