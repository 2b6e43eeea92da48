use super::*;
use bytes::Bytes;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use std::sync::mpsc;
use std::time::Duration;
use tidemill_contract::config::KafkaProducer::{self, Librdkafka, Native};
use tidemill_core::partition::Offset;
use tidemill_kafka::SHARED_REQUEST_BYTES_MAX;

type Answer = Result<Offset, AppendError>;

const PARTITION: Partition = Partition(1);

struct Scene {
    cluster: MockCluster<'static, DefaultProducerContext>,
    metrics: KafkaMetrics,
    appender: Appender,
}

impl Scene {
    fn new(producer: KafkaProducer) -> Self {
        Self::with_timeouts(producer, StallTimeouts::DEFAULT)
    }

    fn with_timeouts(producer: KafkaProducer, timeouts: StallTimeouts) -> Self {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("t.log", 2, 1).unwrap();
        let mut settings = KafkaSettings::of_mock(&cluster.bootstrap_servers());
        settings.client.producer = producer;
        let metrics = KafkaMetrics::new();
        let (settings, topic) = (Arc::new(settings), "t.log".to_owned());
        let appender = Appender::with_timeouts(settings, topic, metrics.clone(), timeouts).unwrap();
        appender.release();
        Self { cluster, metrics, appender }
    }

    fn append(&self, record: &[u8]) -> (Sequence, mpsc::Receiver<Answer>) {
        let (answer, answered) = mpsc::sync_channel(1);
        let mut place = None;
        let build = &mut |sequence| {
            place = Some(sequence);
            Bytes::copy_from_slice(record)
        };
        self.appender.append(PARTITION, None, build, Box::new(move |result| answer.send(result).unwrap()));
        (place.unwrap(), answered)
    }

