//! Runs the cases of `cases.yaml` with promtool.

use super::prometheus::selectors;
use super::{CHART, items};
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidemill_e2e::site::{Site, output_of};

const BROKER_RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/monitoring/alerts.yaml");

/// The samples of each series that fire the alert, and the samples that do not.
type Case = BTreeMap<String, [String; 2]>;

fn input(case: &Case, job: &str, fires: bool) -> Vec<Value> {
    let series = case.iter().map(|(series, [firing, quiet])| {
        let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
        json!({"series": format!(r#"{name}{{job="{job}",{labels}"#), "values": if fires { firing } else { quiet }})
    });
    series.collect()
}

fn test(alert: &str, case: &Case, job: &str, fires: bool) -> Value {
    // Another cluster in the opposite state must not change the result.
    let series = [input(case, job, fires), input(case, "other", !fires)].concat();
    json!({
        "name": format!("{case:?}"),
        "interval": "1m",
        "input_series": series,
        "promql_expr_test": [{
            "expr": format!(r#"count(ALERTS{{alertname="{alert}", alertstate="firing"}}) or vector(0)"#),
            "eval_time": "20m",
            "exp_samples": [{"labels": "{}", "value": u8::from(fires)}],
        }],
    })
}

#[tokio::test]
async fn every_alert_fires_and_stays_quiet() -> Result<()> {
    let site = Site::create()?;
    let mut cases: BTreeMap<String, Vec<Case>> = serde_saphyr::from_str(include_str!("cases.yaml"))?;
    let mut promtool = site.command("promtool test rules");
    for (file, job) in
        [(BROKER_RULES.to_owned(), "tidemill"), (format!("{CHART}/files/alerts.yaml"), "tidemill-operator")]
    {
        output_of(site.command("promtool check rules").arg(&file)).await?;
        let rules: Value = serde_saphyr::from_str(&std::fs::read_to_string(&file)?)?;
        for rule in items(&rules["groups"][0]["rules"]) {
            let alert = rule["alert"].as_str().unwrap();
            let cases = cases.remove(alert).with_context(|| format!("{alert} has no case"))?;
            for (metric, _) in selectors(rule["expr"].as_str().unwrap()) {
                let mut series = cases.iter().flat_map(Case::keys);
                assert!(series.any(|series| series.starts_with(metric)), "{alert} has no case for {metric}");
            }
            let tests: Vec<_> = cases
                .iter()
                .flat_map(|case| [true, false].map(|fires| test(alert, case, job, fires)))
                .collect();
            let single =
                site.write(alert, &json!({"groups": [{"name": job, "rules": [rule]}]}).to_string())?;
            promtool.arg(site.write(
                &format!("{alert}.test"),
                &json!({"rule_files": [single], "tests": tests}).to_string(),
            )?);
        }
    }

    assert!(cases.is_empty(), "cases without an alert: {cases:?}");
    output_of(&mut promtool).await.map(drop)
}
