//! An owner whose reads are delayed or outdated while its commits and trims succeed.

use super::parts::Around;
use super::replay::neighbors;
use super::values::{numbers, payloads, request, windowed, within};
use super::world::World;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tidemill_core::packet::ReasonCode;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::queue::queue_index::BLOCK_OFFSETS;
use tidemill_store::memory::MemoryLog;
use tidemill_store::{AppendDone, Bounds, BuildRecord, Capabilities, Log, LogReader, ReadError, ReadEvent};
use tokio::sync::SetOnce;

#[derive(Default)]
struct Reads {
    released: SetOnce<()>,
    out_of_range: SetOnce<()>,
    failed: SetOnce<()>,
    opened: AtomicUsize,
}

/// A log whose readers pass through a function. A second function can replace its end offsets.
struct Wrapped<F>(Arc<MemoryLog>, F, EndOffset);

type EndOffset = Box<dyn Fn(Partition) -> Option<Result<Offset, ReadError>> + Send + Sync>;

impl<F: Fn(Box<dyn LogReader>, Partition, Offset) -> Box<dyn LogReader> + Send + Sync + 'static> Log
    for Wrapped<F>
{
    fn append(&self, partition: Partition, build: BuildRecord<'_>, done: AppendDone) {
        self.0.append(partition, build, done);
    }

    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    fn is_congested(&self) -> bool {
        self.0.is_congested()
    }

    fn until_uncongested(&self) -> BoxFuture<'static, ()> {
        self.0.until_uncongested()
    }

    fn reader(&self, partition: Partition, from: Offset) -> Box<dyn LogReader> {
        self.1(self.0.reader(partition, from), partition, from)
    }

    fn bounds(&self, partition: Partition) -> BoxFuture<'static, Result<Bounds, ReadError>> {
        self.0.bounds(partition)
    }

    fn end_offset(&self, partition: Partition) -> BoxFuture<'static, Result<Offset, ReadError>> {
        self.2(partition)
            .map_or_else(|| self.0.end_offset(partition), |end| Box::pin(std::future::ready(end)))
    }

    fn trim(&self, partition: Partition, floor: Offset) -> BoxFuture<'static, Result<(), ReadError>> {
        self.0.trim(partition, floor)
    }
}

fn wrapped(
    log: &Arc<MemoryLog>,
    wrap: impl Fn(Box<dyn LogReader>, Offset) -> Box<dyn LogReader> + Send + Sync + 'static,
) -> Arc<dyn Log> {
    Arc::new(Wrapped(Arc::clone(log), move |reader, _, from| wrap(reader, from), Box::new(|_| None)))
}

struct Delayed(Box<dyn LogReader>, Arc<Reads>);

impl LogReader for Delayed {
    fn next(&mut self) -> BoxFuture<'_, Result<ReadEvent, ReadError>> {
        Box::pin(async move {
            self.1.released.wait().await;
            let event = self.0.next().await;
            if matches!(event, Err(ReadError::OutOfRange { .. })) {
                let _ = self.1.out_of_range.set(());
            }
            event
        })
    }
}

#[tokio::test]
async fn a_trim_that_overtakes_the_first_read_of_a_new_owner_is_not_a_loss() {
    let first = World::unstarted(Around { trim_interval: Duration::from_secs(3_600), ..Around::default() });
    first.start(1).await;
    let client = first.subscriber("c", "a").await;
    let partition = first.partition_of("c");
    first.publish_text("a", "before").await;
    let offset = first.deliveries(&client, 1).await[0].offset;
    first.ack(&client, vec![offset]);
    first.detach(&client).await;
    first.stored().await;
    first.stop().await;

    let (log, reads) = (Arc::new(first.log.another_broker()), Arc::new(Reads::default()));
    let shared = Arc::clone(&reads);
    let delayed = wrapped(&log, move |reader, _| Box::new(Delayed(reader, Arc::clone(&shared))));
    let world = World::through(
        delayed,
        log,
        Arc::default(),
        first.routes.clone(),
        (Default::default(), BLOCK_OFFSETS),
    );
    world.start(2).await;
    world.until_trimmed_above(partition, offset).await;
    reads.released.set(()).unwrap();
    within(reads.out_of_range.wait()).await;

    let client = world.attach(request("c")).await.unwrap();
    world.publish_text("a", "after").await;
    assert_eq!(payloads(&world.deliveries(&client, 1).await), ["after"]);
    assert_eq!(world.metrics.partitions_refused.get(), 0);
}

#[tokio::test]
async fn an_unsubscribe_keeps_an_acknowledged_message_that_the_owner_has_not_read() {
    let (log, reads) = (World::unstarted(Around::default()).log.clone(), Arc::new(Reads::default()));
    let shared = Arc::clone(&reads);
    let delayed = wrapped(&log, move |reader, _| Box::new(Delayed(reader, Arc::clone(&shared))));
    let world =
        World::through(delayed, log, Arc::default(), Arc::default(), (Default::default(), BLOCK_OFFSETS));
    world.start(1).await;
    let client = world.subscriber("c", "a").await;
    world.publish_text("a", "acknowledged").await;

    assert_eq!(world.unsubscribe(&client, "a").await.unwrap(), [ReasonCode::SUCCESS]);

    reads.released.set(()).unwrap();
    assert_eq!(payloads(&world.deliveries(&client, 1).await), ["acknowledged"]);
}

