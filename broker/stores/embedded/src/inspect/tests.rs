use super::super::fixture::{PARTITION, Scene, append, start};
use super::super::*;
use super::*;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use tidemill_store::logs::StreamName;

/// Some segments of a log that is closed.
pub(super) fn closed_log() -> Scene {
    let scene = Scene::with_segments_of(1_000);
    let log = scene.open();
    for number in 0..40_u8 {
        append(&*log, PARTITION, &[number; 90]);
    }
    drop(log);
    assert!(scene.segments().len() > 3);
    scene
}

pub(super) fn check(scene: &Scene) -> Report {
    Inspection::open(&scene.data()).unwrap().check().unwrap()
}

pub(super) fn condition(report: &Report, path: &Path) -> (Condition, String) {
    let file = report.files.iter().find(|file| file.path == path).expect("every file is in the report");
    (file.condition, file.notes.join("; "))
}

pub(super) fn dump(scene: &Scene, selection: Selection) -> (Vec<DumpedRecord>, Vec<Damage>) {
    let (mut records, mut damages) = (Vec::new(), Vec::new());
    let tell = &mut |dumped| {
        match dumped {
            Dumped::Record(record) => records.push(record),
            Dumped::Damage(damage) => damages.push(damage),
        }
        ControlFlow::Continue(())
    };
    Inspection::open(&scene.data()).unwrap().dump(selection, tell).unwrap();
    (records, damages)
}

fn offsets(records: &[DumpedRecord]) -> Vec<u64> {
    records.iter().map(|record| record.offset).collect()
}

pub(super) fn flip(path: &Path, position: u64) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[usize::try_from(position).unwrap()] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

/// Every file below `directory` with its content.
pub(super) fn snapshot(directory: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(snapshot(&path));
            files.insert(path, None);
        } else {
            files.insert(path.clone(), Some(std::fs::read(&path).unwrap()));
        }
    }
    files
}

#[test]
fn a_log_that_was_closed_is_fine_and_stays_as_it_is() {
    let scene = closed_log();
    let before = snapshot(&scene.data());

    let report = check(&scene);
    let (records, damages) = dump(&scene, Selection::default());

    assert!(report.is_fine());
    assert!(report.files.iter().all(|file| file.condition == Condition::Whole), "{report:?}");
    assert_eq!((report.records, report.copies), (40, 0));
    let partition = report.partitions[1];
    assert_eq!((partition.floor, partition.end), (0, 40));
    assert_eq!(offsets(&records), (0..40).collect::<Vec<_>>());
    assert!(records.iter().all(|record| record.bytes[0] == u8::try_from(record.offset).unwrap()));
    assert_eq!(damages, []);
    assert!(snapshot(&scene.data()) == before);
}

#[tokio::test]
async fn the_logs_of_streams_are_checked_too() {
    let scene = closed_log();
    let opened = scene.open();
    let id = LogId::Stream(StreamName::parse("orders").unwrap());
    let stream = Arc::clone(&opened.storage).open_log(id.clone()).await.unwrap();
    stream.admit(PARTITION);
    for number in 0..3_u8 {
        append(&*stream, PARTITION, &[number; 90]);
    }
    drop((stream, opened));
    let segment = segment_path(&log_directory(&scene.data(), &id), 1);

    let report = check(&scene);
    flip(&segment, 150);
    let damaged = check(&scene);

    assert!(report.is_fine(), "{report:?}");
    assert_eq!((report.records, report.partitions[1].end), (43, 40));
    assert_eq!((report.streams[0].name.as_str(), report.streams[0].partitions[1].end), ("orders", 3));
    assert_eq!(condition(&damaged, &segment).0, Condition::Damaged);
    assert_eq!(damaged.files.iter().filter(|file| file.condition == Condition::Damaged).count(), 1);
}

