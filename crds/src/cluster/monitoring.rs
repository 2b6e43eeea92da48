//! `spec.monitoring`: objects for the Prometheus Operator and for Grafana.

use super::settings::Text;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use std::collections::BTreeMap;

/// Objects for the Prometheus Operator and for Grafana.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct Monitoring {
    /// Labels of all three objects, for the selectors of Prometheus. They cannot replace the operator's labels.
    /// Default: none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub labels: BTreeMap<String, Text>,
    /// Creates the PodMonitor `<cluster>-metrics`. Set `{}` to enable it. Default: disabled.
    pub pod_monitor: Option<PodMonitorSettings>,
    /// Creates the PrometheusRule `<cluster>-alerts`. Set `{}` to enable it. Default: disabled.
    pub prometheus_rule: Option<PrometheusRuleSettings>,
    /// Creates the ConfigMap `<cluster>-dashboard` for the Grafana sidecar. Set `{}` to enable it. Default: disabled.
    pub dashboard: Option<DashboardSettings>,
}

/// The PodMonitor of the brokers.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodMonitorSettings {
    /// Scrape interval in seconds, 1 to 120. Default: the interval of Prometheus.
    #[schemars(range(min = 1, max = 120))]
    pub interval_secs: Option<u16>,
}

/// The alerts of the cluster.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PrometheusRuleSettings {
    /// Labels of every alert, for routing in Alertmanager. They can replace `severity`. Default: none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub alert_labels: BTreeMap<String, Text>,
    /// Names of the alerts to omit, such as `TidemillMessagesDropped`. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub disabled_alerts: Vec<Text>,
    /// URL of your copy of the page `docs/monitoring.md`. Each alert links to its section in `runbook_url`. Default: no links.
    #[schemars(length(min = 1, max = 2048), regex(pattern = r"^https?://[^\s#{}]+$"))]
    pub runbook_url: Option<String>,
}

/// The ConfigMap with the Grafana dashboard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DashboardSettings {
    /// Labels by which the Grafana sidecar selects the ConfigMap. Default: `grafana_dashboard: "1"`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub labels: BTreeMap<String, Text>,
    /// Annotations of the ConfigMap, for example to select the target directory of the sidecar. Default: none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub annotations: BTreeMap<String, Text>,
}
