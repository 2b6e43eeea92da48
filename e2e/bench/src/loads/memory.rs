//! The memory of connections, sessions, subscriptions and retained messages.

use super::backlog::backlog;
use crate::clients::{clean, concurrently};
use crate::cpu::Cpu;
use crate::pairs::Pairs;
use crate::runner::Load;
use crate::servers::{Brokers, Run};
use crate::table::MIB;
use anyhow::{Context, Result, ensure};
use bytes::BufMut;
use std::time::Duration;
use tidemill_e2e::connection::Connection;
use tidemill_e2e::filters::{FILTERS_PER_CLIENT, FILTERS_PER_SUBSCRIBE, filter};
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::usage::peak_bytes;
use tidemill_e2e::wire::{Publish, put_publish};
use tidemill_load::peer::Peer;

pub(crate) fn connections(count: u64) -> impl Load {
    async move |run: &Run| {
        let (count, brokers) = (run.size(count), run.brokers().await?);
        let before = brokers.resident_bytes()?;
        let connect = |number| {
            let client = clean(brokers.at(number), format!("bench-i{number}"));
            async move { Peer::connect(&client).await }
        };
        let _peers = concurrently(count, 50, connect).await?;
        Ok(vec![("bytes per connection", (brokers.resident_bytes()? - before) / count as f64)])
    }
}

pub(crate) fn offline_sessions(count: u64) -> impl Load {
    async move |run: &Run| {
        let (count, brokers) = (run.size(count), run.brokers().await?);
        let before = brokers.resident_bytes()?;
        backlog(count, 0).create_sessions(brokers.at(0), 50).await?;
        // Allocators return the memory of the connections after a delay, and there is no event to wait for.
        tokio::time::sleep(Duration::from_secs(3)).await;
        Ok(vec![("bytes per session", (brokers.resident_bytes()? - before) / count as f64)])
    }
}

/// Every tenth filter has a wildcard.
pub(crate) fn subscriptions(count: u64) -> impl Load {
    async move |run: &Run| {
        let (filters, brokers) =
            (Vec::from_iter((0..run.size(count).try_into()?).map(filter)), run.brokers().await?);
        let (filters, mut clients) = (Vec::from_iter(filters.iter().map(String::as_str)), Vec::new());
        for own in filters.chunks(FILTERS_PER_CLIENT as usize) {
            clients.push((open(brokers, &format!("bench-m{}", clients.len())).await?, own));
        }
        let before = brokers.resident_bytes()?;
        for (client, own) in &mut clients {
            for part in own.chunks(FILTERS_PER_SUBSCRIBE) {
                client.subscribe(part, 0).await?;
            }
        }
        let bytes = brokers.resident_bytes()? - before - filters.concat().len() as f64;
        Ok(vec![("bytes each beyond the filter", bytes / filters.len() as f64)])
    }
}

/// The messages form groups of 1,000, of which ten match `GROUP/+/b`.
pub(crate) fn retained(count: u64) -> impl Load {
    const PAYLOAD_BYTES: usize = 16;
    async move |run: &Run| {
        let (groups, brokers) = (run.size(count / 1_000), run.brokers().await?);
        let mut publisher = open(brokers, "bench-rp").await?;
        let (before, mut message_bytes) = (brokers.resident_bytes()?, 0);
        for number in 0..groups * 1_000 {
            let topic = &format!(
                "{}/{}/{}",
                number / 1_000,
                number % 1_000,
                if number.is_multiple_of(100) { 'b' } else { 'c' }
            );
            let publish = Publish { topic, qos: 0, retain: true, dup: false, packet_id: 0 };
            put_publish(&mut publisher.output, publish, false, PAYLOAD_BYTES);
            publisher.output.put_bytes(b'x', PAYLOAD_BYTES);
            message_bytes += topic.len() + PAYLOAD_BYTES;
            if number % 500 == 499 {
                publisher.round_trip().await?;
            }
        }
        let bytes = (brokers.resident_bytes()? - before - message_bytes as f64) / (groups * 1_000) as f64;
        let mut reader = open(brokers, "bench-rs").await?;
        let (cpu, searches) = (Cpu::start(&brokers.pids)?, groups.min(200));
        for group in 0..searches {
            reader.subscribe(&[&format!("{group}/+/b")], 0).await?;
            for _ in 0..10 {
                let packet = reader.next_packet().await?;
                ensure!(packet.first_byte == 0x31, "{packet:?} is not a retained PUBLISH");
            }
            ensure!(reader.round_trip().await? == 0, "more than ten messages arrived");
        }
        Ok(vec![
            ("bytes each beyond topic and payload", bytes),
            ("broker CPU µs to find ten by `a/+/b`", cpu.micros_per(searches)?),
        ])
    }
}

pub(crate) fn peak(pairs: Pairs) -> impl Load {
    async move |run: &Run| {
        let brokers = run.brokers().await?;
        pairs.measure(brokers, run.duration).await?;
        Ok(vec![("peak memory, MiB", peak_bytes(brokers.pids[0])? / MIB)])
    }
}

/// The resident memory without the pages of files, such as the program.
pub(crate) fn anonymous_bytes(pid: u32) -> Result<f64> {
    let rollup = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup"))?;
    let kib = rollup.lines().find_map(|line| line.strip_prefix("Anonymous:")?.strip_suffix("kB"));
    Ok(kib.context("the kernel does not report anonymous memory")?.trim().parse::<f64>()? * 1024.0)
}

async fn open(brokers: &Brokers, client_id: &str) -> Result<Connection> {
    Connection::open(&Endpoint::new(&brokers.at(0).host, brokers.at(0).port), client_id, true).await
}
