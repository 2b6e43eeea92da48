//! A Prometheus server, and a check of the names in a query against its series.

use super::items;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidemill_e2e::broker::free_port;
use tidemill_e2e::site::{HOST, Server, Site};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(super) struct Prometheus(Server);

/// Translates a PodMonitor as the Prometheus Operator does. `pods` are names and ports, and replace service discovery.
pub(super) fn scrape_config(monitor: &Value, pods: &[(String, u16)]) -> Value {
    let (metadata, endpoint) = (&monitor["metadata"], &monitor["spec"]["podMetricsEndpoints"][0]);
    let targets = pods.iter().map(|(pod, port)| {
        let labels =
            json!({"namespace": metadata["namespace"], "pod": pod, "__meta_kubernetes_pod_name": pod});
        json!({"targets": [format!("{HOST}:{port}")], "labels": labels})
    });
    let relabelings = endpoint["relabelings"].to_string().replace("targetLabel", "target_label");
    let relabelings: Value =
        serde_json::from_str(&relabelings.replace("sourceLabels", "source_labels")).unwrap();
    json!({
        "job_name": metadata["name"],
        "metrics_path": endpoint["path"],
        "honor_labels": endpoint["honorLabels"] == true,
        "static_configs": targets.collect::<Vec<_>>(),
        "relabel_configs": relabelings,
    })
}

fn is_separator(character: char) -> bool {
    !character.is_ascii_alphanumeric() && character != '_'
}

/// The metric name and the label matchers of each selector.
pub(super) fn selectors(query: &str) -> impl Iterator<Item = (&str, &str)> {
    query.split('}').filter_map(|part| {
        let (before, matchers) = part.split_once('{')?;
        Some((before.rsplit(is_separator).next()?, matchers))
    })
}

/// The names that follow each occurrence of `prefix`.
pub(super) fn names_after<'a>(text: &'a str, prefix: &'a str) -> Vec<&'a str> {
    text.split(prefix).skip(1).filter_map(|rest| rest.split(is_separator).next()).collect()
}

impl Prometheus {
    pub(super) async fn start(site: &Site, scrape_configs: &[Value], rules: &Value) -> Result<Self> {
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "scrape_configs": scrape_configs,
            "rule_files": [site.write("rules.json", &rules.to_string())?],
        });
        site.write("prometheus.json", &config.to_string())?;
        let port = free_port()?;
        let command = format!(
            "prometheus --config.file=prometheus.json --storage.tsdb.path=tsdb --web.listen-address={HOST}:{port}"
        );
        site.serve(&mut site.command(&command), port).await.map(Self)
    }

    /// The field `data` of a response of the HTTP API.
    pub(super) async fn get(&self, path: &str) -> Result<Value> {
        let mut socket = TcpStream::connect((HOST, self.0.endpoint.port)).await?;
        // HTTP/1.0 has no chunked responses.
        socket.write_all(format!("GET /api/v1/{path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        let mut response = String::new();
        socket.read_to_string(&mut response).await?;
        let (head, body) = response.split_once("\r\n\r\n").context("an HTTP response")?;
        ensure!(head.contains(" 200 "), "{response}");
        Ok(serde_json::from_str::<Value>(body)?["data"].take())
    }

    /// Fails unless the query returns series, and all of them have a numeric value and the labels.
    pub(super) async fn expect_series(&self, query: &str, labels: &[&str]) -> Result<()> {
        let encoded: Vec<_> = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let data = self.get(&format!("query?query={}", encoded.concat())).await?;
        ensure!(items(&data["result"]).count() > 0, "{query} returns no series");
        for series in items(&data["result"]) {
            ensure!(series["value"][1] != "NaN", "{query} returns NaN");
            for label in labels {
                ensure!(series["metric"][*label].is_string(), "{query} lacks the label {label}");
            }
        }
        Ok(())
    }

    /// Checks every metric, label and label value of `query`, because a misspelled name is no error in PromQL.
    /// Each selector must also be restricted to `job` and have `labels`.
    pub(super) async fn check_names(&self, query: &str, job: &str, labels: &[&str]) -> Result<()> {
        let groups = query.split("by (").skip(1).filter_map(|rest| rest.split_once(')'));
        let labels: Vec<_> =
            groups.flat_map(|(list, _)| list.split(", ")).chain(labels.iter().copied()).collect();
        let is_metric =
            |word: &&str| *word == "up" || word.starts_with("tidemill_") || word.starts_with("process_");
        let metrics = query.split(is_separator).filter(is_metric).count();
        ensure!(metrics > 0 && metrics == selectors(query).count(), "{query} has a metric without a job");
        let scope = format!(r#"job="{job}""#);
        for (metric, matchers) in selectors(query) {
            ensure!(matchers.starts_with(&scope), "{query} is not restricted to {scope}");
            for matcher in matchers.split(", ") {
                let (label, values) = matcher.trim_end_matches('"').split_once('"').context("a matcher")?;
                let label = label.trim_end_matches(is_separator);
                for value in values.split('|') {
                    self.expect_series(&format!(r#"{metric}{{{scope}, {label}="{value}"}}"#), &labels)
                        .await?;
                }
            }
        }
        Ok(())
    }
}