#[test]
fn damage_is_named_by_segment_and_byte_and_passed_over() {
    let first = format::SegmentHeader::length_max(3) as u64;
    for number in [1, 2] {
        let scene = closed_log();
        let path = scene.segment(number);
        flip(&path, first + 30);

        let report = check(&scene);
        let (records, damages) = dump(&scene, Selection::default());

        assert!(!report.is_fine());
        let (found, note) = condition(&report, &path);
        assert_eq!(found, Condition::Damaged);
        assert!(note.contains(&format!("corrupt at byte {first}: checksum mismatch")), "{note}");
        assert_eq!(records.len(), 39);
        assert_eq!(damages.len(), 1);
        assert_eq!((&damages[0].path, damages[0].begin), (&path, first));
        assert!(!condition(&report, &scene.segment(3)).1.contains("corrupt"), "{report:?}");
    }
}

#[test]
fn damage_in_the_last_segment_is_told_although_the_broker_refuses_it() {
    let scene = closed_log();
    let path = scene.segments().pop().unwrap();
    let log = scene.open();
    log.append_many(3, &[1; 50]);
    drop(log);
    let first = format::SegmentHeader::length_max(3) as u64;
    flip(&path, first + 12);
    assert!(scene.try_open().is_err());

    let report = check(&scene);

    assert_eq!(condition(&report, &path).0, Condition::Damaged);
    assert!(condition(&report, &path).1.contains(&format!("corrupt at byte {first}")));
    assert!(dump(&scene, Selection::default()).0.len() >= 40);
}

#[test]
fn a_torn_tail_is_fine_told_and_not_dumped() {
    let scene = closed_log();
    let path = scene.segments().pop().unwrap();
    let whole = std::fs::metadata(&path).unwrap().len();
    let mut bytes = std::fs::read(&path).unwrap();
    bytes.extend_from_slice(&bytes.clone()[bytes.len() - 60..bytes.len() - 3]);
    std::fs::write(&path, bytes).unwrap();

    let report = check(&scene);

    assert!(report.is_fine());
    let (found, note) = condition(&report, &path);
    assert_eq!(found, Condition::Unfinished);
    assert!(
        note.contains(&format!("torn tail: the batch at byte {whole} is incomplete; 57 bytes")),
        "{note}"
    );
    let (records, damages) = dump(&scene, Selection::default());
    assert_eq!((records.len(), damages.len()), (40, 0));
}

#[test]
fn indexes_segments_and_other_files_that_are_missing_wrong_or_foreign_are_told() {
    let scene = closed_log();
    let index = |number| scene.segment(number).with_extension("index");
    std::fs::remove_file(index(1)).unwrap();
    let lists = std::fs::metadata(index(2)).unwrap().len() - 1;
    flip(&index(2), lists);
    let unfinished = scene.segment(99).with_extension("new");
    std::fs::write(&unfinished, b"").unwrap();

    let report = check(&scene);
    assert_eq!(condition(&report, &index(1)).0, Condition::Unfinished);
    let (found, note) = condition(&report, &index(2));
    assert_eq!(found, Condition::Damaged);
    assert!(note.contains("the run of partition 1 from offset"), "{note}");
    assert_eq!(condition(&report, &unfinished).0, Condition::Unfinished);

    let foreign = scene.data().join("log/notes.txt");
    std::fs::write(&foreign, b"").unwrap();
    std::fs::remove_file(scene.segment(2)).unwrap();
    std::fs::remove_file(scene.data().join("partitioning")).unwrap();
    std::fs::remove_dir_all(scene.data().join("state")).unwrap();
    let report = check(&scene);
    assert_eq!(condition(&report, &foreign).0, Condition::Foreign);
    assert_eq!(condition(&report, &scene.data().join("partitioning")).0, Condition::Damaged);
    assert_eq!(condition(&report, &scene.data().join("state")).0, Condition::Damaged);
    assert!(condition(&report, &scene.data().join("log")).1.contains("segment 2 is missing"));
    assert!(condition(&report, &scene.segment(3)).1.contains("partition 1 continues at offset"));
    assert_eq!(condition(&report, &index(2)).0, Condition::Unfinished);
    assert!(!dump(&scene, Selection::default()).0.is_empty());
}

