//! The objects in `tests/released`, which the operator of 0.3.0 built.

use super::*;
use crate::controller::names::ANNOTATION_READY_IMAGE;
use crate::controller::plan::Operation;
use crate::controller::streams::take_up;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use serde_json::{Value, from_value};

fn released(name: &str) -> (ConfigMap, StatefulSet) {
    let path = format!("{}/tests/released/cacbbd75/{name}.yaml", env!("CARGO_MANIFEST_DIR"));
    let documents: Vec<Value> = serde_saphyr::from_multiple(&std::fs::read_to_string(path).unwrap()).unwrap();
    let [map, set] = documents.try_into().unwrap();
    let mut set: StatefulSet = from_value(set).unwrap();
    // The operator records the image when the brokers are ready.
    set.annotations_mut().insert(ANNOTATION_READY_IMAGE.to_owned(), "tidemill/broker:0.3.0".to_owned());
    set.status = Some(Default::default());
    (from_value(map).unwrap(), set)
}

/// One pass of an operator that has a newer default image.
fn pass(resource: &MqttCluster, (map, set): (ConfigMap, StatefulSet)) -> (Operation, Objects) {
    let mut observed = Observed { stateful_set: Some(set), ..Observed::default() };
    observed.access.config_maps.insert(map.name_any(), map);
    let mut cluster = validate(resource).unwrap();
    take_up(&mut cluster, &observed).unwrap();
    let plan = plan(&cluster, &observed, "newer", now());
    (plan.operation, build(&cluster, &plan, cluster.has_authority().then(|| identity(&[])).as_ref()))
}

#[test]
fn upgrading_the_operator_changes_no_pod_template_and_no_config() {
    for (name, resource) in [
        ("kafka", kafka_cluster()),
        ("embedded", embedded_cluster()),
        ("access", chosen_access_cluster()),
        ("kafka-secured", chosen_kafka_cluster()),
        ("kafka-tokens", chosen_token_cluster()),
    ] {
        let (map, set) = released(name);

        let (operation, objects) = pass(&resource, (map.clone(), set.clone()));

        assert_eq!(operation, Operation::Steady, "{name}");
        assert_eq!((objects.config_map.data, objects.stateful_set.spec), (map.data, set.spec), "{name}");
    }
}

#[test]
fn a_cluster_with_the_admin_api_restarts_once_and_keeps_its_image() {
    let resource = with(embedded_cluster(), json!({"admin": {"tls": {}}}));

    let (operation, objects) = pass(&resource, released("admin"));

    assert_eq!(operation, Operation::Roll);
    assert!(json!(objects.config_map.data).to_string().contains("adminCommonNames"));
    let (_, again) = pass(&resource, (objects.config_map, objects.stateful_set.clone()));
    assert_eq!(again.stateful_set.spec, objects.stateful_set.spec);
    let pod = objects.stateful_set.spec.unwrap().template.spec.unwrap();
    assert_eq!(pod.containers[0].image.as_deref(), Some("tidemill/broker:0.3.0"));
}
