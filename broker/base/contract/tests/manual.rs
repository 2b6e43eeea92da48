//! The broker configs in the manual are valid.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::fs;
use std::path::{Path, PathBuf};
use tidemill_contract::config::Config;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").canonicalize().unwrap()
}

/// The text of each page: those at the top, and everything below `docs`.
fn pages() -> Vec<String> {
    let mut folders = vec![root().join("docs")];
    let mut pages: Vec<PathBuf> = files(&root());
    while let Some(folder) = folders.pop() {
        let below = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
        folders.extend(below.filter(|path| path.is_dir()));
        pages.extend(files(&folder));
    }
    pages.into_iter().map(|page| fs::read_to_string(page).unwrap()).collect()
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

/// The text between fences, those of `language` only.
fn blocks(text: &str, language: &str) -> Vec<String> {
    let mut lines = text.lines();
    let mut blocks = Vec::new();
    while let Some(line) = lines.next() {
        let Some(found) = line.trim_start().strip_prefix("```") else { continue };
        let block: Vec<_> = lines.by_ref().take_while(|line| line.trim_start() != "```").collect();
        if found == language {
            blocks.push(block.join("\n"));
        }
    }
    blocks
}

#[test]
fn every_config_in_the_manual_is_valid() {
    let yaml = pages().into_iter().flat_map(|text| blocks(&text, "yaml"));
    // Others show an MqttCluster, rules, chart values, or a config of Prometheus, Compose or Argo CD.
    let of_broker = yaml.filter(|text| {
        ![
            "apiVersion:",
            "scrape_configs:",
            "rules:",
            "services:",
            "awsIdentityFor:",
            "resource.customizations",
        ]
        .iter()
        .any(|key| text.contains(key))
    });

    let configs: Vec<Config> = of_broker.map(|text| serde_saphyr::from_str(&text).unwrap()).collect();

    configs.iter().for_each(|config| assert_eq!(config.check(), Ok(())));
    assert!(configs.iter().any(|config| !config.shared_subscriptions.groups.is_empty()));
}
