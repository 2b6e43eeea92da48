mod bridges;

use crate::controller::bridges::select_bridges;
use crate::controller::build::build;
use crate::controller::dereference::Observed;
use crate::controller::fixtures::{embedded_cluster, identity, kafka_cluster, lease, now, ready_pod, with};
use crate::controller::plan::name as name_of;
use crate::controller::plan::plan;
use crate::controller::status::build_status;
use crate::controller::validate::{ValidatedCluster, validate};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidemill_contract::names::{ANNOTATION_SETTINGS_HASH, member_lease};
use tidemill_crds::MqttCluster;

const IMAGE: &str = "image";

/// A cluster whose objects persist between passes.
struct World {
    base: MqttCluster,
    cluster: ValidatedCluster,
    observed: Observed,
}

impl World {
    /// All pods run the first template, and their brokers announce their settings.
    fn running(base: MqttCluster) -> Self {
        let mut world = Self { cluster: validate(&base).unwrap(), base, observed: Observed::default() };
        world.pass(json!({}));
        world.replace_pods();
        world
    }

    /// Applies the base spec with the keys of `change`. A second pass must leave the template alone.
    fn pass(&mut self, change: Value) {
        let templates = [(); 2].map(|()| {
            self.cluster = validate(&with(self.base.clone(), change.clone())).unwrap();
            select_bridges(&mut self.cluster, &self.observed).unwrap();
            let plan = plan(&self.cluster, &self.observed, IMAGE, now());
            let objects =
                build(&self.cluster, &plan, self.cluster.has_leases().then(|| identity(&[])).as_ref());
            self.observed.stateful_set = Some(objects.stateful_set);
            self.observed.access.config_maps.insert(self.cluster.config_map(), objects.config_map);
            self.template()
        });
        assert_eq!(templates[0], templates[1]);
    }

    fn replace_pods(&mut self) {
        self.cluster.pods().iter().for_each(|name| self.replace_pod(name));
    }

    fn replace_pod(&mut self, name: &str) {
        let (template, mut pod) = (self.template(), ready_pod(name));
        (pod.metadata.annotations, pod.spec) = (template.metadata.unwrap().annotations, template.spec);
        self.observed.pods.retain(|pod| name_of(&pod.metadata) != name);
        self.observed.pods.push(pod);
        self.announce(name, "Serving", Some(self.cluster.config.live_hash()));
    }

    fn announce(&mut self, pod: &str, state: &str, hash: Option<u64>) {
        let name = member_lease(&self.cluster.name, pod);
        let mut lease = lease(&name, &format!("{pod}_u_c"), 1, Some(state));
        lease
            .metadata
            .annotations
            .get_or_insert_default()
            .extend(hash.map(|hash| (ANNOTATION_SETTINGS_HASH.into(), format!("c {hash}"))));
        self.observed.leases.retain(|lease| name_of(&lease.metadata) != name);
        self.observed.leases.extend(self.cluster.has_leases().then_some(lease));
    }

    fn template(&self) -> PodTemplateSpec {
        self.observed.stateful_set.clone().unwrap().spec.unwrap().template
    }

    /// The name of the template's file.
    fn file(&self) -> String {
        let path = self.template().spec.unwrap().containers.remove(0).args.unwrap().remove(2);
        path.strip_prefix("/etc/tidemill/").unwrap().to_owned()
    }

    fn files(&mut self) -> &mut BTreeMap<String, String> {
        self.observed.access.config_maps.get_mut(&self.cluster.config_map()).unwrap().data.as_mut().unwrap()
    }
}

fn in_flight(messages: u16) -> Value {
    json!({"limits": {"inFlight": messages}})
}

#[test]
fn live_settings_rewrite_the_present_file_and_keep_the_template() {
    for base in [kafka_cluster(), embedded_cluster()] {
        let mut world = World::running(base);
        let before = world.template();

        for (change, line) in [
            (in_flight(7), "inFlight: 7"),
            (json!({"sessions": {"queue": {"messages": 5}}}), "messages: 5"),
            (json!({"mqtt": {"sysIntervalSecs": 3}}), "sysIntervalSecs: 3"),
            (json!({"sharedSubscriptions": {"strategy": "sticky"}}), "strategy: sticky"),
        ] {
            world.pass(change);

            assert_eq!(world.template(), before, "{line}");
            assert!(world.files()["broker.yaml"].contains(line), "{line}");
            assert_eq!(world.files().len(), 1);
        }
    }
}

