//! `spec.pod`, and the pod defaults.

use super::*;
use crate::controller::fixtures::chosen_streams_cluster;
use crate::controller::streams::take_up;
use serde_json::Value;

fn template(resource: &MqttCluster) -> Value {
    let (mut cluster, observed) = (validate(resource).unwrap(), Observed::default());
    take_up(&mut cluster, &observed).unwrap();
    let plan = plan(&cluster, &observed, "image", now());
    json!(build(&cluster, &plan, Some(&identity(&[]))).stateful_set.spec.unwrap().template)
}

#[test]
fn the_grace_period_covers_the_drain() {
    for (drain, secs) in [(json!({}), 95), (json!({"delaySecs": 20, "timeoutSecs": 600}), 650)] {
        let pod = template(&with(kafka_cluster(), json!({"drain": drain})));

        assert_eq!(pod["spec"]["terminationGracePeriodSeconds"], secs, "{drain}");
    }
}

#[test]
fn every_key_of_spec_pod_is_built_as_checked_in() {
    let every_key = serde_saphyr::from_str(include_str!("../../../../tests/specs/pod.yaml")).unwrap();

    let objects = built(&with(kafka_cluster(), every_key));

    assert_golden("pod.yaml", &(document(&objects.service_account) + &document(&objects.stateful_set)));
}

#[test]
fn the_spec_overrides_the_default_requests_and_the_spread_over_zones() {
    let spec = json!({"resources": {}, "pod": {"affinity": {"podAntiAffinity": {}}}});

    let pod = template(&with(kafka_cluster(), spec))["spec"].take();

    assert_eq!(pod["containers"][0]["resources"], json!({}));
    assert_eq!(pod["affinity"], json!({"podAntiAffinity": {}}));
}

#[test]
fn spec_pod_cannot_collide_with_anything_that_the_operator_sets() {
    let admin = with(chosen_kafka_cluster(), json!({"admin": {"tls": {}}, "allowRollback": true}));
    let mut collisions = Vec::new();
    for resource in [admin, chosen_access_cluster(), chosen_token_cluster(), chosen_streams_cluster()] {
        let pod = template(&resource);
        let items = |list: &Value| list.as_array().unwrap().clone();
        let broker = &pod["spec"]["containers"][0];
        for field in ["labels", "annotations"] {
            let names = pod["metadata"][field].as_object().unwrap().keys();
            let names = names.filter(|name| !name.starts_with("cluster-autoscaler."));
            collisions.extend(names.map(|name| json!({field: {name: "a"}})));
        }
        collisions.extend(items(&broker["env"]).iter().map(|variable| json!({"env": [variable]})));
        collisions.extend(items(&pod["spec"]["volumes"]).iter().map(|volume| json!({"volumes": [volume]})));
        collisions.extend(items(&broker["volumeMounts"]).iter().map(|mount| {
            json!({"volumes": [{"name": "a"}], "volumeMounts": [{"name": "a", "mountPath": mount["mountPath"]}]})
        }));
    }

    for pod in collisions {
        let refusal = validate(&with(kafka_cluster(), json!({"pod": pod}))).expect_err(&pod.to_string());
        assert!(refusal.to_string().contains("reserved"), "{pod}: {refusal}");
    }
}

#[test]
fn a_spread_constraint_without_a_selector_selects_the_brokers() {
    let zones =
        serde_json::json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"});
    let cluster =
        validate(&with(kafka_cluster(), serde_json::json!({"pod": {"topologySpreadConstraints": [zones]}})))
            .unwrap();
    let objects = build(&cluster, &plan(&cluster, &Default::default(), "image", now()), None);
    let [spread] = objects
        .stateful_set
        .spec
        .unwrap()
        .template
        .spec
        .unwrap()
        .topology_spread_constraints
        .unwrap()
        .try_into()
        .unwrap();
    assert_eq!(
        (&*spread.topology_key, spread.label_selector.unwrap().match_labels),
        ("zone", Some(cluster.selector()))
    );
}
