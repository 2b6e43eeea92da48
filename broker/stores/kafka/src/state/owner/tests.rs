use super::*;
use crate::KafkaSettings;
use crate::clients::SharedClients;
use crate::index::KafkaIndex;
use crate::state::load::{Loaded, load};
use crate::state::tail::Tail;
use crate::state::{LIMITS, Limits, StateTopic, take_over};
use crate::topic_check::TopicCheck;
use bytes::Bytes;
use rdkafka::Message as _;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use std::collections::BTreeSet;
use std::sync::Arc;
use tidemill_core::partition::PartitionGroup;

struct Scene {
    cluster: MockCluster<'static, DefaultProducerContext>,
    state: Arc<StateTopic>,
}

impl Scene {
    fn new(limits: Limits) -> Self {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("t.state", 2, 1).unwrap();
        let settings = KafkaSettings::of_mock(&cluster.bootstrap_servers());
        let settings = Arc::new(settings);
        let clients = Arc::new(SharedClients::connect(Arc::clone(&settings)).unwrap());
        let closed = tokio::sync::watch::Sender::new(false).subscribe();
        let index = KafkaIndex::new(&settings, Arc::clone(&clients), closed);
        let state = StateTopic {
            limits,
            ..StateTopic::new(settings, clients, Arc::new(index), Arc::new(TopicCheck::passed())).unwrap()
        };
        Self { cluster, state: Arc::new(state) }
    }

    fn patient() -> Self {
        Self::new(Limits { stall_timeout: Duration::from_secs(5), commit: Duration::from_secs(30) })
    }

    fn topic(&self) -> GroupTopic {
        GroupTopic::new(Arc::clone(&self.state), PartitionGroup(0), vec![Partition(0), Partition(1)], None)
    }

    fn take_over(&self) -> (Loaded, Owner) {
        take_over(self.topic()).unwrap()
    }
}

fn write(partition: u16, value: &'static str) -> StateWrite {
    let value = Some(Bytes::from_static(value.as_bytes()));
    StateWrite { partition: Partition(partition), key: Bytes::from_static(b"k"), value }
}

/// Repeats a commit until it is known what became of it.
fn settle(owner: &mut Owner, writes: &[StateWrite]) -> CommitOutcome {
    let mut outcomes = (0..100).map(|_| owner.commit(writes, &[]));
    outcomes.find(|outcome| *outcome != CommitOutcome::Unknown).expect("kafka is there again")
}

#[test]
fn a_commit_that_kafka_does_not_answer_is_unknown_and_known_when_it_is_repeated() {
    let scene = Scene::new(Limits { commit: Duration::ZERO, ..LIMITS });
    let (_, mut owner) = scene.take_over();
    assert_eq!(settle(&mut owner, &[write(0, "1"), write(1, "1")]), CommitOutcome::Committed);
    scene.cluster.broker_down(1).unwrap();

    assert_eq!(owner.commit(&[write(0, "2")], &[]), CommitOutcome::Unknown);
    let troubles = scene.state.troubles();
    scene.cluster.broker_up(1).unwrap();

    assert_eq!(troubles.len(), 1);
    assert_eq!(settle(&mut owner, &[write(0, "2")]), CommitOutcome::Committed);
    assert_eq!(scene.state.troubles(), []);
}

#[test]
fn whatever_ends_a_transaction_it_is_repeated_in_the_same_commit() {
    let scene = Scene::patient();
    let (_, mut owner) = scene.take_over();
    for (request, error) in [
        (RDKafkaApiKey::Produce, RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_RECORD),
        (RDKafkaApiKey::EndTxn, RDKafkaRespErr::RD_KAFKA_RESP_ERR_UNKNOWN),
        // Kafka says the same when a transaction took too long and when another owner is there.
        (RDKafkaApiKey::EndTxn, RDKafkaRespErr::RD_KAFKA_RESP_ERR_PRODUCER_FENCED),
        (RDKafkaApiKey::AddPartitionsToTxn, RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_PRODUCER_EPOCH),
    ] {
        scene.cluster.request_errors(request, &[error]);
        owner.checkpoint_due = Instant::now();

        assert_eq!(owner.commit(&[write(0, "1"), write(1, "1")], &[]), CommitOutcome::Committed, "{error:?}");
    }
}

#[test]
fn an_owner_with_a_successor_is_over_for_good_and_the_successor_goes_on() {
    let scene = Scene::patient();
    let (_, mut former) = scene.take_over();
    assert_eq!(former.commit(&[write(0, "former")], &[]), CommitOutcome::Committed);
    let (loaded, mut owner) = scene.take_over();
    assert_eq!(loaded.entries.len(), 1);

    // The mock does not fence by itself.
    scene.cluster.request_errors(RDKafkaApiKey::EndTxn, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_PRODUCER_FENCED]);
    let outcomes = [former.commit(&[write(1, "zombie")], &[]), former.commit(&[write(1, "zombie")], &[])];

    assert_eq!(outcomes, [CommitOutcome::Fenced; 2]);
    assert_eq!(owner.commit(&[write(0, "owner")], &[]), CommitOutcome::Committed);
}

