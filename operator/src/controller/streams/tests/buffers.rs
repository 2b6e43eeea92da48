use super::*;
use crate::controller::plan::config_files::template_config;

fn buffered(name: &str) -> Value {
    let (kafka, out) =
        (json!({"bootstrapServers": "target:9092"}), json!([{"filter": "a/#", "topic": "events"}]));
    json!({"name": name, "kafka": kafka, "buffer": {}, "out": out})
}

fn changed(mut bridge: Value, key: &str, value: Value) -> Value {
    bridge[key] = value;
    bridge
}

fn ids(plan: &StreamPlan) -> Vec<String> {
    plan.released.streams.iter().map(MadeStream::id).collect()
}

impl World {
    fn with_buffer() -> Self {
        let mut world = Self::new();
        world.set_bridges(&[buffered("a")]);
        world
    }

    /// A removal takes three passes: they add a config file, delete the previous file, and delete the buffer.
    fn set_bridges(&mut self, bridges: &[Value]) -> StreamPlan {
        self.resource.spec.bridges = serde_json::from_value(json!(bridges)).unwrap();
        self.pass().and_then(|_| self.pass()).and_then(|_| self.pass()).unwrap()
    }

    fn manage_topics(&mut self, management: TopicManagement) {
        self.resource.spec.kafka.as_mut().unwrap().topic_management = management;
    }

    /// The bridges in the config file of the pod template.
    fn bridges(&self) -> Vec<String> {
        let config = template_config(&validate(&self.resource).unwrap(), &self.observed).unwrap();
        config.bridges.into_iter().map(|bridge| bridge.name).collect()
    }

    #[track_caller]
    fn assert_not_ready(&self, reason: &str, text: &str) {
        let found = self.status.conditions.iter().find(|it| it.type_ == "BridgesReady").unwrap();
        assert!(
            found.status == "False" && found.reason == reason && found.message.contains(text),
            "{found:?}"
        );
    }
}

#[test]
fn a_buffer_is_deleted_only_on_request_and_after_its_bridge() {
    let (mut world, topic) = (World::with_buffer(), "messaging.demo.stream-bridge-a");
    assert!(world.topics.contains_key(topic) && world.status.streams.is_empty());
    assert_eq!(world.bridges(), ["a"]);

    assert_eq!(world.set_bridges(&[]).removed, ["bridge-a"]);
    assert_eq!(ids(&world.set_bridges(&[buffered("a")])), ["bridge-a"], "the generation is unchanged");

    world.allow_deletion("bridge-a");
    world.resource.spec.bridges.clear();
    assert_eq!(ids(&world.pass().unwrap()), ["bridge-a"], "the stored config still had the bridge");
    let removed = world.set_bridges(&[]).released.revision;

    assert!(world.announce(2, removed).surplus.is_empty());
    assert_eq!(world.announce(3, removed).surplus, [topic]);
}

#[test]
fn a_lost_buffer_topic_is_reported_and_the_bridge_stays() {
    let mut world = World::with_buffer();
    world.topics.clear();

    world.pass().unwrap();

    world.assert_not_ready("BufferNotReady", "stream-bridge-a no longer exists");
    assert_eq!(world.bridges(), ["a"]);
}

#[test]
fn rejected_bridges_do_not_change_the_catalog() {
    let mut world = World::with_buffer();
    let before = world.set(&["bridge-taken"]).released;
    for (bridge, cause) in [
        (changed(buffered("b"), "out", json!([{"filter": "#/a", "topic": "t"}])), "out[0].filter"),
        (changed(buffered("a"), "buffer", Value::Null), "cannot be removed"),
        (changed(buffered("a"), "buffer", json!({"partitions": 2})), "buffer.partitions"),
        (changed(buffered("a"), "buffer", json!({"key": "topic"})), "buffer.key"),
        (buffered("taken"), "bridges[taken].name"),
    ] {
        assert_eq!(world.set_bridges(&[bridge]).released, before, "{cause}");

        world.assert_not_ready("SpecInvalid", cause);
        assert_eq!(world.bridges(), ["a"]);
    }
    assert_eq!(ids(&world.set(&["bridge-taken", "chat"])), ["bridge-a", "bridge-taken", "chat"]);
}

