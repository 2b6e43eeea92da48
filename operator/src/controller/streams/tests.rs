mod buffers;

use super::*;
use crate::controller::bridges::select_bridges;
use crate::controller::broker_config::bridges::Fallback;
use crate::controller::build::build;
use crate::controller::build::config_map::build_streams_record;
use crate::controller::build::secrets::build_archives_secret;
use crate::controller::fixtures::{
    as_made, assert_golden, chosen_streams_cluster, embedded_cluster, healthy, kafka_cluster, now,
    postgres_cluster, with,
};
use crate::controller::plan::plan;
use crate::controller::status::build_status;
use crate::controller::validate::validate;
use serde_json::{Value, json};
use tidemill_contract::names::ANNOTATION_STREAMS_REVISION;
use tidemill_crds::{MqttCluster, MqttClusterStatus, TopicManagement, TopicStatus};

const CHAT: &str = "messaging.demo.stream-chat";

/// A new cluster, with what its passes leave in Kubernetes and Kafka.
struct World {
    resource: MqttCluster,
    observed: Observed,
    topics: BTreeMap<String, ObservedTopic>,
    status: MqttClusterStatus,
}

impl World {
    fn new() -> Self {
        let known_topics = vec![TopicStatus { name: "messaging.demo.log".to_owned(), id: None }];
        let observed = Observed { stateful_set: None, known_topics, ..healthy(3) };
        Self {
            resource: kafka_cluster(),
            observed,
            topics: BTreeMap::new(),
            status: MqttClusterStatus::default(),
        }
    }

    fn set(&mut self, names: &[&str]) -> StreamPlan {
        let streams: Value = names.iter().map(|name| json!({"name": name, "filters": ["a/#"]})).collect();
        self.resource.spec.streams = serde_json::from_value(streams).unwrap();
        *self.resource.metadata.generation.as_mut().unwrap() += 1;
        self.pass().unwrap()
    }

    fn allow_deletion(&mut self, ids: &str) {
        self.resource.annotations_mut().insert("tidemill.dev/delete-streams".to_owned(), ids.to_owned());
    }

    fn delete_chat(&mut self) -> StreamPlan {
        self.allow_deletion("other, chat\n");
        self.set(&[])
    }

    fn pass(&mut self) -> Result<StreamPlan, Refusal> {
        let mut cluster = validate(&self.resource)?;
        select_bridges(&mut cluster, &self.observed)?;
        let catalogs = take_up(&mut cluster, &self.observed)?.unwrap();
        let (cluster, observed) = (&mut cluster, &self.observed);
        let before = Situation {
            cluster,
            observed,
            catalogs: &catalogs,
            topics: Ok(self.topics.clone()),
            failure: None,
        };
        self.topics.extend(as_made(before.changes().unwrap_or_default().missing));
        let streams = Situation { topics: Ok(self.topics.clone()), ..before }.plan();
        let secret = build_archives_secret(cluster, &catalogs, &observed.access);
        let catalogs = Catalogs { released: streams.released.clone(), ..catalogs };
        let record = build_streams_record(cluster, &catalogs);
        let plan = plan(cluster, observed, "image", now());
        let plan = plan.with_streams(streams.clone(), catalogs.next, cluster, observed, "image", now());
        self.status = build_status(None, cluster, &plan, observed, now());
        self.observed.access.config_maps.insert(record.name_any(), record);
        self.observed.access.secrets.extend(secret.map(|secret| (secret.name_any(), secret)));
        if cluster.bridges.fallback != Some(Fallback::NoConfig) {
            let objects = build(cluster, &plan, None);
            self.observed.access.config_maps.insert(cluster.config_map(), objects.config_map);
            self.observed.stateful_set = Some(objects.stateful_set);
        }
        Ok(streams)
    }

    fn announce(&mut self, members: usize, revision: u64) -> StreamPlan {
        for lease in &mut self.observed.leases[..members] {
            lease.annotations_mut().insert(ANNOTATION_STREAMS_REVISION.to_owned(), format!("c {revision}"));
        }
        self.pass().unwrap()
    }
}