#[test]
fn a_renewed_producer_goes_on_where_the_former_one_was() {
    let scene = Scene::patient();
    let (_, mut owner) = scene.take_over();
    assert_eq!(owner.commit(&[write(0, "1")], &[]), CommitOutcome::Committed);

    scene.state.renew();

    assert_eq!(owner.commit(&[write(0, "2")], &[]), CommitOutcome::Committed);
    assert_eq!(owner.renewals, 1);
}

#[test]
fn a_load_waits_longer_when_no_client_gets_its_first_record_in_time() {
    let mut scene = Scene::patient();
    let claim = scene.topic().claim(Nonce::random(), |_| None).unwrap();
    Arc::get_mut(&mut scene.state).unwrap().limits.stall_timeout = Duration::from_millis(150);
    scene.cluster.broker_round_trip_time(1, Duration::from_millis(250)).unwrap();

    assert_eq!(load(&scene.topic(), &claim).unwrap().positions.len(), 2);
}

#[test]
fn nothing_is_committed_to_a_state_that_has_lost_what_its_owner_knows() {
    for is_renewed in [false, true] {
        let scene = Scene::patient();
        let (_, mut owner) = scene.take_over();
        owner.positions.get_mut(&Partition(0)).unwrap().known_to += 100;
        if is_renewed {
            scene.state.renew();
        }

        assert_eq!(owner.commit(&[write(0, "1")], &[]), CommitOutcome::Fenced, "renewed: {is_renewed}");
    }
}

#[test]
fn an_owner_detects_the_truncation_of_each_partition() {
    for partition in [0, 1] {
        let scene = Scene::patient();
        let (_, mut owner) = scene.take_over();
        assert_eq!(owner.commit(&[write(0, "1")], &[]), CommitOutcome::Committed);
        owner.positions.get_mut(&Partition(partition)).unwrap().known_to += 100;
        if partition == 1 {
            owner.checkpoint_due = Instant::now();
        }

        assert_eq!(owner.commit(&[write(0, "2")], &[]), CommitOutcome::Fenced);
        assert!(owner.has_lost_state);
    }
}

#[test]
fn a_journal_record_is_not_confirmed_for_a_partition_that_has_lost_its_checkpoint() {
    let scene = Scene::patient();
    let (_, mut owner) = scene.take_over();
    assert_eq!(owner.commit(&[write(1, "1")], &[]), CommitOutcome::Committed);
    assert!(owner.are_other_partitions_intact());
    owner.positions.get_mut(&Partition(1)).unwrap().known_to += 100;

    assert_eq!(owner.commit(&[write(1, "2")], &[]), CommitOutcome::Fenced);
    assert!(owner.has_lost_state);
}

#[test]
fn an_idle_owner_commits_without_its_transactional_producer_and_is_still_fenced() {
    let scene = Scene::patient();
    let (_, mut owner) = scene.take_over();
    assert_eq!(owner.commit(&[write(0, "1")], &[]), CommitOutcome::Committed);
    let (_, commits) = std::sync::mpsc::channel();
    assert!(owner.next(&commits, Duration::ZERO).is_none());
    assert!(owner.producer.is_none());

    assert_eq!(owner.commit(&[write(1, "2")], &[]), CommitOutcome::Committed);
    assert!(owner.checkpoint(&[write(0, "3")], &[]).is_ok());

    assert!(owner.next(&commits, Duration::ZERO).is_none());
    let (loaded, _successor) = scene.take_over();
    assert_eq!(loaded.entries.len(), 2);
    assert_eq!(owner.commit(&[write(0, "4")], &[]), CommitOutcome::Fenced);
}

#[test]
fn the_markers_of_further_producers_add_no_keys() {
    let scene = Scene::patient();
    let (_, mut owner) = scene.take_over();
    let keys = [(); 2].map(|()| {
        scene.state.renew();
        assert_eq!(owner.commit(&[write(0, "1")], &[]), CommitOutcome::Committed);
        let (reader, from) = (scene.topic().start_reader().unwrap(), rdkafka::Offset::Beginning);
        let tail = Tail::attach(&reader, "t.state", Partition(0), from, LIMITS.commit).unwrap();
        let mut keys = BTreeSet::new();
        tail.read_to_end(|record| keys.extend(record.key().map(<[u8]>::to_vec))).unwrap();
        keys
    });

    assert_eq!(keys[0], keys[1]);
}
