//! An owner whose reads are delayed while its commits and trims succeed.

use super::parts::Around;
use super::values::{payloads, request, within};
use super::world::World;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition, Partitioning, QueueKind};
use tidemill_core::queue::queue_index::BLOCK_OFFSETS;
use tidemill_store::memory::{MemoryLog, Offsets};
use tidemill_store::{AppendDone, Bounds, BuildRecord, Capabilities, Log, LogReader, ReadError, ReadEvent};
use tokio::sync::SetOnce;

#[derive(Default)]
struct Reads {
    released: SetOnce<()>,
    out_of_range: SetOnce<()>,
}

struct Delayed<T>(T, Arc<Reads>);

impl Log for Delayed<Arc<MemoryLog>> {
    fn append(&self, partition: Partition, build: BuildRecord<'_>, done: AppendDone) {
        self.0.append(partition, build, done);
    }

    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    fn is_congested(&self) -> bool {
        self.0.is_congested()
    }

    fn relieved(&self) -> BoxFuture<'static, ()> {
        self.0.relieved()
    }

    fn reader(&self, partition: Partition, from: Offset) -> Box<dyn LogReader> {
        Box::new(Delayed(self.0.reader(partition, from), Arc::clone(&self.1)))
    }

    fn bounds(&self, partition: Partition) -> BoxFuture<'static, Result<Bounds, ReadError>> {
        self.0.bounds(partition)
    }

    fn trim(&self, partition: Partition, floor: Offset) -> BoxFuture<'static, Result<(), ReadError>> {
        self.0.trim(partition, floor)
    }
}

impl LogReader for Delayed<Box<dyn LogReader>> {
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
    let log = Arc::new(MemoryLog::new(Partitioning::new(2, 1).unwrap(), Offsets::Contiguous));
    let never_trims = Around { trim_interval: Duration::from_secs(3_600), ..Around::default() };
    let first = World::on(log, Arc::new(never_trims), Arc::default());
    first.start(1).await;
    let client = first.subscriber("c", "a").await;
    let partition = first.partitioning.partition_of(QueueKind::Session, "c");
    first.publish_text("a", "before").await;
    let offset = first.deliveries(&client, 1).await[0].offset;
    first.ack(&client, vec![offset]);
    first.detach(&client).await;
    first.stored().await;
    first.stop().await;

    let (log, reads) = (Arc::new(first.log.another_broker()), Arc::new(Reads::default()));
    let delayed = Arc::new(Delayed(Arc::clone(&log), Arc::clone(&reads)));
    let world = World::through(
        delayed,
        log,
        Arc::default(),
        first.routes.clone(),
        (Default::default(), BLOCK_OFFSETS),
    );
    world.start(2).await;
    within(async {
        while world.log_start(partition).await <= offset {
            tokio::task::yield_now().await;
        }
    })
    .await;
    reads.released.set(()).unwrap();
    within(reads.out_of_range.wait()).await;

    let client = world.attach(request("c")).await.unwrap();
    world.publish_text("a", "after").await;
    assert_eq!(payloads(&world.deliveries(&client, 1).await), ["after"]);
    assert_eq!(world.metrics.partitions_refused.get(), 0);
}
