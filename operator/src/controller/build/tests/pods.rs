//! `spec.pod`, and what becomes of the StatefulSets in `tests/released`, which the operator of that commit built.

use super::*;
use crate::controller::fixtures::chosen_streams_cluster;
use crate::controller::names::{
    ANNOTATION_EARLIER_TEMPLATE, ANNOTATION_POD_DEFAULTS, ANNOTATION_READY_IMAGE,
};
use crate::controller::streams::take_up;
use k8s_openapi::api::apps::v1::StatefulSetSpec;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde_json::Value;

macro_rules! released {
    ($commit:literal, $name:literal) => {{
        let text = include_str!(concat!("../../../../tests/released/", $commit, "/", $name, ".yaml"));
        serde_saphyr::from_str::<StatefulSet>(text).unwrap()
    }};
}

/// The StatefulSet after a pass of an operator that has a newer default image.
fn pass(resource: &MqttCluster, before: Option<&StatefulSet>) -> StatefulSet {
    pass_with(resource, &Observed { stateful_set: before.cloned(), ..Observed::default() })
}

fn pass_with(resource: &MqttCluster, observed: &Observed) -> StatefulSet {
    let mut cluster = validate(resource).unwrap();
    take_up(&mut cluster, observed, "newer").unwrap();
    let plan = plan(&cluster, observed, "newer", now());
    build(&cluster, &plan, cluster.has_leases().then(|| identity(&[])).as_ref()).stateful_set
}

fn template(set: &StatefulSet) -> &PodTemplateSpec {
    &set.spec.as_ref().unwrap().template
}

fn has_defaults(set: &StatefulSet) -> bool {
    json!(template(set))["metadata"]["annotations"][ANNOTATION_POD_DEFAULTS].is_string()
}

#[test]
fn upgrading_the_operator_changes_no_pod_template_of_d4fde9e() {
    for (before, resource) in [
        (released!("d4fde9e", "kafka"), kafka_cluster()),
        (released!("d4fde9e", "embedded"), embedded_cluster()),
        (released!("d4fde9e", "access"), chosen_access_cluster()),
        (released!("d4fde9e", "kafka-secured"), chosen_kafka_cluster()),
        (released!("d4fde9e", "kafka-tokens"), chosen_token_cluster()),
    ] {
        let first = pass(&resource, Some(&before));
        let second = pass(&resource, Some(&first));

        let update_strategy = before.spec.as_ref().unwrap().update_strategy.clone();
        assert_eq!(Some(StatefulSetSpec { update_strategy, ..first.spec.clone().unwrap() }), before.spec);
        assert_eq!(second, first);
    }
}

#[test]
fn upgrading_the_operator_changes_no_pod_template_of_77a21fb() {
    for (mut before, resource) in [
        (released!("77a21fb", "kafka"), kafka_cluster()),
        (released!("77a21fb", "embedded"), embedded_cluster()),
        (released!("77a21fb", "access"), chosen_access_cluster()),
        (released!("77a21fb", "kafka-secured"), chosen_kafka_cluster()),
        (released!("77a21fb", "kafka-tokens"), chosen_token_cluster()),
    ] {
        // The released operator records the image when the brokers are ready.
        let annotations = before.metadata.annotations.get_or_insert_default();
        annotations.insert(ANNOTATION_READY_IMAGE.to_owned(), "tidemill/broker:0.2.0".to_owned());

        assert_eq!(pass(&resource, Some(&before)).spec, before.spec);
    }
}

#[test]
fn the_stored_hash_of_a_template_never_changes() {
    let set = pass(&kafka_cluster(), Some(&released!("d4fde9e", "kafka")));

    assert_eq!(
        set.metadata.annotations.unwrap()[ANNOTATION_EARLIER_TEMPLATE],
        "af06dcf5e2cef99ba94839231f128b15"
    );
}

#[test]
fn an_existing_cluster_gets_the_defaults_exactly_when_it_restarts_anyway() {
    let upgraded = pass(&kafka_cluster(), Some(&released!("d4fde9e", "kafka")));
    for (change, restarts) in [
        (json!({"replicas": 5}), false),
        (json!({"image": "tidemill/broker:0.1.0"}), false),
        (json!({"pod": {"affinity": {}, "serviceAccountAnnotations": {"a": "b"}}}), false),
        (json!({"image": "other"}), true),
        (json!({"threads": 2}), true),
        (json!({"allowRollback": true}), true),
        (json!({"pod": {"labels": {"a": "b"}}}), true),
    ] {
        let after = pass(&with(kafka_cluster(), change.clone()), Some(&upgraded));

        assert_eq!(template(&after) != template(&upgraded), restarts, "{change}");
        assert_eq!(has_defaults(&after), restarts, "{change}");
    }
}

#[test]
fn the_grace_period_covers_the_drain_unless_that_alone_would_restart_the_brokers() {
    let upgraded = pass(&kafka_cluster(), Some(&released!("d4fde9e", "kafka")));
    for (change, before, secs) in [
        (json!({}), None, 95),
        (json!({}), Some(&upgraded), 60),
        (json!({"drain": {}}), Some(&upgraded), 60),
        (json!({"image": "other"}), Some(&upgraded), 95),
        (json!({"drain": {"timeoutSecs": 60}}), Some(&upgraded), 95),
        (json!({"drain": {"delaySecs": 20, "timeoutSecs": 600}}), Some(&upgraded), 650),
    ] {
        let set = pass(&with(kafka_cluster(), change.clone()), before);

        assert_eq!(json!(template(&set).spec)["terminationGracePeriodSeconds"], secs, "{change}");
    }
}

#[test]
fn the_defaults_stay_once_they_are_rolled_out() {
    let upgraded = pass(&kafka_cluster(), Some(&released!("d4fde9e", "kafka")));
    let mut changed = pass(&with(kafka_cluster(), json!({"threads": 2})), Some(&upgraded));
    let pods = vec![serde_json::from_value(json!(template(&upgraded))).unwrap()];
    let halfway = Observed { stateful_set: Some(changed.clone()), pods, ..Observed::default() };
    assert_eq!(pass_with(&kafka_cluster(), &halfway), upgraded, "reverted before the rollout is complete");

    changed.status =
        serde_json::from_value(json!({"replicas": 3, "updatedReplicas": 3, "readyReplicas": 3})).unwrap();
    let reverted = pass(&kafka_cluster(), Some(&changed));

    assert!(has_defaults(&reverted));
    assert_eq!(pass(&kafka_cluster(), Some(&reverted)), reverted);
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

    let pod = json!(template(&pass(&with(kafka_cluster(), spec), None)).spec);

    assert_eq!(pod["containers"][0]["resources"], json!({}));
    assert_eq!(pod["affinity"], json!({"podAntiAffinity": {}}));
}

#[test]
fn spec_pod_cannot_collide_with_anything_that_the_operator_sets() {
    let admin = with(chosen_kafka_cluster(), json!({"admin": {"tls": {}}, "allowRollback": true}));
    let mut collisions = Vec::new();
    for resource in [admin, chosen_access_cluster(), chosen_token_cluster(), chosen_streams_cluster()] {
        let pod = json!(template(&pass(&resource, None)));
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
