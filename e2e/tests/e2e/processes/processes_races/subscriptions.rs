//! SUBSCRIBE at one broker, PUBLISH at the others.

use super::{Lane, connect, number, start};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use std::cell::Cell;
use std::collections::BTreeSet;
use tidemill_e2e::raw_client::RawClient;

/// The message that is published as soon as the SUBACK is there.
const PROMPT: u32 = u32::MAX;

#[tokio::test(flavor = "multi_thread")]
async fn what_is_published_at_another_broker_right_after_a_suback_arrives() {
    let cluster = start("subscriptions").await;

    try_join_all(Lane::all(&cluster).map(run)).await.unwrap();
}

async fn run(lane: Lane) -> Result<()> {
    let mut publishers = [
        connect(&lane.elsewhere[0], &format!("{}-a", lane.name)).await,
        connect(&lane.elsewhere[1], &format!("{}-b", lane.name)).await,
    ];
    for (count, qos) in (0..lane.races).zip((0..3).cycle()) {
        let topic = format!("{}/{count}", lane.name);
        let raced = race(lane.subscriber(count).await, &mut publishers, &topic, qos).await;
        raced.with_context(|| format!("{topic} at QoS {qos}"))?;
        publishers.reverse();
    }
    Ok(())
}

/// `steady` publishes all the time, so its broker has just found that nobody wants the topic. `prompt` waits for the SUBACK.
async fn race(
    mut subscriber: RawClient,
    [steady, prompt]: &mut [RawClient; 2],
    topic: &str,
    qos: u8,
) -> Result<()> {
    let is_subscribed = Cell::new(false);
    let subscribe = async {
        let granted = subscriber.subscribe(topic, qos).await?;
        ensure!(granted == qos, "SUBACK says {granted:#x}");
        is_subscribed.set(true);
        prompt.publish(topic, &PROMPT.to_be_bytes(), qos, false).await
    };
    let publish = async {
        let mut sequence = 0_u32;
        loop {
            let is_due = is_subscribed.get();
            steady.publish(topic, &sequence.to_be_bytes(), qos, false).await?;
            if is_due {
                return Ok(sequence);
            }
            sequence += 1;
        }
    };
    let ((), due) = tokio::try_join!(subscribe, publish)?;

    let mut got = BTreeSet::new();
    while !(got.contains(&due) && got.contains(&PROMPT)) {
        let next = subscriber.next_delivery().await;
        let sequence = number(&next.with_context(|| format!("{due} and {PROMPT} are due, {got:?} came"))?);
        ensure!(got.insert(sequence), "{sequence} came twice");
    }
    subscriber.disconnect().await.map(drop)
}
