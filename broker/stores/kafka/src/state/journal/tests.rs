use super::format::{PartitionSet, decode_commit, decode_writes};
use super::*;
use crate::state::marker;

const GROUP: [Partition; 2] = [Partition(1), Partition(9)];

fn write(key: impl Into<Bytes>, value: impl Into<Bytes>) -> StateWrite {
    StateWrite { partition: GROUP[1], key: key.into(), value: Some(value.into()) }
}

fn after_checkpoint() -> (Journal, Vec<StateWrite>) {
    let mut journal =
        Journal::new(Replay { partitions: PartitionSet::of(&GROUP), ..Replay::default() }, 0xab);
    let checkpoint = journal.checkpoint(&[]);
    journal.confirm_checkpoint();
    (journal, checkpoint)
}

#[test]
fn version_1_is_loaded_and_its_records_are_deleted() {
    let checkpoint = b"\0J\x01\x02\x02\0\0\0\0\0\0\xab\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0";
    let key = b"\0J\x01\x02\x02\0\0\0\0\0\0\xab\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0";
    let mut scans = GROUP.map(|partition| (partition, Scan::default()));
    for (_, scan) in &mut scans {
        scan.take(258, CHECKPOINT_KEY, Some(checkpoint), 0);
    }
    scans[0].1.take(259, key, Some(b"\x02\x01\0\0\0\0\0\0\x09\x01k\x01\x01v\x09\x01d\0"), 0);

    let replay = Replay::of(&GROUP, &scans.into()).unwrap();

    assert!(!replay.has_gap);
    let writes = Journal::new(replay, 1).checkpoint(&[]);
    assert_eq!(writes[..2], [StateWrite { value: None, ..write("d", "") }, write("k", "v")]);
    assert_eq!(writes[4..], [StateWrite { partition: GROUP[0], key: key[..].into(), value: None }]);
}

#[test]
fn version_2_keeps_its_bytes() {
    let (mut journal, _) = after_checkpoint();
    let writes = [write("k", "v"), StateWrite { value: None, ..write("d", "") }];
    journal.record(&[], 0).unwrap();
    let checkpoint = journal.checkpoint(&[]);
    journal.confirm_checkpoint();

    let Record { key, value } = journal.record(&writes, 258).unwrap();

    let stored = b"\0J\x02\x02\x02\0\0\0\0\0\0\xab\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\xab\0\0\0\0\0\0\0\0\x01";
    assert_eq!(checkpoint[1], write("\x02\0checkpoint", &stored[..]));
    assert_eq!(Checkpoint::decode(&stored[..].into()).unwrap().keys.as_ref(), Some(&journal.keys));
    assert_eq!(key, &b"\0J\x02\x02\x02\0\0\0\0\0\0\xab\0\0\0\0\0\0\0\0\0\x01\0\0\0\0\0"[..]);
    assert_eq!(
        value,
        &b"\xab\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x02\x01\0\0\0\0\0\0\x09\x01k\x01\x01v\x09\x01d\0"[..]
    );
    let decode = |value| {
        let (id, rest) = decode_commit(RecordKey::decode(&key).unwrap(), value)?;
        decode_writes(rest).map(|writes| (id, writes))
    };
    assert!(decode(value.slice(..value.len() - 1)).is_err());
    assert_eq!(decode(value), Ok((journal.last, (258, writes.to_vec()))));
    assert!(StateKey::is_foreign(&key) && marker::owner_since(&key, 1).is_none());
    assert!(!StateKey::is_foreign(CHECKPOINT_KEY) && StateKey::decode(CHECKPOINT_KEY.into()).is_err());
}

#[test]
fn each_limit_causes_a_checkpoint() {
    for (keys, bytes, records) in [(1, 1, 1_024), (64, 1, 64), (1, 100_000, 20), (1, 200_000, 0)] {
        let (mut journal, _) = after_checkpoint();
        let is_record = |offset: &i64| {
            let writes: Vec<_> =
                (0..keys).map(|key| write(format!("{offset}/{key}"), vec![0; bytes])).collect();
            journal.record(&writes, *offset).is_some()
                && journal.confirm(offset + 1, *offset) == Verdict::Committed
        };

        assert_eq!((0..2_000).take_while(is_record).count(), records);
        assert_eq!(journal.checkpoint(&[]).iter().filter(|write| write.value.is_none()).count(), records);
    }
}

#[test]
fn the_first_write_of_a_stamped_key_is_a_checkpoint() {
    let (mut journal, _) = after_checkpoint();
    let writes = [write(stamped_key(GROUP[1]), "owner")];

    assert!(journal.record(&writes, 0).is_none());
    journal.checkpoint(&writes);
    journal.confirm_checkpoint();
    assert!(journal.record(&writes, 0).is_some());
}

#[test]
fn a_partition_without_its_checkpoint_is_a_loss_and_gets_no_journal_record() {
    for is_complete in [true, false] {
        let (mut journal, checkpoint) = after_checkpoint();
        let record = journal.record(&[write("k", "v")], 0).unwrap();
        let mut scans = GROUP.map(|partition| (partition, Scan::default()));
        for (_, scan) in &mut scans[..=usize::from(is_complete)] {
            scan.take(0, CHECKPOINT_KEY, checkpoint[0].value.as_deref(), 5);
        }
        scans[0].1.take(1, &record.key, Some(&record.value), 7);

        let replay = Replay::of(&GROUP, &scans.into()).unwrap();

        assert_eq!((replay.has_gap, replay.changes.len()), (!is_complete, is_complete.into()));
        assert_eq!(replay.stored_ms.get(&GROUP[1]), is_complete.then_some(&7));
    }
}