#[tokio::test]
async fn a_subscription_does_not_start_at_an_end_that_the_owner_has_passed() {
    let log = World::unstarted(Around::default()).log.clone();
    log.set_capabilities(Capabilities { reuses_offsets: true, ..Capabilities::SHARED });
    let stale = Arc::new(Wrapped(Arc::clone(&log), |reader, _, _| reader, Box::new(|_| Some(Ok(0)))));
    let world =
        World::through(stale, log, Arc::default(), Arc::default(), (Default::default(), BLOCK_OFFSETS));
    world.start(1).await;
    let client = world.subscriber("c", "a").await;
    let (partition, _) = world.publish_text("a", "read").await[0];
    world.deliveries(&client, 1).await;
    let end = world.log.end_offset(partition).await.unwrap();

    world.subscriber("c", "b").await;

    assert!(world.log.end_offset(partition).await.unwrap() > end, "filler records prove the end");
}

#[tokio::test]
async fn slow_reads_stay_within_the_budget_and_an_unavailable_partition_returns_its_part() {
    let first = World::with_blocks_of(64).await;
    let slow = first.partition_of("c");
    let other = (0..).map(|number| format!("other-{number}")).find(|id| first.partition_of(id) != slow);
    let ids = ["c".to_owned(), neighbors(&first, "c", "late").next().unwrap(), other.unwrap()];
    for id in &ids {
        first.away(id, id).await;
    }
    // Two reads of one partition need this distance.
    for (id, messages) in ids.iter().zip([21_000, 1, 1]) {
        for _ in 0..messages {
            first.publish_text(id, id).await;
        }
    }
    first.until(|| first.metrics.records_read.get() == 21_002).await;
    first.stop().await;

    let (log, reads) = (Arc::new(first.log.another_broker()), Arc::<Reads>::default());
    let (for_readers, for_ends) = (Arc::clone(&reads), Arc::clone(&reads));
    let delay = move |reader, partition, _| {
        if partition != slow {
            return reader;
        }
        for_readers.opened.fetch_add(1, Ordering::SeqCst);
        Box::new(Delayed(reader, Arc::clone(&for_readers))) as Box<dyn LogReader>
    };
    let fail = move |partition: Partition| {
        let is_down = partition == slow && for_ends.failed.initialized() && !for_ends.released.initialized();
        is_down
            .then(|| Err(ReadError::Unavailable { partition: partition.0, reason: "no leader".to_owned() }))
    };
    let wrapper = Arc::new(Wrapped(Arc::clone(&log), delay, Box::new(fail)));
    // This budget allows two reads at a time.
    let around = Arc::new(Around { read_bytes: 1 << 20, ..Around::default() });
    let world = World::through(wrapper, log, around, first.routes.clone(), (Default::default(), 64));
    world.start(2).await;
    world.attach(request("witness")).await.unwrap();
    let followers = reads.opened.load(Ordering::SeqCst);
    let waiting =
        [world.attach(request(&ids[0])).await.unwrap(), world.attach(request(&ids[1])).await.unwrap()];
    world.until(|| reads.opened.load(Ordering::SeqCst) == followers + 2).await;

    let client = world.attach(request(&ids[2])).await.unwrap();
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(5)).await;
    tokio::time::resume();
    assert_eq!(world.delivered_count(&client), 0, "a third read exceeds the budget");

    reads.failed.set(()).unwrap();
    assert_eq!(payloads(&world.deliveries(&client, 1).await), [ids[2].as_str()]);

    reads.released.set(()).unwrap();
    for client in &waiting {
        assert_eq!(payloads(&world.deliveries(client, 1).await)[0], *client.id);
    }
}

/// Yields an end before each event, like a reader that had fetched up to there before the log grew.
struct OutdatedEnds {
    reader: Box<dyn LogReader>,
    end: Option<Offset>,
}

impl LogReader for OutdatedEnds {
    fn next(&mut self) -> BoxFuture<'_, Result<ReadEvent, ReadError>> {
        Box::pin(async move {
            if let Some(end) = self.end.take() {
                return Ok(ReadEvent::End(end));
            }
            let event = self.reader.next().await?;
            if let ReadEvent::Records(records) = &event {
                self.end = records.last().map(|last| last.offset + 1);
            }
            Ok(event)
        })
    }
}

#[tokio::test]
async fn an_outdated_end_does_not_skip_the_messages_that_the_index_lists() {
    let first = World::with_blocks_of(64).await;
    first.away("c", "a").await;
    let expected = numbers(0..3_000);
    first.publish_numbers(0..3_000).await;
    first.until(|| first.metrics.records_read.get() == expected.len() as u64).await;
    first.stop().await;

    let log = Arc::new(first.log.another_broker());
    let outdated = wrapped(&log, |reader, from| Box::new(OutdatedEnds { reader, end: Some(from) }));
    let world = World::through(outdated, log, Arc::default(), first.routes.clone(), (Default::default(), 64));
    world.start(2).await;
    let client = world.attach(windowed("c", u16::MAX)).await.unwrap();
    world.publish_text("a", "live").await;

    let received = || payloads(&world.hosts.delivered(&client.id, client.grant.connection));
    world.until(|| received().last().is_some_and(|last| last == "live")).await;
    assert_eq!(received().split_last().unwrap().1, expected);
}
