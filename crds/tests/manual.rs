//! Every `MqttCluster` that the manual and the samples show is one.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::fs;
use std::path::{Path, PathBuf};
use tidemill_crds::MqttCluster;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the Markdown files below `directory`.
fn pages(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.flat_map(|path| if path.is_dir() { pages(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

#[test]
fn every_cluster_of_the_manual_and_the_samples_is_read() {
    let mut shown: Vec<String> = Vec::new();
    for page in pages(&root().join("docs")).into_iter().chain([root().join("README.md")]) {
        let text = fs::read_to_string(page).unwrap();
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

    assert!(clusters.len() > 9);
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
