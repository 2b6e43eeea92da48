//! What the manual promises: its configs are valid, and its links lead somewhere.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use tidemill_contract::config::Config;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").canonicalize().unwrap()
}

/// Path and text of each page: those at the top, and everything below `docs`.
fn pages() -> Vec<(PathBuf, String)> {
    let mut folders = vec![root().join("docs")];
    let mut pages: Vec<PathBuf> = files(&root());
    while let Some(folder) = folders.pop() {
        let below = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
        folders.extend(below.filter(|path| path.is_dir()));
        pages.extend(files(&folder));
    }
    let read = |page: PathBuf| (page.clone(), fs::read_to_string(page).unwrap());
    pages.into_iter().map(read).collect()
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

fn without_blocks(text: &str) -> String {
    let mut is_inside = false;
    let is_text = |line: &&str| {
        let is_fence = line.trim_start().starts_with("```");
        is_inside ^= is_fence;
        !is_fence && !is_inside
    };
    text.lines().filter(is_text).collect::<Vec<_>>().join("\n")
}

/// The anchor that a heading gets.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().to_lowercase();
    let kept = kept.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_' | ' '));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

fn anchors(page: &Path) -> BTreeSet<String> {
    let text = without_blocks(&fs::read_to_string(page).unwrap());
    let headings = text.lines().filter(|line| line.starts_with('#'));
    headings.map(|line| anchor(line.trim_start_matches('#'))).collect()
}

/// Why `link`, which stands in `page`, leads nowhere.
fn broken(page: &Path, link: &str) -> Option<String> {
    let (path, heading) = link.split_once('#').unwrap_or((link, ""));
    let target = if path.is_empty() { page.to_owned() } else { page.parent()?.join(path) };
    if !target.exists() {
        return Some(format!("{}: {link} leads nowhere", page.display()));
    }
    let is_known = heading.is_empty() || anchors(&target).contains(heading);
    (!is_known).then(|| format!("{}: {link} names no heading", page.display()))
}

#[test]
fn every_config_in_the_manual_is_valid() {
    let yaml = pages().into_iter().flat_map(|(_, text)| blocks(&text, "yaml"));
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

#[test]
fn every_link_of_the_manual_leads_to_a_page_and_a_heading() {
    let mut found = 0;
    let mut nowhere = Vec::new();
    for (page, text) in pages() {
        let text = without_blocks(&text);
        let links = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.contains("://")) {
            found += 1;
            nowhere.extend(broken(&page, link));
        }
    }

    assert!(found > 50, "{found} links");
    assert!(nowhere.is_empty(), "{}", nowhere.join("\n"));
}
