//! Every `MqttCluster` that the manual and the samples show is one.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::fs;
use std::path::{Path, PathBuf};
use tidemill_crds::MqttCluster;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

#[test]
fn every_cluster_of_the_manual_and_the_samples_is_read() {
    let pages = [
        "README.md",
        "docs/bridges.md",
        "docs/install-kubernetes.md",
        "docs/prometheus.md",
        "docs/reference/mqttcluster.md",
        "docs/reference/mqttcluster-monitoring.md",
        "docs/reference/mqttcluster-bridges.md",
        "docs/reference/mqttcluster-stores.md",
        "docs/security/kubernetes.md",
    ];
    let mut shown: Vec<String> = Vec::new();
    for page in pages {
        let text = fs::read_to_string(root().join(page)).unwrap();
        let blocks = text.split("```yaml\n").skip(1).filter_map(|rest| Some(rest.split_once("```")?.0));
        shown.extend(blocks.filter(|block| block.contains("kind: MqttCluster")).map(str::to_owned));
    }
    for sample in fs::read_dir(root().join("deploy/samples")).unwrap() {
        let text = fs::read_to_string(sample.unwrap().path()).unwrap();
        // Some of them are other resources.
        shown.extend(
            text.split("\n---\n").filter(|text| text.contains("\nkind: MqttCluster")).map(str::to_owned),
        );
    }

    let clusters: Vec<MqttCluster> = shown.iter().map(|text| serde_saphyr::from_str(text).unwrap()).collect();

    assert!(clusters.len() > pages.len());
    for MqttCluster { spec, .. } in clusters {
        let stores = [
            spec.kafka.is_some(),
            spec.postgres.is_some(),
            spec.valkey.is_some(),
            spec.hbase.is_some(),
            spec.embedded.is_some(),
        ];
        assert_eq!(stores.into_iter().filter(|is_set| *is_set).count(), 1, "{spec:?}");
    }
}