#[test]
fn a_stream_cannot_replace_a_buffer() {
    let mut world = World::with_buffer();
    for (filter, cause) in [("a", "cannot have the same name"), ("$tidemill/buffer", "reserved")] {
        world.resource.spec.streams =
            serde_json::from_value(json!([{"name": "bridge-a", "filters": [filter]}])).unwrap();

        assert!(world.pass().unwrap_err().to_string().contains(cause), "{cause}");
    }
}

#[test]
fn the_previous_bridges_and_buffers_stay_while_a_new_buffer_has_no_topic() {
    let mut world = World::with_buffer();
    world.manage_topics(TopicManagement::Observe);
    let brokers = world.observed.stateful_set.clone();

    assert_eq!(ids(&world.set_bridges(&[buffered("typo")])), ["bridge-a"]);
    world.assert_not_ready("BufferNotReady", "--create --topic messaging.demo.stream-bridge-typo");
    assert_eq!(world.bridges(), ["a"]);
    assert_eq!(world.observed.stateful_set, brokers);

    world.set_bridges(&[changed(buffered("typo"), "out", json!([]))]);
    world.manage_topics(TopicManagement::Managed);
    assert_eq!(ids(&world.set_bridges(&[buffered("a")])), ["bridge-a"], "the generation is unchanged");
}

#[test]
fn a_buffer_can_be_removed_before_it_is_released() {
    let mut world = World::new();
    world.manage_topics(TopicManagement::Observe);
    world.set_bridges(&[]);
    world.set_bridges(&[buffered("a")]);
    world.assert_not_ready("BufferNotReady", "the previous bridges stay in use");

    assert!(ids(&world.set_bridges(&[changed(buffered("a"), "buffer", Value::Null)])).is_empty());
    assert_eq!(world.bridges(), ["a"]);
}

#[test]
fn a_bridge_that_is_added_again_does_not_use_a_buffer_that_will_be_deleted() {
    let mut world = World::with_buffer();
    world.manage_topics(TopicManagement::Observe);
    world.set(&["chat"]);
    world.allow_deletion("bridge-a");
    assert_eq!(ids(&world.set_bridges(&[])), ["bridge-a"], "the missing topic delays the deletion");

    world.set_bridges(&[buffered("a")]);

    assert!(world.bridges().is_empty());
}

#[test]
fn a_new_cluster_starts_when_its_buffers_have_topics() {
    let mut world = World::new();
    world.manage_topics(TopicManagement::Observe);

    world.set_bridges(&[buffered("a")]);
    world.assert_not_ready("BufferNotReady", "brokers are not created");
    assert_eq!(world.observed.stateful_set, None);

    world.topics = World::with_buffer().topics;
    assert_eq!(ids(&world.pass().unwrap()), ["bridge-a"]);
    assert_eq!(world.bridges(), ["a"]);
}

#[test]
fn an_embedded_broker_gets_an_mqtt_bridge_and_its_buffer_in_one_pass() {
    let mqtt = json!({"url": "mqtt://hub.example", "clientId": "site"});
    let bridge = json!({"name": "a", "mqtt": mqtt, "in": [{"filter": "a", "topic": "b"}]});
    let resource = with(embedded_cluster(), json!({"image": "custom", "bridges": [bridge]}));
    let mut world = World { resource, observed: Observed::default(), ..World::new() };

    assert_eq!(ids(&world.pass().unwrap()), ["bridge-a"]);
    assert_eq!(world.bridges(), ["a"]);
    assert!(world.topics.is_empty());
}
