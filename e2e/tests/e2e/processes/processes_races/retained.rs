//! SUBSCRIBE at one broker while a retained message is updated at another.

use super::{Lane, connect, number, start};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use tidemill_e2e::random::Numbers;
use tidemill_e2e::raw_client::RawClient;

/// Follows the last update on the same topic, and is not retained.
const END: u32 = u32::MAX;
/// The retained value of another topic. Retained messages are sent in the order of their subscriptions, so it comes last.
const MARKER: u32 = END - 1;

#[tokio::test(flavor = "multi_thread")]
async fn who_subscribes_during_updates_at_another_broker_gets_a_current_value_and_every_later_one() {
    let cluster = start("retained").await;

    try_join_all(Lane::all(&cluster).zip(0..).map(|(lane, seed)| run(lane, Numbers::new(seed))))
        .await
        .unwrap();
}

/// The values of the topic count from 0, which is acknowledged before the race.
#[derive(Debug)]
struct Race {
    topic: String,
    /// Of the updates.
    qos: u8,
    /// The last value that is published before SUBSCRIBE is sent.
    before: u32,
    newest: u32,
    /// Another client at the subscriber's broker has the same filter, so SUBACK waits for no new route.
    has_route: bool,
    /// The updates reach the subscriber through the queue of its session.
    is_queued: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Seen {
    value: u32,
    retain: bool,
}

async fn run(lane: Lane, mut numbers: Numbers) -> Result<()> {
    let mut writer = connect(&lane.elsewhere[0], &format!("{}-writer", lane.name)).await;
    let mut neighbour = connect(&lane.here, &format!("{}-neighbour", lane.name)).await;
    let marker = format!("{}/marker", lane.name);
    writer.publish(&marker, &MARKER.to_be_bytes(), 1, true).await?;
    for count in 0..lane.races {
        let (before, qos) = (numbers.one_of(&[0, 1, 3]), numbers.one_of(&[0, 1]));
        let race = Race {
            topic: format!("{}/{count}", lane.name),
            qos,
            before,
            newest: before + numbers.one_of(&[1, 1, 2, 4, 16]),
            has_route: numbers.once_in(2),
            is_queued: !lane.clean && qos == 1,
        };
        if race.has_route {
            ensure!(neighbour.subscribe(&race.topic, 1).await? == 1, "SUBSCRIBE was refused");
        }
        let seen = race.play(lane.subscriber(count).await, &mut writer, &marker).await;
        let seen = seen.with_context(|| format!("{race:?}"))?;
        race.judge(&seen).with_context(|| format!("{race:?}: {seen:?}"))?;
        neighbour.unsubscribe(&race.topic).await?;
    }
    Ok(())
}

impl Race {
    async fn play(
        &self,
        mut subscriber: RawClient,
        writer: &mut RawClient,
        marker: &str,
    ) -> Result<Vec<Seen>> {
        writer.publish(&self.topic, &0_u32.to_be_bytes(), 1, true).await?;
        self.update(writer, 1..=self.before).await?;
        let updates = self.update(writer, self.before + 1..=self.newest);
        let (granted, ()) = tokio::try_join!(subscriber.subscribe(&self.topic, 1), updates)?;
        ensure!(granted == 1, "SUBACK says {granted:#x}");
        writer.publish(&self.topic, &END.to_be_bytes(), self.qos, false).await?;
        ensure!(subscriber.subscribe(marker, 1).await? == 1, "SUBSCRIBE was refused");

        let mut seen: Vec<Seen> = Vec::new();
        while ![MARKER, END].iter().all(|last| seen.iter().any(|one| one.value == *last)) {
            let message = subscriber.next_delivery().await.with_context(|| format!("after {seen:?}"))?;
            seen.push(Seen { value: number(&message), retain: message.retain });
        }
        subscriber.disconnect().await?;
        seen.retain(|one| one.value < MARKER);
        Ok(seen)
    }

    async fn update(&self, writer: &mut RawClient, values: impl Iterator<Item = u32>) -> Result<()> {
        for value in values {
            writer.publish(&self.topic, &value.to_be_bytes(), self.qos, true).await?;
        }
        Ok(())
    }

    /// A live message may be older than the retained one before it, because it was on its way already.
    fn judge(&self, seen: &[Seen]) -> Result<()> {
        let values = |retain| seen.iter().filter(move |one| one.retain == retain).map(|one| one.value);
        let live: Vec<_> = values(false).collect();
        let retained = match (&values(true).collect::<Vec<_>>()[..], live.first()) {
            (&[retained], _) => retained,
            // The queue was ahead of the broker's copy, so the broker omitted the outdated retained value.
            ([], Some(&first)) if self.is_queued => first,
            _ => anyhow::bail!("not exactly one retained message"),
        };
        let mut earlier = seen.iter().take_while(|one| !one.retain);
        ensure!(
            live.len() == seen.len() || earlier.all(|one| one.value <= retained),
            "the retained value is older than one before it"
        );
        ensure!(
            self.qos == 0 || live.len() == seen.len() || retained >= self.before,
            "a newer value was acknowledged before SUBSCRIBE"
        );
        ensure!((retained + 1..=self.newest).all(|value| live.contains(&value)), "an update is missing");
        ensure!(live.is_sorted_by(|one, next| one < next), "updates are repeated or out of order");
        ensure!(
            seen.last().is_some_and(|last| last.value == self.newest),
            "the last value is not the newest"
        );
        Ok(())
    }
}