    /// The pump replaces a producer independently of the answers to appends.
    fn wait_for_replacement(&self) {
        let started = std::time::Instant::now();
        while self.metrics.producers_replaced.get() == 0 {
            assert!(started.elapsed().as_secs() < 60, "the producer was not replaced within a minute");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Answers of appends one after the other, which begin with sequence number `first`.
fn append_all(scene: &Scene, first: u64, records: u64) -> Vec<mpsc::Receiver<Answer>> {
    let append = |sequence: u64| {
        let (place, answered) = scene.append(&sequence.to_le_bytes());
        assert_eq!(place, Sequence { producer: 1, sequence });
        answered
    };
    (first..first + records).map(append).collect()
}

fn received(answers: &[mpsc::Receiver<Answer>]) -> Vec<Offset> {
    answers.iter().map(|answer| answer.recv().unwrap().unwrap()).collect()
}

/// Offsets can have gaps, because a replaced producer may still store its copy of a record.
fn assert_stored_in_order(answers: &[mpsc::Receiver<Answer>]) {
    let offsets = received(answers);
    assert!(offsets[0] > 0 && offsets.is_sorted_by(|earlier, later| earlier < later), "{offsets:?}");
}

#[test]
fn records_are_stored_in_order_after_an_authorization_error() {
    for producer in [Native, Librdkafka] {
        let scene = Scene::new(producer);
        assert_eq!(received(&append_all(&scene, 0, 1)), [0]);
        let forbidden = RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED;
        scene.cluster.request_errors(RDKafkaApiKey::Produce, &[forbidden]);

        // The records must share one request. Unlike Kafka, the mock accepts a request after a gap in the sequence.
        scene.cluster.broker_down(1).unwrap();
        let answers = append_all(&scene, 1, 20);
        scene.cluster.broker_up(1).unwrap();

        assert_eq!(received(&answers), (1..=20).collect::<Vec<_>>());
        assert_eq!(scene.metrics.producers_replaced.get(), u64::from(producer == Librdkafka));
    }
}

#[test]
fn a_producer_that_stalls_while_kafka_answers_is_replaced() {
    let millis = Duration::from_millis;
    let scene = Scene::with_timeouts(
        Librdkafka,
        StallTimeouts { stall: millis(200), recovery: millis(100), failover: millis(300) },
    );
    assert_eq!(received(&append_all(&scene, 0, 1)), [0]);
    let refused_for_now = RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS;
    scene.cluster.request_errors(RDKafkaApiKey::Produce, &[refused_for_now; 1_000]);

    // One record only, because the mock accepts a request after a gap in the sequence.
    let answers = append_all(&scene, 1, 1);
    scene.wait_for_replacement();
    scene.cluster.clear_request_errors(RDKafkaApiKey::Produce);

    assert_stored_in_order(&answers);
    assert_stored_in_order(&append_all(&scene, 2, 20));
}

#[test]
fn a_renewed_producer_stores_everything_once() {
    for producer in [Native, Librdkafka] {
        let scene = Scene::new(producer);
        let mut answers = append_all(&scene, 0, 1_000);
        let mut offsets = Vec::new();

        scene.appender.renew();
        while scene.metrics.producers_replaced.get() == 0 {
            offsets.extend(received(&answers));
            answers = append_all(&scene, offsets.len() as u64, 100);
        }

        offsets.extend(received(&answers));
        assert_eq!(offsets, (0..offsets.len() as u64).collect::<Vec<_>>());
    }
}

#[test]
fn a_record_that_kafka_refuses_is_refused_alone() {
    for producer in [Native, Librdkafka] {
        let scene = Scene::new(producer);
        assert_eq!(received(&append_all(&scene, 0, 1)), [0]);
        let too_large = RDKafkaRespErr::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE;
        scene.cluster.request_errors(RDKafkaApiKey::Produce, &[too_large]);
        let large = vec![0; SHARED_REQUEST_BYTES_MAX + 1];

        let (_, refused) = scene.append(&large);
        let taken = append_all(&scene, 2, 20);
        let refused = refused.recv().unwrap();
        let refused_at_once = scene.append(&large).1.recv().unwrap();

        for answer in [refused, refused_at_once] {
            assert!(matches!(answer, Err(AppendError::Refused { partition: 1, .. })), "{answer:?}");
        }
        assert_stored_in_order(&taken);
        if producer == Librdkafka {
            scene.wait_for_replacement();
        }
        assert_eq!(scene.metrics.producers_replaced.get(), u64::from(producer == Librdkafka));
    }
}

#[test]
fn a_stream_retries_with_small_batches_before_it_rejects_a_record() {
    for (rejections, is_stored) in [(1, true), (2, false)] {
        let mut scene = Scene::new(Librdkafka);
        let mut settings = KafkaSettings::of_mock(&scene.cluster.bootstrap_servers());
        settings.client.producer = Librdkafka;
        scene.appender =
            Appender::dormant(Arc::new(settings), "t.log".to_owned(), scene.metrics.clone()).unwrap();
        scene.appender.release();
        let too_large = RDKafkaRespErr::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE;
        scene.cluster.request_errors(RDKafkaApiKey::Produce, &vec![too_large; rejections]);

        let answer = scene.append(&vec![0; SHARED_REQUEST_BYTES_MAX + 1]).1.recv().unwrap();

        assert_eq!(answer.is_ok(), is_stored, "{answer:?}");
    }
}

#[test]
fn a_failed_producer_is_replaced_although_no_append_waits() {
    let scene = Scene::new(Librdkafka);
    let too_large = RDKafkaRespErr::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE;
    scene.cluster.request_errors(RDKafkaApiKey::Produce, &[too_large]);

    let refused = scene.append(&vec![0; SHARED_REQUEST_BYTES_MAX + 1]).1.recv().unwrap();

    assert!(matches!(refused, Err(AppendError::Refused { partition: 1, .. })), "{refused:?}");
    scene.wait_for_replacement();
    assert_eq!(received(&append_all(&scene, 1, 1)), [0]);
}

#[test]
fn appends_wait_for_kafka_and_keep_their_order_beyond_what_the_client_takes() {
    for producer in [Native, Librdkafka] {
        const RECORDS: u32 = 110_000;
        let scene = Scene::new(producer);
        scene.append(b"first").1.recv().unwrap().unwrap();
        scene.cluster.broker_down(1).unwrap();

        let answers: Vec<_> = (0..RECORDS).map(|number| scene.append(&number.to_le_bytes()).1).collect();
        assert!(scene.appender.congestion().is_congested());
        assert!(answers.iter().all(|answer| answer.try_recv() == Err(mpsc::TryRecvError::Empty)));
        scene.cluster.broker_up(1).unwrap();

        let offsets: Vec<_> = answers.iter().map(|answer| answer.recv().unwrap().unwrap()).collect();
        assert_eq!(offsets, (1..=u64::from(RECORDS)).collect::<Vec<_>>());
        assert!(scene.appender.congestion().is_empty());
    }
}

#[test]
fn a_record_that_is_too_large_is_refused_alone() {
    for producer in [Native, Librdkafka] {
        let scene = Scene::new(producer);

        let (_, refused) = scene.append(&vec![0; (1 << 20) + (64 << 10)]);
        let (place, taken) = scene.append(b"x");

        assert!(matches!(refused.recv().unwrap(), Err(AppendError::Refused { partition: 1, .. })));
        assert_eq!(place, Sequence { producer: 1, sequence: 0 }, "a refused record takes no number");
        assert_eq!(taken.recv().unwrap(), Ok(0));
    }
}

#[test]
fn appends_that_are_given_up_are_not_stored_later_and_no_owner_misses_them() {
    for producer in [Native, Librdkafka] {
        let scene = Scene::new(producer);
        scene.append(b"first").1.recv().unwrap().unwrap();
        scene.cluster.broker_down(1).unwrap();
        let (_, waiting) = scene.append(b"given up");

        scene.appender.fail_pending("others reach it");
        let given_up = waiting.recv().unwrap();
        let (place, next) = scene.append(b"next");
        scene.cluster.broker_up(1).unwrap();

        assert_eq!(given_up, Err(AppendError::ProducerFailed { reason: "others reach it".to_owned() }));
        assert_eq!(place, Sequence { producer: 2, sequence: 0 });
        assert_eq!(next.recv().unwrap(), Ok(1));
    }
}

#[test]
fn a_closed_log_gives_up_what_kafka_does_not_take() {
    for producer in [Native, Librdkafka] {
        let scene = Scene::new(producer);
        scene.append(b"first").1.recv().unwrap().unwrap();
        scene.cluster.broker_down(1).unwrap();
        let (_, waiting) = scene.append(b"never");

        drop(scene.appender);

        assert_eq!(waiting.recv().unwrap(), Err(AppendError::Closed));
    }
}

struct EmptyRecord;

impl tidemill_kafka::ExternalRecord for EmptyRecord {
    fn key(&self) -> Option<&[u8]> {
        None
    }

    fn value(&self) -> Option<&[u8]> {
        None
    }

    fn timestamp_ms(&self) -> i64 {
        1
    }

    fn for_each_header(&self, _: &mut dyn FnMut(&str, &[u8])) {}

    fn bytes(&self) -> usize {
        100
    }
}

#[test]
fn an_external_record_is_refused_only_because_of_its_content() {
    for producer in [Native, Librdkafka] {
        for (error, is_stored) in [
            (RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_RECORD, false),
            (RDKafkaRespErr::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE, false),
            (RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP, true),
            (RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, true),
        ] {
            let scene = Scene::new(producer);
            scene.cluster.request_errors(RDKafkaApiKey::Produce, &[error]);
            let client = scene.appender.shared.settings.client.clone();
            let writer = TopicWriter::start(client, "test", "t.log", 2, 1 << 20).unwrap();

            let started = Instant::now();
            let write = || {
                let (sender, outcome) = mpsc::sync_channel(1);
                let done = Box::new(move |result: Answer| sender.send(result.is_ok()).unwrap());
                writer.write(PARTITION, Arc::new(EmptyRecord), done);
                outcome
            };
            // The mock rejects one request. Only librdkafka sends its first record alone.
            let first = write();
            let early = (producer == Librdkafka).then(|| [write(), write()]);
            let result =
                |outcome: mpsc::Receiver<bool>| outcome.recv_timeout(Duration::from_secs(60)).unwrap();

            assert_eq!(result(first), is_stored, "{error:?}");
            assert_eq!(early.unwrap_or_else(|| [write(), write()]).map(result), [true; 2], "{error:?}");
            assert_eq!(writer.failure_after(started).is_some(), producer == Librdkafka, "{error:?}");
        }
    }
}
