use super::*;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;

struct Scene {
    consumers: Consumers,
    _cluster: MockCluster<'static, DefaultProducerContext>,
}

impl Scene {
    fn new(kafka_brokers: i32) -> Self {
        let cluster = MockCluster::new(kafka_brokers).unwrap();
        cluster.create_topic("t.log", 2, 1).unwrap();
        let settings = KafkaSettings::of_mock(&cluster.bootstrap_servers());
        let reading = ConsumerSettings {
            topic: "t.log".to_owned(),
            role: "test",
            isolation: Isolation::Uncommitted,
            fetch_wait: Duration::from_millis(20),
        };
        Self { consumers: Consumers::new(Arc::new(settings), reading), _cluster: cluster }
    }

    /// Readers of one partition until no more fit.
    fn fill(&self) -> Vec<Attachment> {
        let mut attachments = Vec::new();
        loop {
            match self.consumers.attach(Partition(0), 0) {
                Ok(attachment) => attachments.push(attachment),
                Err(AttachError::Busy) => return attachments,
                Err(error) => panic!("{error}"),
            }
        }
    }
}

#[test]
fn the_more_kafka_brokers_there_are_the_fewer_consumers() {
    assert_eq!(Scene::new(3).fill().len(), CONSUMERS_MAX);

    let scene = Scene::new(30);
    let attachments = scene.fill();
    assert_eq!(attachments.len(), 4);
    // Another partition finds a place in each of them.
    assert!(scene.consumers.attach(Partition(1), 0).is_ok());
}

#[test]
fn a_retired_consumer_takes_no_reader_and_ends_when_its_last_one_has_left() {
    let scene = Scene::new(1);
    let former = scene.consumers.attach(Partition(0), 0).unwrap();
    former.retire();

    let later = scene.consumers.attach(Partition(1), 0).unwrap();

    assert!(former.is_retired() && !later.is_retired());
    let consumers = || scene.consumers.pool.lock().consumers.len();
    assert_eq!(consumers(), 2);
    drop(former);
    let deadline = Instant::now() + Duration::from_secs(60);
    while consumers() == 2 && Instant::now() < deadline {
        std::thread::yield_now();
    }
    assert_eq!(consumers(), 1);
}
