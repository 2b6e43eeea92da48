use super::*;
use crate::KafkaSettings;
use crate::clients::SharedClients;
use crate::consumers::ConsumerSettings;
use crate::log::KafkaLog;
use crate::source::Source;
use futures::FutureExt;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use std::time::Duration;
use tidemill_kafka::{Isolation, find_leaders};
use tidemill_store::{Log, LogReader, ReadError, ReadEvent};

const PARTITION: Partition = Partition(1);
const LIMIT: Duration = Duration::from_secs(60);

/// A follower that has stopped its fetch, and another broker whose offers are lost.
struct Fixture {
    follower: Box<dyn LogReader>,
    path: Arc<DirectPath>,
    own: KafkaLog,
    other: KafkaLog,
    _kafka: MockCluster<'static, DefaultProducerContext>,
}

impl Fixture {
    async fn new() -> Self {
        let kafka = MockCluster::new(1).unwrap();
        kafka.create_topic("t.log", 2, 1).unwrap();
        let settings = Arc::new(KafkaSettings::of_mock(&kafka.bootstrap_servers()));
        let clients = Arc::new(SharedClients::connect(Arc::clone(&settings)).unwrap());
        let start = || {
            KafkaLog::start(&settings, "t.log".into(), clients.clone()).inspect(KafkaLog::release).unwrap()
        };
        let path = DirectPath::new(2, Arc::new(true.into()));
        let (own, other) = (start().with_direct_path(Arc::clone(&path)), start());
        let mut follower = own.follower(PARTITION, 0);
        assert_eq!(follower.next().await, Ok(ReadEvent::End(0)));
        path.for_each_tail(PARTITION, |tail, now| assert_eq!(tail.plan(now + LIMIT, true), None));
        assert_eq!(follower.next().now_or_never(), None);
        Self { follower, path, own, other, _kafka: kafka }
    }

    async fn read(&mut self, count: usize) -> Result<Vec<Bytes>, ReadError> {
        let mut read = Vec::new();
        while read.len() < count {
            if let ReadEvent::Records(records) =
                tokio::time::timeout(LIMIT, self.follower.next()).await.unwrap()?
            {
                read.extend(records.into_iter().map(|record| record.bytes));
            }
        }
        Ok(read)
    }
}

fn append(log: &KafkaLog, text: &'static str) -> impl Future<Output = Offset> + use<> {
    let (done, result) = tokio::sync::oneshot::channel();
    log.append(PARTITION, &mut |_| text.into(), Box::new(move |outcome| drop(done.send(outcome))));
    result.map(|outcome| outcome.unwrap().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_whose_offer_is_lost_is_fetched_and_keeps_its_place() {
    let mut fixture = Fixture::new().await;
    append(&fixture.other, "last").await;
    assert_eq!(fixture.read(1).await.unwrap(), ["last"]);

    append(&fixture.other, "lost").await;
    append(&fixture.own, "offered").await;
    assert_eq!(fixture.read(2).await.unwrap(), ["lost", "offered"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_reports_that_kafka_lacks_an_offered_record() {
    let mut fixture = Fixture::new().await;
    let records = vec!["truncated".into()];
    fixture.path.accept(&Offer { partition: PARTITION, first_offset: 0, append_time_ms: 1, records });
    assert_eq!(fixture.read(1).await.unwrap(), ["truncated"]);

    assert_eq!(
        fixture.read(1).await,
        Err(ReadError::OutOfRange { partition: 1, offset: 1, start: 0, end: 0 })
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_without_a_fetch_ends_with_its_log() {
    let mut fixture = Fixture::new().await;
    fixture.own.close().await;
    assert_eq!(fixture.read(1).await, Err(ReadError::Closed));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_leader_starts_fetches_only_for_its_own_partitions() {
    let kafka = MockCluster::new(2).unwrap();
    kafka.create_topic("t.log", 2, 1).unwrap();
    (0..2).for_each(|partition| kafka.partition_leader("t.log", partition, Some(partition + 1)).unwrap());
    let settings = Arc::new(KafkaSettings::of_mock(&kafka.bootstrap_servers()));
    let clients = Arc::new(SharedClients::connect(Arc::clone(&settings)).unwrap());
    clients.log_leaders.update(find_leaders(&clients.probe(), "t.log", LIMIT).unwrap());
    let (topic, isolation) = ("t.log".to_owned(), Isolation::Uncommitted);
    let reading = ConsumerSettings { topic, role: "test", isolation, fetch_wait: Duration::ZERO };
    let (_open, closed) = tokio::sync::watch::channel(false);
    let source = Source::new(&settings, clients, reading, closed);
    let path = DirectPath::new(2, Arc::new(true.into()));
    let tails = [0, 1].map(|partition| path.follow(Partition(partition), 0));
    for (partition, tail) in path.all_tails() {
        let end = source.end_offset(partition).await.unwrap();
        tail.lock().fetched(ReadEvent::End(end));
        tail.lock().plan(Instant::now() + LIMIT, true);
    }

    kafka.broker_round_trip_time(2, LIMIT).unwrap();
    follower::check_ends(&path, &source).await;

    assert_eq!(tails.map(|tail| tail.lock().needs_fetch()), [false, true]);
    assert_eq!(source.end_offset(Partition(0)).await, Ok(0));
}