fn message(plan: &StreamPlan) -> &str {
    plan.statuses[0].message.as_deref().unwrap_or_default()
}

#[test]
fn a_stream_is_ready_and_its_topic_goes_only_when_all_members_have_the_revision() {
    let mut world = World::new();

    let added = world.set(&["chat"]).released.revision;
    assert_eq!(message(&world.announce(2, added)), "waiting for demo-2");
    assert_eq!(world.announce(3, added).statuses[0].ready, Some(true));

    let removed = world.delete_chat().released.revision;
    assert!(world.announce(2, removed).surplus.is_empty());
    assert_eq!(world.announce(3, removed).surplus, [CHAT]);
}

#[test]
fn brokers_get_a_stream_when_somebody_has_made_its_topic_and_it_is_left_to_them() {
    let (mut world, mut managed) = (World::new(), World::new());
    world.resource.spec.kafka.as_mut().unwrap().topic_management = TopicManagement::Observe;
    managed.set(&["chat"]);

    let waiting = world.set(&["chat"]);
    world.topics = managed.topics;
    let served = world.set(&["chat"]);
    let removed = world.delete_chat().released.revision;

    assert!(message(&waiting).contains(&format!("--create --topic {CHAT} --partitions 1")));
    assert_eq!((waiting.released.revision, served.released.revision), (0, 5));
    assert!(world.announce(3, removed).surplus.is_empty());
}

#[test]
fn generations_and_deleted_streams_survive_the_loss_of_either_config_map() {
    let mut world = World::new();
    world.set(&["chat"]);
    world.delete_chat();
    let catalog = world.set(&["chat"]).released;
    assert_eq!([catalog.streams[0].id(), catalog.deleted[0].id()], ["chat.7", "chat"]);

    for lost in ["demo-config", "demo-streams", "demo-config"] {
        world.observed.access.config_maps.remove(lost).unwrap();
        assert_eq!(world.pass().unwrap().released, catalog, "{lost}");
    }
}

#[test]
fn a_lost_topic_is_told_and_not_made_again_and_holds_up_no_other_stream() {
    let mut world = World::new();
    world.set(&["chat"]);
    world.topics.clear();

    let plan = world.set(&["chat", "push"]);

    assert!(message(&plan).contains("no longer exists") && !world.topics.contains_key(CHAT));
    assert!(message(&plan).contains("--create"));
    assert!(plan.released.get("push").is_some());
}

#[test]
fn credentials_reach_the_pods_without_a_restart_and_outlive_their_stream() {
    let mut world = World::new();
    world.pass().unwrap();
    let brokers = world.observed.stateful_set.clone();
    world.resource = chosen_streams_cluster();
    assert!(message(&world.pass().unwrap()).ends_with("Secret bucket does not exist"));

    let secret = serde_json::from_value(json!({"metadata": {}, "data": {"credentials": "a2V5"}})).unwrap();
    world.observed.access.secrets.insert("bucket".to_owned(), secret);
    let catalog = world.pass().unwrap().released;
    assert_eq!(world.observed.stateful_set, brokers);
    let file = &world.observed.access.config_maps["demo-config"].data.as_ref().unwrap()[STREAMS_FILE];
    assert_eq!(serde_saphyr::from_str::<Catalog>(file).unwrap(), catalog);
    world.observed.access.secrets.remove("bucket");
    world.allow_deletion("chat");
    world.set(&["push"]);

    let Observed { access, stateful_set, .. } = world.observed;
    assert_eq!(access.secrets["demo-archive-keys"].data.as_ref().unwrap().len(), 1);
    let objects = json!([access.config_maps, access.secrets, stateful_set]);
    assert_golden("streams.yaml", &serde_saphyr::to_string(&objects).unwrap());
}

