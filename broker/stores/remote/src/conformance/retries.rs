//! Lost responses and large calls, through the store contract.

use super::faults::Lossy;
use super::{Fixture, settings, start};
use crate::entry::VALUE_BYTES_MAX;
use bytes::Bytes;
use std::sync::Arc;
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_store::AppendError;
use tidemill_store::conformance::{
    Handles, Store, append, append_numbers, commit, contents, numbers, open_group, read_to_end, start_append,
    within, write,
};
use tidemill_store::state::{CommitOutcome, KEY_BYTES_MAX, StateEntry, StateWrite};

const PARTITION: Partition = Partition(0);
const GROUP: PartitionGroup = PartitionGroup(0);

pub async fn appends_with_lost_responses_are_stored_once_at_the_reported_offsets(fixture: &Fixture) {
    let lossy = Lossy::new(&fixture.adapter);
    let broker = Handles::of(lossy.losing("create", start(Arc::clone(&lossy) as _, settings())).await).await;
    let other = fixture.open().await;
    let mut expected = Vec::new();

    for first in (0..100).step_by(20) {
        let (own, others) = tokio::join!(
            lossy.losing("append", append_numbers(&*broker.log, PARTITION, first..first + 10)),
            append_numbers(&*other.log, PARTITION, first + 10..first + 20),
        );
        expected.extend(own.into_iter().chain(others).zip(first..));
    }

    let (records, _) = read_to_end(&mut *other.log.reader(PARTITION, 0)).await;
    expected.sort_unstable();
    assert_eq!(
        records.iter().map(|record| record.offset).zip(numbers(&records)).collect::<Vec<_>>(),
        expected
    );
}

pub async fn fences_and_commits_with_lost_responses_take_effect(fixture: &Fixture) {
    let lossy = Lossy::new(&fixture.adapter);
    let broker = start(Arc::clone(&lossy) as _, settings()).await;
    let set = |key| vec![write(PARTITION, key, "v")];
    let mut former = open_group(fixture, &*broker, GROUP).await.writer;
    let mut writer = lossy.losing("fence", open_group(fixture, &*broker, GROUP)).await.writer;

    assert_eq!(commit(&mut *former, set("former")).await, CommitOutcome::Fenced);
    assert_eq!(lossy.losing("commit", commit(&mut *writer, set("a"))).await, CommitOutcome::Committed);
    // Another commit follows one with an unknown outcome. The store must not take it for a repetition.
    assert_eq!(lossy.losing("commit", writer.commit(set("b").into())).await, CommitOutcome::Unknown);
    assert_eq!(commit(&mut *writer, set("c")).await, CommitOutcome::Committed);

    let stored = contents(&open_group(fixture, &*broker, GROUP).await);
    assert_eq!(stored.iter().map(|(_, key, _)| key).collect::<Vec<_>>(), ["a", "b", "c"]);
}

pub async fn the_largest_record_key_and_value_are_stored(fixture: &Fixture) {
    let Handles { log, state, .. } = fixture.open().await;
    let bytes = Bytes::from((0..=255).collect::<Vec<u8>>().repeat(VALUE_BYTES_MAX / 256 + 1));
    let record = bytes.slice(..VALUE_BYTES_MAX);
    let (key, value) = (record.slice(..KEY_BYTES_MAX), record.slice(KEY_BYTES_MAX..));
    let largest = StateWrite { partition: PARTITION, key: key.clone(), value: Some(value.clone()) };

    let too_large = within("append", start_append(&*log, PARTITION, bytes)).await;
    append(&*log, PARTITION, record.clone()).await;
    let outcome = commit(&mut *open_group(fixture, &*state, GROUP).await.writer, vec![largest]).await;

    assert!(matches!(too_large, Ok(Err(AppendError::Refused { .. }))), "{too_large:?}");
    assert!(read_to_end(&mut *log.reader(PARTITION, 0)).await.0[0].bytes == record);
    assert_eq!(outcome, CommitOutcome::Committed);
    assert!(
        open_group(fixture, &*state, GROUP).await.entries
            == [StateEntry { partition: PARTITION, key, value }]
    );
}

pub async fn a_large_state_is_loaded_completely(fixture: &Fixture) {
    let state = fixture.open().await.state;
    let entry = |number| (PARTITION.0, format!("{number:05}'\"\\\0\r\n;%s"), format!("{number:500}"));
    let expected: Vec<_> = (0..12_000).map(entry).collect();
    let writes: Vec<_> = expected.iter().map(|(_, key, value)| write(PARTITION, key, value)).collect();

    let outcome = commit(&mut *open_group(fixture, &*state, GROUP).await.writer, writes).await;

    assert_eq!(outcome, CommitOutcome::Committed);
    let opened = open_group(fixture, &*state, GROUP).await;
    assert!(contents(&opened) == expected, "{} entries", opened.entries.len());
    assert!(opened.stored_ms[&PARTITION] > 1_600_000_000_000);
}
