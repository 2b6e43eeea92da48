use super::*;
use crate::KafkaSettings;
use crate::clients::SharedClients;
use crate::consumers::ConsumerSettings;
use crate::log::KafkaLog;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use tidemill_kafka::Isolation;
use tidemill_store::Log;

struct Scene {
    log: KafkaLog,
    source: Arc<Source>,
    _cluster: MockCluster<'static, DefaultProducerContext>,
}

impl Scene {
    fn new() -> Self {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("t.log", 2, 1).unwrap();
        let settings = Arc::new(KafkaSettings::of_mock(&cluster.bootstrap_servers()));
        let clients = Arc::new(SharedClients::connect(Arc::clone(&settings)).unwrap());
        let log = KafkaLog::start(&settings, "t.log".to_owned(), Arc::clone(&clients)).unwrap();
        log.release();
        let reading = ConsumerSettings {
            topic: "t.log".to_owned(),
            role: "test",
            isolation: Isolation::Uncommitted,
            fetch_wait: Duration::from_millis(20),
        };
        let source = Arc::new(Source::new(&settings, clients, reading, log.closings()));
        Self { log, source, _cluster: cluster }
    }

    async fn append(&self, partition: Partition, text: &'static [u8]) {
        let (answer, answered) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| drop(answer.send(result)));
        self.log.append(partition, &mut |_| Bytes::from_static(text), done);
        answered.await.unwrap().unwrap();
    }
}

async fn read(reader: &mut KafkaReader) -> Vec<Bytes> {
    loop {
        if let ReadEvent::Records(records) = reader.next().await.unwrap() {
            return records.into_iter().map(|record| record.bytes).collect();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_whose_consumer_has_lost_the_partition_goes_on_in_another_one() {
    let scene = Scene::new();
    let (mut reader, mut neighbour) =
        (scene.source.reader(Partition(0), 0), scene.source.reader(Partition(1), 0));
    for reader in [&mut reader, &mut neighbour] {
        assert_eq!(reader.next().await, Ok(ReadEvent::End(0)));
    }

    reader.slot.with(|taken| taken.attachment.lose_partition()).unwrap();
    scene.append(Partition(0), b"lost").await;
    let found = read(&mut reader).await;
    scene.append(Partition(1), b"kept").await;

    assert_eq!(found, ["lost"]);
    assert_eq!(scene.source.metrics().consumers_replaced.get(), 1);
    assert_eq!(read(&mut neighbour).await, ["kept"]);
}

#[test]
fn a_consumer_is_lost_when_kafka_has_more_time_and_again_and_nothing_comes() {
    let began = Instant::now();
    let at = |seconds| began + Duration::from_secs(seconds);
    let mut detector = StallDetector::default();
    detector.advance_to(7);

    assert_eq!(detector.check_progress(at(0), 7, 1), FetchProgress::CaughtUp);
    assert_eq!(detector.check_progress(at(2), 9, 1), FetchProgress::Lagging);
    assert_eq!(detector.check_progress(at(3), 9, 1), FetchProgress::Stalled(at(2)));
    assert_eq!(
        detector.check_progress(at(4), 9, 2),
        FetchProgress::Lagging,
        "the next consumer has more time"
    );
    assert_eq!(detector.check_progress(at(5), 9, 2), FetchProgress::Lagging);
    assert_eq!(detector.check_progress(at(6), 9, 2), FetchProgress::Stalled(at(2)), "nothing has come since");
    detector.advance_to(8);
    assert_eq!(detector.check_progress(at(7), 9, 1), FetchProgress::Lagging, "something came");
}
