//! The compaction of the retained log, and the deletion of streams.

use super::{Fixture, eventually, settings, start};
use crate::{RemoteStore, Retention, Settings};
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_core::topic::TopicName;
use tidemill_store::ReadError;
use tidemill_store::conformance::{
    Appended, Store, append, committed, numbers, open_group, read_to_end, within,
};
use tidemill_store::logs::StreamName;
use tidemill_store::retained::{CompactedLog, CompactionKey, RETAINED_PARTITION};
use tidemill_store::state::OpenedGroup;
use tokio::sync::oneshot;

/// Starts a broker that cleans the store until the result is dropped.
async fn start_cleaner(fixture: &Fixture, retention: Retention) -> (Arc<RemoteStore>, OpenedGroup) {
    let retention = Retention { clean_every: Duration::from_millis(100), ..retention };
    let store = start(Arc::clone(&fixture.adapter), Settings { retention, ..settings() }).await;
    let group = open_group(fixture, &*store, PartitionGroup(0)).await;
    (store, group)
}

pub(crate) fn retain(log: &dyn CompactedLog, topic: &str, deletes: bool, number: u32) -> Appended {
    let (done, appended) = oneshot::channel();
    let key = CompactionKey { topic: TopicName::parse(topic).expect("the topic is valid"), deletes };
    log.append_keyed(key, &mut |_| number.to_string().into(), Box::new(|result| drop(done.send(result))));
    appended
}

pub async fn one_record_remains_of_a_retained_topic_that_was_set_10_000_times(fixture: &Fixture) {
    let broker = start(Arc::clone(&fixture.adapter), settings()).await;
    let log = broker.retained();
    // Each record contains its offset.
    let changes =
        [("kept", false), ("cleared", false), ("set again", true), ("set again", false)].into_iter();
    let changes = changes.chain(std::iter::repeat_n(("busy", false), 10_000)).chain([("cleared", true)]);
    let last =
        changes.zip(0..).map(|((topic, deletes), number)| retain(&*log, topic, deletes, number)).last();
    assert_eq!(committed(last.expect("there are changes")).await, 10_004);
    let stored = async || {
        let (records, end) = read_to_end(&mut *log.reader(RETAINED_PARTITION, 0)).await;
        assert_eq!(end, 10_005);
        assert!(records.iter().all(|record| record.bytes == record.offset.to_string()));
        numbers(&records)
    };
    assert_eq!(stored().await.len(), 10_005);

    let retention = Retention { replaced: Duration::ZERO, ..Retention::default() };
    let cleaner = start_cleaner(fixture, retention).await;
    eventually("compaction", async || stored().await == [0, 3, 10_003, 10_004]).await;
    drop(cleaner);

    let _cleaner = start_cleaner(fixture, Retention { cleared: Duration::ZERO, ..retention }).await;
    eventually("expiry of the clearing record", async || stored().await == [0, 3, 10_003]).await;
}

pub async fn a_lagging_broker_can_append_to_a_deleted_stream_until_it_is_cleaned(fixture: &Fixture) {
    let (partition, name) = (Partition(1), StreamName::parse("chat").expect("the name is valid"));
    let (deleting, lagging) = (fixture.open().await.logs, fixture.open().await.logs);
    let former = lagging.open_stream(name.clone(), 2).await.expect("the stream opens");
    append(&*former, partition, "1").await;

    within("delete", Arc::clone(&deleting).delete_stream(name.clone())).await.expect("the stream is deleted");
    let recreated = deleting.open_stream(name, 3).await.expect("the stream opens");

    assert_eq!(append(&*former, partition, "2").await, 1);
    assert_eq!(append(&*recreated, partition, "3").await, 0);
    let _cleaner =
        start_cleaner(fixture, Retention { deleted_logs: Duration::ZERO, ..Retention::default() }).await;
    let is_missing = |error: ReadError| error.to_string().contains(crate::log_state::MISSING);
    eventually("deletion", async || former.bounds(partition).await.is_err_and(is_missing)).await;
    assert_eq!(numbers(&read_to_end(&mut *recreated.reader(partition, 0)).await.0), [3]);
}