#[test]
fn other_changes_get_a_new_file_and_running_pods_keep_theirs() {
    for change in [
        json!({"threads": 2}),
        json!({"limits": {"maximumPacketBytes": 4096}}),
        json!({"image": "other", "limits": {"inFlight": 7}}),
    ] {
        let mut world = World::running(kafka_cluster());
        let before = world.files()["broker.yaml"].clone();

        world.pass(change.clone());

        let file = world.file();
        assert!(file.starts_with("broker-"), "{change}");
        assert_ne!(world.files()[&file], before, "{change}");
        assert_eq!(world.files()["broker.yaml"], before, "{change}");
    }
}

#[test]
fn a_file_stays_until_no_pod_names_it() {
    let mut world = World::running(kafka_cluster());
    world.pass(json!({"threads": 2}));
    world.replace_pods();
    let second = world.file();

    world.pass(json!({"threads": 3}));
    world.replace_pod("demo-2");
    world.pass(json!({"threads": 3}));
    assert!(world.files()[&second].contains("threads: 2"));

    world.replace_pods();
    world.pass(json!({"threads": 3}));
    let third = world.file();
    assert_eq!(world.files().keys().collect::<Vec<_>>(), [third.as_str(), "broker.yaml"]);
    assert!(world.files().values().all(|text| text.contains("threads: 3")));
}

#[test]
fn reverting_a_change_restores_the_template_of_the_remaining_pods() {
    for mut change in [json!({"threads": 2}), json!({"image": "wrong"})] {
        let mut world = World::running(with(kafka_cluster(), json!({"image": IMAGE})));
        world.pass(in_flight(7));
        let before = world.template();
        change["limits"] = json!({"inFlight": 7});
        world.pass(change);
        world.replace_pod("demo-2");
        assert_ne!(world.template(), before);

        world.pass(in_flight(7));

        assert_eq!(world.template(), before);
    }
}

#[test]
fn a_broker_that_is_down_or_joining_does_not_turn_a_live_change_into_a_restart() {
    let mut world = World::running(kafka_cluster());
    let before = world.template();
    world.observed.leases.remove(0);
    world.announce("demo-1", "Joining", None);

    world.pass(in_flight(7));

    assert_eq!(world.template(), before);
}

#[test]
fn undoing_a_live_change_together_with_a_new_image_gets_a_new_file() {
    let mut world = World::running(kafka_cluster());
    world.pass(in_flight(7));

    world.pass(json!({"image": "other"}));

    let file = world.file();
    assert!(!world.files()[&file].contains("inFlight"));
    assert!(world.files()["broker.yaml"].contains("inFlight: 7"));
}

#[test]
fn an_edited_file_is_restored_without_a_restart() {
    let mut world = World::running(kafka_cluster());
    let before = (world.template(), world.files().clone());

    for edit in ["threads: 9\n", "limits: {inFlight: 9}\n", "not a config\n"] {
        world.files().get_mut("broker.yaml").unwrap().push_str(edit);
        world.pass(json!({}));

        assert_eq!((world.template(), world.files().clone()), before, "{edit}");
    }
}

#[test]
fn ready_waits_until_every_broker_announces_the_new_settings() {
    let mut world = World::running(kafka_cluster());
    world.pass(in_flight(7));
    let ready = |world: &World| {
        // Everything else is as in a healthy cluster.
        let mut observed = crate::controller::fixtures::healthy(3);
        observed.access = world.observed.access.clone();
        observed.leases.retain(|lease| !name_of(&lease.metadata).contains(".member."));
        observed.leases.extend(world.observed.leases.clone());
        let plan = plan(&world.cluster, &observed, IMAGE, now());
        let conditions = build_status(None, &world.cluster, &plan, &observed, now()).conditions;
        conditions.into_iter().find(|condition| condition.type_ == "Ready").unwrap()
    };
    let hash = Some(world.cluster.config.live_hash());

    world.announce("demo-0", "Serving", hash);
    let waiting = ready(&world);
    world.announce("demo-1", "Serving", hash);
    world.announce("demo-2", "Serving", hash);

    assert_eq!((waiting.status.as_str(), waiting.reason.as_str()), ("False", "Reconfiguring"));
    assert!(waiting.message.contains("waiting for demo-1, demo-2 to"), "{}", waiting.message);
    assert_eq!(ready(&world).status, "True");
}
