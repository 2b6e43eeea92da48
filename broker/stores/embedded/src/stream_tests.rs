//! Behavior specific to stream logs: offset skips, reserved disk space and deletion.

use super::fixture::{OpenScene, PARTITION, Scene, append, read_all, start, texts, until};
use super::inspect::Inspection;
use super::*;
use tidemill_store::{AppendError, Bounds, LEAP, ReadEvent};

fn name() -> StreamName {
    StreamName::parse("chat.7").unwrap()
}

async fn open(scene: &Scene) -> (OpenScene, Arc<dyn Log>) {
    let cluster = scene.open();
    let stream = Arc::clone(&cluster.storage).open_stream(name(), 2).await.unwrap();
    (cluster, stream)
}

/// Opens the stream and does what its owners do.
async fn load(scene: &Scene) -> (OpenScene, Arc<dyn Log>) {
    let (cluster, stream) = open(scene).await;
    for partition in [Partition(0), PARTITION] {
        stream.local_recovery().unwrap().skip_unsynced(partition, 0).await.unwrap();
        stream.admit(partition);
    }
    (cluster, stream)
}

#[tokio::test]
async fn offsets_that_a_power_cut_took_are_not_used_again_although_this_run_syncs() {
    let mut scene = Scene::new();
    scene.durability = Durability::None;
    let (cluster, stream) = load(&scene).await;
    assert_eq!(append(&*stream, PARTITION, b"kept"), 0);
    let segment = segment::segment_path(&scene.data().join("streams/chat.7"), 1);
    let on_disk = std::fs::read(&segment).unwrap();
    append(&*stream, PARTITION, b"lost");
    drop((cluster, stream));
    std::fs::write(&segment, on_disk).unwrap();
    scene.durability = Durability::Fsync;
    // A run that ends before its leap leaves it to the next.
    drop(open(&scene).await);

    let (cluster, stream) = open(&scene).await;
    let early = start(&*stream, PARTITION, b"new");
    let mut reader = stream.reader(PARTITION, 1);
    assert_eq!(reader.next().await, Ok(ReadEvent::End(1)));
    for partition in [PARTITION, PARTITION, Partition(0)] {
        stream.local_recovery().unwrap().skip_unsynced(partition, 2).await.unwrap();
    }
    assert_eq!(reader.next().await, Ok(ReadEvent::End(2 + LEAP)));
    stream.admit(PARTITION);

    assert_eq!(early.recv().unwrap(), Ok(2 + LEAP));
    assert_eq!(cluster.storage.metrics().lost_offsets.get(), 0);
    drop((cluster, stream));
    let (_cluster, stream) = load(&scene).await;
    assert_eq!(append(&*stream, PARTITION, b"next"), 3 + LEAP, "the last run could lose nothing");
    assert_eq!(texts(&*stream, PARTITION).await, ["kept", "new", "next"]);
}

#[tokio::test]
async fn a_position_before_leaps_stays_in_range_when_the_segments_around_them_are_gone() {
    let mut scene = Scene::with_segments_of(4_096);
    scene.durability = Durability::None;
    for _ in 0..2 {
        drop(load(&scene).await);
    }
    let (cluster, stream) = load(&scene).await;
    append(&*stream, PARTITION, b"quiet");
    while segment::segment_path(&scene.data().join("streams/chat.7"), 5).exists() {
        let offset = append(&*stream, Partition(0), &[0; 5_000]);
        stream.trim(Partition(0), offset + 1).await.unwrap();
    }
    drop((cluster, stream));

    let report = Inspection::open(&scene.data()).unwrap().check().unwrap();
    let (_cluster, stream) = load(&scene).await;

    assert_eq!(stream.bounds(PARTITION).await, Ok(Bounds { start: 0, end: 3 * LEAP + 1 }));
    assert_eq!(texts(&*stream, PARTITION).await, ["quiet"]);
    assert!(report.is_fine(), "{report:?}");
}

#[tokio::test]
async fn on_a_disk_that_runs_short_a_stream_waits_and_is_trimmed_while_sessions_go_on() {
    let scene = Scene::new();
    let (cluster, stream) = load(&scene).await;
    append(&*stream, PARTITION, b"old");
    scene.disk.plan.lock().available = Some(255 << 20);

    let waiting = start(&*stream, PARTITION, b"new");
    until(|| stream.is_congested()).await;
    stream.trim(PARTITION, 1).await.unwrap();
    append(&*cluster, PARTITION, b"of a session");

    assert!(waiting.try_recv().is_err());
    assert_eq!(cluster.storage.troubles()[0].reason, "stream chat.7: the disk is full");
    scene.disk.plan.lock().available = Some(256 << 20);
    assert_eq!(waiting.recv().unwrap(), Ok(1));
    assert_eq!(read_all(&*stream, PARTITION, 1).await.len(), 1);
}

#[tokio::test]
async fn a_stream_that_waits_for_space_is_deleted_with_what_a_crash_left_of_it() {
    let scene = Scene::new();
    let (cluster, stream) = load(&scene).await;
    std::fs::create_dir_all(scene.data().join("streams/chat.7.deleted/left")).unwrap();
    scene.disk.plan.lock().available = Some(255 << 20);
    let waiting = start(&*stream, PARTITION, b"x");

    Arc::clone(&cluster.storage).delete_stream(name()).await.unwrap();

    assert_eq!(waiting.recv().unwrap(), Err(AppendError::Closed));
    assert_eq!(std::fs::read_dir(scene.data().join("streams")).unwrap().count(), 0);
}

#[tokio::test]
async fn after_a_clean_stop_the_records_around_a_corrupt_one_are_kept_although_they_were_not_synced_one_by_one()
 {
    let mut scene = Scene::new();
    scene.durability = Durability::None;
    let (cluster, stream) = load(&scene).await;
    for text in ["before", "corrupt", "after"] {
        append(&*stream, PARTITION, text.as_bytes());
    }
    cluster.storage.close().await;
    drop((cluster, stream));
    let segment = segment::segment_path(&scene.data().join("streams/chat.7"), 1);
    let mut bytes = std::fs::read(&segment).unwrap();
    let at = bytes.windows(7).position(|window| window == b"corrupt").unwrap();
    bytes[at] ^= 1;
    std::fs::write(&segment, bytes).unwrap();

    assert!(!Inspection::open(&scene.data()).unwrap().check().unwrap().is_fine());
    let (_cluster, stream) = open(&scene).await;

    for (offset, is_intact) in [(0, true), (1, false), (2, true)] {
        let read = stream.reader(PARTITION, offset).next().await;
        assert_eq!(matches!(read, Ok(ReadEvent::Records(_))), is_intact, "{read:?}");
    }
}