#[test]
fn a_log_that_a_broker_uses_is_left_alone_and_a_broker_cannot_start_meanwhile() {
    let scene = closed_log();
    let log = scene.open();

    let refused = Inspection::open(&scene.data()).unwrap_err().to_string();

    assert!(refused.ends_with(&format!("is in use by process {}", std::process::id())), "{refused}");
    drop(log);
    let inspection = Inspection::open(&scene.data()).unwrap();
    assert!(DataDirectory::lock(&scene.data()).is_err());
    assert!(Inspection::open(&scene.data()).is_ok(), "two may look");
    drop(inspection);
}

#[test]
fn a_directory_without_a_log_is_refused_and_not_made() {
    let temporary = tempfile::tempdir().unwrap();
    let missing = temporary.path().join("missing");

    assert!(Inspection::open(&missing).unwrap_err().to_string().contains("cannot be read"));
    assert!(!missing.exists());
    let refused = Inspection::open(temporary.path()).unwrap_err().to_string();
    assert!(refused.contains("not the data directory"), "{refused}");
    assert_eq!(snapshot(temporary.path()), BTreeMap::new());
}

#[test]
fn a_partition_that_the_log_does_not_have_is_refused_with_those_that_it_has() {
    let scene = closed_log();
    let ask = |partition| {
        let selection = Selection { partition: Some(Partition(partition)), from: 0 };
        let inspection = Inspection::open(&scene.data()).unwrap();
        inspection.dump(selection, &mut |_| ControlFlow::Continue(())).map_err(|error| error.to_string())
    };
    let refused = Err("partition 3 does not exist; valid partitions are 0 to 2".to_owned());

    assert_eq!(ask(2), Ok(()));
    assert_eq!(ask(3), refused);
    std::fs::remove_file(scene.data().join("partitioning")).unwrap();
    assert_eq!(ask(3), refused);
}

#[test]
fn a_broker_that_starts_where_there_was_nothing_to_lock_is_noticed() {
    let scene = closed_log();
    std::fs::remove_file(scene.data().join("lock")).unwrap();
    let inspection = Inspection::open(&scene.data()).unwrap();
    assert!(inspection.check().is_ok());

    let started = scene.open();

    let refused = inspection.check().unwrap_err().to_string();
    assert!(refused.contains("is in use by process"), "{refused}");
    drop(started);
}

#[tokio::test]
async fn a_dump_has_each_record_once_also_those_that_were_copied_and_none_that_was_trimmed() {
    let scene = Scene::with_segments_of(1_000);
    let log = scene.open();
    let slow = Partition(2);
    for _ in 0..3 {
        append(&*log, slow, b"needed for long");
    }
    while log.storage.metrics().copied_bytes.get() == 0 {
        let offset = append(&*log, PARTITION, &[7; 90]);
        log.trim(PARTITION, offset + 1).await.unwrap();
    }
    append(&*log, slow, b"the last one");
    log.trim(slow, 1).await.unwrap();
    // Written and never told: the next start keeps it.
    let kept = start(&*log, PARTITION, b"kept").recv().unwrap().unwrap();
    drop(log);

    let report = check(&scene);
    let (records, _) = dump(&scene, Selection::default());

    assert!(report.is_fine(), "{report:?}");
    assert!(report.copies >= 2, "{report:?}");
    let of_slow: Vec<_> = records.iter().filter(|record| record.partition == slow).cloned().collect();
    let mut seen = offsets(&of_slow);
    seen.sort_unstable();
    assert_eq!(seen, [1, 2, 3]);
    assert_eq!(records.len(), 4);
    let selection = Selection { partition: Some(PARTITION), from: kept };
    assert_eq!(offsets(&dump(&scene, selection).0), [kept]);
    let selection = Selection { partition: Some(slow), from: 3 };
    assert_eq!(offsets(&dump(&scene, selection).0), [3]);
}
