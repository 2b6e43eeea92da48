use super::*;
use bytes::Bytes;
use proptest::prelude::*;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use tidemill_core::message::Message;
use tidemill_core::packet::{PublishProperties, QoS};
use tidemill_core::stream::entry::Entry;
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::topic::TopicName;

const PARTITION: Partition = Partition(3);
const MS: u64 = 1_800_000_000_000;

struct Site {
    folder: tempfile::TempDir,
}

impl Site {
    fn new() -> Self {
        Self { folder: tempfile::tempdir().unwrap() }
    }

    fn archive(&self) -> Archive {
        let url = format!("file://{}/old messages/", self.folder.path().display());
        Archive::new(&StreamArchive { url, ..StreamArchive::default() }, "cluster", "chat")
    }

    fn path(&self, file: impl ToString) -> PathBuf {
        self.folder.path().join("old messages/cluster/chat/partition=3").join(file.to_string())
    }

    async fn write(&self, run: Run) -> Segment {
        let segment = segment_of(run.offsets.clone());
        let runs = vec![Arc::default(), Arc::new(run)];
        Segment { seal: self.archive().write(PARTITION, segment.name, runs).await.unwrap(), ..segment }
    }

    async fn read(&self, segment: &Segment, offset: Offset) -> Result<Run, ArchiveError> {
        self.archive().read(PARTITION, segment, Place::At(offset)).await
    }
}

fn segment_of(offsets: Range<Offset>) -> Segment {
    let name = SegmentName { first: offsets.start, end: offsets.end, epoch: 1, identity: 2, number: 3 };
    Segment { name, seal: Seal { bytes: 100, checksum: 0 }, messages: 0, last: Timestamp::default() }
}

/// Each bit of `shape` changes one field.
fn entry(offset: Offset, shape: u16, payload: impl Into<Bytes>) -> Entry {
    let has = |bit: u16| shape >> bit & 1 == 1;
    let user =
        [("deliveries", "3"), ("ü", ""), ("ü", "again")].map(|(name, value)| (name.into(), value.into()));
    let properties = PublishProperties {
        payload_is_utf8: has(1).then_some(has(2)),
        message_expiry_secs: has(3).then_some(u32::MAX),
        content_type: has(4).then(|| "text/plain".into()),
        response_topic: has(5).then(|| "answers".into()),
        correlation_data: has(6).then(|| vec![0, 255].into()),
        user_properties: user.into_iter().filter(|_| has(7)).collect(),
        ..PublishProperties::default()
    };
    let message = Message {
        topic: TopicName::parse(format!("chat/{}", "é".repeat(usize::from(shape % 90)))).unwrap(),
        payload: payload.into(),
        qos: QoS::from_number((shape % 3) as u8).unwrap(),
        retain: has(8),
        properties: has(0).then(|| Box::new(properties)),
        publisher: if has(9) { "phone" } else { "" }.into(),
        publish_time_ms: if has(10) { u64::MAX } else { MS - 1 },
        skips_group_queues: false,
    };
    Entry { offset, timestamp: Timestamp::new(MS + offset, offset, PARTITION, 5), message: Arc::new(message) }
}

fn small_run() -> Run {
    Run { offsets: 5..20, entries: vec![entry(7, 0, ""), entry(8, 1, "hi"), entry(12, 1_023, vec![0, 255])] }
}

/// Messages at 10, 20 and so on, two for each row group.
fn large_run(groups: u64) -> Run {
    let payload = Bytes::from(vec![7; 2 << 20]);
    let entries = (1..=groups * 2).map(|number| entry(number * 10, 0, payload.clone())).collect();
    Run { offsets: 0..1_000, entries }
}

fn behind(outcome: Result<Run, ArchiveError>) -> Option<Offset> {
    if let Err(ArchiveError::Damaged { behind, .. }) = outcome { Some(behind) } else { None }
}

proptest! {
    #[test]
    fn every_message_comes_back_as_it_was(rows in prop::collection::vec(any::<(u16, Vec<u8>)>(), 1..20)) {
        let entries = (0..).zip(rows).map(|(row, (shape, payload))| entry(row * row, shape, payload));
        let run = Run { offsets: 0..400, entries: entries.collect() };

        let (file, seal) = segment::writer::write(0..400, &[Arc::new(run.clone())]).unwrap();

        let groups = file.slice(..file.len() - Footer::length(&file).unwrap());
        let read = segment::reader::read(&Footer::parse(&file, seal).unwrap(), 0, groups);
        prop_assert_eq!(read.unwrap(), run);
    }
}

#[tokio::test]
async fn row_groups_cover_all_offsets_and_are_found_by_offset_and_time() {
    let (site, run) = (Site::new(), large_run(3));
    let (segment, archive) = (site.write(run.clone()).await, site.archive());
    let after = |index: usize| Place::After(run.entries[index].timestamp);

    for (places, offsets, rows) in [
        ([Place::At(0), Place::At(29), after(0)], 0..30, 0..2),
        ([Place::At(30), after(1), after(2)], 30..50, 2..4),
        ([Place::At(50), Place::At(1_000), after(5)], 50..1_000, 4..6),
    ] {
        for place in places {
            let read = archive.read(PARTITION, &segment, place).await.unwrap();
            assert!(read.offsets == offsets && read.entries == run.entries[rows.clone()], "{place:?}");
        }
    }
}

