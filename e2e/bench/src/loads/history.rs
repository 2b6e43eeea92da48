//! Reads of old messages in a stream, from the log and from an archive in a directory.

use super::streams::{Check, PAYLOAD_BYTES, append, whole_rounds};
use crate::clients::{clean, server};
use crate::runner::Load;
use crate::servers::{Run, edit_config};
use crate::table::{Figures, MIB, millis_since, rate};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::Instant;
use tidemill_e2e::streams::StreamClient;
use tidemill_load::peer::Peer;

/// The messages of the topics that [`backward`] reads.
const WANTED: u64 = 50;

fn archive(run: &Run) -> Value {
    json!({"url": format!("file://{}", run.site.path("archive"))})
}

/// Reads a stream from its start. Nine tenths of it are in the archive.
pub(crate) fn forward(count: u64) -> impl Load {
    async move |run: &Run| {
        let count = whole_rounds(run, count);
        let hot_bytes = (count * PAYLOAD_BYTES as u64 / 10).max(1 << 20);
        let stream =
            json!({"name": "old", "filters": ["old/#"], "hotBytes": hot_bytes, "archive": archive(run)});
        let broker = run.standalone(json!({"streams": [stream]})).await?;
        let client = StreamClient::new(broker.admin(), "old");
        client.wait_until_served().await?;
        append(&client, "old", count).await?;
        for tenths in 1..=9 {
            client
                .wait_until_archived(count.saturating_sub(hot_bytes / PAYLOAD_BYTES as u64) / 9 * tenths)
                .await?;
        }
        let by_curl = read_with_curl(run, &client, count).await?;
        let (reader, mut check, started) =
            (clean(&server(broker.mqtt()), "reader"), Check::default(), Instant::now());
        let filters = ["$stream/old/@earliest".to_owned()];
        Peer::subscribe(&reader, &filters, 1, move |message| check.message(&message.payload))
            .await?
            .receive(count)
            .await?;
        Ok(vec![
            ("messages per second to `curl` in a loop", by_curl),
            ("messages per second to an MQTT client, QoS 1", rate(count, started)),
            ("peak memory of the broker, MiB", broker.peak_bytes()? / MIB),
        ])
    }
}

/// The time includes the client's parsing and checking, because the broker reads ahead meanwhile.
async fn read_with_curl(run: &Run, client: &StreamClient, count: u64) -> Result<f64> {
    let (mut check, mut last, started) = (Check::default(), "earliest".to_owned(), Instant::now());
    while check.count() < count {
        let request = json!({"last": last, "max": (count - check.count()).min(10_000), "wait": "20s"});
        let mut curl =
            run.site.command("curl -sS --fail --noproxy * --max-time 90 -H content-type:application/json");
        let output =
            curl.args(["-d", &request.to_string(), &format!("{}/receive", client.url())]).output().await;
        let output = output.context("cannot start curl")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        last = check.response(&output.stdout)?.last;
    }
    Ok(rate(count, started))
}

/// Reads the messages of one topic among a million messages on 10,000 topics. The broker restarts before each read.
pub(crate) fn backward(is_archived: bool) -> impl Load {
    async move |run: &Run| {
        let mut stream = json!({"name": "chat", "filters": ["chat/#"]});
        let mut broker = run.standalone(json!({"streams": [stream]})).await?;
        let client = StreamClient::new(broker.admin(), "chat");
        let count = fill_chat(&client, run.size(1_000).next_multiple_of(WANTED)).await?;
        if is_archived {
            (stream["hotFor"], stream["purgeEvery"], stream["archive"]) =
                (json!("0s"), json!("1s"), archive(run));
            broker.terminate().await?;
            edit_config(&broker, |config| config["streams"] = json!([stream]))?;
            broker.restart().await?;
            client.wait_until_archived(count).await?;
        }
        let mut figures = Figures::new();
        for (name, verb, room) in [
            ("`history`, adjacent messages, ms", "history", "old"),
            ("`history`, spread messages, ms", "history", "spread"),
            ("`receive` from `earliest`, ms", "receive", "old"),
        ] {
            broker.terminate_and_restart().await?;
            client.wait_until_served().await?;
            figures.push((name, read_room(&client, verb, room).await?));
        }
        Ok(figures)
    }
}

/// The room `old` is in the first batch, and the room `spread` is in evenly spaced batches.
async fn fill_chat(client: &StreamClient, batches: u64) -> Result<u64> {
    client.wait_until_served().await?;
    for batch in 0..batches {
        let topic = |index: u64| match index {
            0 if batch.is_multiple_of(batches / WANTED) => "chat/spread".to_owned(),
            _ if batch == 0 && index >= 1_000 - WANTED => "chat/old".to_owned(),
            _ => format!("chat/{}", (batch * 1_000 + index) % 10_000),
        };
        let messages = (0..1_000).map(|index| json!({"topic": topic(index), "payload": "x".repeat(100)}));
        client.send(&Vec::from_iter(messages)).await?;
    }
    Ok(batches * 1_000)
}

async fn read_room(client: &StreamClient, verb: &str, room: &str) -> Result<f64> {
    let cursor = if verb == "history" { "before" } else { "last" };
    let (mut page, mut found, started) = (json!({"more": true}), 0, Instant::now());
    // A forward reader knows the newest messages only at the end of the stream.
    while page["more"] == true && (verb == "receive" || found < WANTED) {
        let request = json!({"filter": format!("chat/{room}"), cursor: page[cursor]});
        page = serde_json::from_slice(&client.call("POST", &format!("/{verb}"), request.to_string()).await?)?;
        found += page["messages"].as_array().map_or(0, Vec::len) as u64;
    }
    ensure!(found == WANTED, "the read found {found} of {WANTED} messages");
    Ok(millis_since(started))
}