#[test]
fn pods_without_the_volume_for_archives_keep_their_config_until_the_first_stream() {
    let pinned = with(kafka_cluster(), json!({"image": "custom"}));
    for (resource, observed, gets_file) in [
        (kafka_cluster(), healthy(3), false),
        (pinned, Observed::default(), true),
        (chosen_streams_cluster(), healthy(3), true),
    ] {
        let mut cluster = validate(&resource).unwrap();

        take_up(&mut cluster, &observed).unwrap();

        assert_eq!(cluster.config.streams_file.is_some(), gets_file);
    }
}

#[test]
fn a_change_of_what_is_fixed_and_a_foreign_config_map_are_refused() {
    let mut world = World::new();
    world.set(&["chat"]);

    world.resource.spec.streams[0].partitions = 2;
    assert!(world.pass().unwrap_err().to_string().contains("streams[chat].partitions"));
    world.observed.access.config_maps.insert("demo-streams".to_owned(), ConfigMap::default());
    assert!(world.pass().unwrap_err().to_string().contains("demo-streams belongs to something else"));
}

#[test]
fn an_archive_in_a_folder_must_be_on_a_volume_that_lasts() {
    let is_valid = |cluster, url: &str| {
        let stream = json!({"name": "chat", "filters": ["#"], "archive": {"url": url}});
        validate(&with(cluster, json!({"streams": [stream]}))).is_ok()
    };

    assert!(is_valid(embedded_cluster(), "file:///var/lib/tidemill/archive"));
    assert!(!is_valid(embedded_cluster(), "file:///tmp/archive"));
    assert!(!is_valid(kafka_cluster(), "file:///var/lib/tidemill/archive"));
}

#[test]
fn streams_and_buffers_on_a_database_are_released_without_topics() {
    let bridge = json!({
        "name": "backend",
        "kafka": {"bootstrapServers": "kafka:9092"},
        "buffer": {},
        "out": [{"filter": "a/#", "topic": "a"}],
    });
    let mut world =
        World { resource: with(postgres_cluster(), json!({"bridges": [bridge]})), ..World::new() };

    let plan = world.set(&["chat"]);

    assert_eq!(plan.released.streams.len(), 2);
    assert!(plan.buffer_faults.is_empty() && plan.statuses[0].topic.is_none() && world.topics.is_empty());
    assert_eq!(world.delete_chat().released.deleted.len(), 1);
}

#[test]
fn a_renamed_stream_is_kept_and_returns_with_its_topic() {
    let mut world = World::new();
    let before = world.set(&["chat"]).released;

    let renamed = world.set(&["chta"]).released;

    assert!(renamed.deleted.is_empty() && world.announce(3, renamed.revision).surplus.is_empty());
    assert_eq!(world.status.removed_streams, ["chat"]);
    assert_eq!(world.set(&["chat"]).released.get("chat"), before.get("chat"));
    assert_eq!(world.status.removed_streams, ["chta"]);
}

#[test]
fn the_annotation_deletes_neither_a_specified_nor_a_recreated_stream() {
    let mut world = World::new();
    world.allow_deletion("chat");
    world.set(&["chat"]);
    assert!(world.pass().unwrap().released.deleted.is_empty());
    world.set(&[]);
    let recreated = world.set(&["chat"]).released;

    assert_eq!(world.set(&[]).released, recreated);
    assert_eq!(world.status.removed_streams, ["chat.7"]);
}

#[test]
fn an_annotation_restores_a_generation_and_deletes_nothing() {
    let mut world = World::new();
    world.set(&["chat"]);
    world.resource.annotations_mut().insert("tidemill.dev/restore-streams".to_owned(), "chat.7".to_owned());
    let restored = world.pass().unwrap().released;
    assert_eq!((restored.streams[0].id(), restored.deleted.len()), ("chat.7".to_owned(), 0));
    assert_eq!(world.pass().unwrap().released, restored);

    world.allow_deletion("chat");
    let released = world.pass().unwrap().released;
    assert_eq!((released.streams, released.deleted[0].id()), (restored.streams, "chat".to_owned()));
}