#[tokio::test]
async fn a_footer_that_is_longer_than_the_first_request_is_read() {
    let site = Site::new();
    let segment = site.write(large_run(36)).await;
    assert!(Footer::length(&fs::read(site.path(segment.name)).unwrap()).unwrap() as u64 > TAIL_BYTES);

    assert_eq!(site.read(&segment, 999).await.unwrap().offsets, 710..1_000);
}

#[tokio::test]
async fn a_segment_without_messages_still_covers_its_offsets() {
    let (site, run) = (Site::new(), Run { offsets: 4..9, entries: Vec::new() });

    let segment = site.write(run.clone()).await;

    assert_eq!(site.read(&segment, 5).await, Ok(run));
}

#[tokio::test]
async fn damage_at_any_byte_is_noticed() {
    let site = Site::new();
    let segment = site.write(small_run()).await;
    let file = fs::File::options().write(true).open(site.path(segment.name)).unwrap();

    for (position, byte) in (0..).zip(fs::read(site.path(segment.name)).unwrap()) {
        file.write_all_at(&[byte ^ 1 << (position % 8)], position).unwrap();
        assert_eq!(behind(site.read(&segment, 5).await), Some(20), "byte {position}");
        file.write_all_at(&[byte], position).unwrap();
    }
    assert_eq!(site.read(&segment, 5).await, Ok(small_run()));
    for length in [segment.seal.bytes + 1, segment.seal.bytes - 1, 0] {
        file.set_len(length).unwrap();
        assert_eq!(behind(site.read(&segment, 5).await), Some(20), "length {length}");
    }
}

#[tokio::test]
async fn damage_in_one_row_group_spares_the_next() {
    let site = Site::new();
    let segment = site.write(large_run(2)).await;

    fs::File::options().write(true).open(site.path(segment.name)).unwrap().write_all_at(b"rot", 30).unwrap();

    assert_eq!(behind(site.read(&segment, 0).await), Some(30));
    assert_eq!(site.read(&segment, 30).await.unwrap().entries.len(), 2);
}

#[tokio::test]
async fn a_missing_file_is_damage_but_a_missing_folder_is_an_outage_and_is_not_made_anew() {
    let site = Site::new();
    let (segment, archive) = (site.write(small_run()).await, site.archive());
    archive.expect_segments();

    fs::remove_file(site.path(segment.name)).unwrap();
    assert_eq!(behind(site.read(&segment, 5).await), Some(20));

    fs::remove_dir_all(site.folder.path().join("old messages/cluster")).unwrap();
    assert!(archive.write(PARTITION, segment.name, Vec::new()).await.is_err());
    assert!(archive.list(PARTITION).await.is_err());
    assert!(archive.delete(PARTITION, "file").await.is_err());
    assert!(matches!(site.read(&segment, 5).await, Err(ArchiveError::Unavailable { .. })));
}

#[tokio::test]
async fn what_is_left_of_an_upload_is_listed_and_can_be_deleted() {
    let site = Site::new();
    let archive = site.archive();
    assert_eq!(archive.list(PARTITION).await, Ok(Vec::new()));
    let name = site.write(small_run()).await.name;
    fs::write(site.path(format!("{name}.tmp")), "half").unwrap();

    let listed = archive.list(PARTITION).await.unwrap();
    for Listed { file, .. } in listed.iter().chain(&listed) {
        assert_eq!(SegmentName::parse(file), Some(name));
        archive.delete(PARTITION, file).await.unwrap();
    }

    assert_eq!((listed.len(), archive.list(PARTITION).await), (2, Ok(Vec::new())));
}

#[tokio::test]
async fn a_file_of_format_1_is_read() {
    let site = Site::new();
    let segment = Segment { seal: Seal { bytes: 2101, checksum: 17908698879169400860 }, ..segment_of(5..20) };
    fs::create_dir_all(site.path("")).unwrap();

    fs::write(site.path(segment.name), include_bytes!("segment/format-1.parquet")).unwrap();

    assert_eq!(site.read(&segment, 5).await, Ok(small_run()));
}

#[tokio::test(start_paused = true)]
async fn a_store_that_says_nothing_is_given_up_within_eight_seconds() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let keys = tempfile::NamedTempFile::new().unwrap();
    fs::write(&keys, "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=hush").unwrap();
    let config = StreamArchive {
        url: "s3://bucket".into(),
        endpoint: Some(format!("http://{}", silent.local_addr().unwrap())),
        region: None,
        credentials_file: Some(keys.path().into()),
    };
    let (archive, started) = (Archive::new(&config, "cluster", "chat"), tokio::time::Instant::now());

    let outcome = archive.read(PARTITION, &segment_of(0..1), Place::At(0)).await;

    assert!(matches!(outcome, Err(ArchiveError::Unavailable { .. })), "{outcome:?}");
    assert!(started.elapsed().as_secs() < 8);
    assert!(!format!("{archive:?}").contains("hush"));
}
