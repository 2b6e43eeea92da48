//! `tidemill status`.

use super::listing::{Missing, parse};
use crate::api::Path;
use crate::error::{Exit, Result};
use crate::kubernetes::{Cluster, elements};
use crate::output::{Cell, Output, Table, row};
use crate::{Context, format};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tidemill_contract::admin::BrokerStatus;
use tidemill_contract::admin::bridges::BridgeState;
use tidemill_contract::admin::trouble::Affected;
use tidemill_diagnostics::documents::findings::Findings;
use tidemill_diagnostics::documents::overview::{BrokerOverview, Overview, RecentDrop};
use tidemill_diagnostics::drops::{Cause, WINDOW_MINUTES};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The exit code is 6 if there is a health issue. Dropped messages and other findings do not change the exit code.

Examples:
  tidemill status
  kubectl tidemill status -n messaging --cluster prod -o json"
)]
pub(crate) struct Args {}

pub(super) async fn run(context: &Context) -> Result<()> {
    let (api, out) = (context.api().await?, &context.out);
    let cluster = context.cluster().await?;
    let rollout = cluster.as_ref().and_then(|cluster| rollout(&cluster.resource));
    let mut issues =
        cluster.filter(|_| rollout.is_none()).map(|cluster| resource_issues(cluster)).unwrap_or_default();
    // Without a broker, only the conditions of the resource explain the failure.
    let status = api.get(&Path::new("/v1/status")).await;
    let status = status.inspect_err(|_| issues.iter().for_each(|issue| out.warn(issue)))?;
    let mut document = match api.get(&Path::new("/v1/overview")).await {
        Ok(document) => document,
        Err(error) => {
            issues.push(format!("the cluster overview is unavailable: {}", error.message));
            return print_one_broker(out, &status, issues);
        }
    };
    let overview: Overview = parse(&document)?;
    match &rollout {
        Some(step) => {
            out.note(&format!("A change is in progress: {step}"));
            issues.extend(rollout_issues(&overview));
        }
        None => issues.extend(cluster_issues(&overview)),
    }
    if !out.is_json() {
        print_overview(out, &overview, &issues)?;
    }
    let findings = api.get(&Path::new("/v1/findings")).await?;
    if out.is_json() {
        document["healthy"] = (issues.is_empty() && losses(&overview).is_none()).into();
        document["progressing"] = json!(rollout);
        document["issues"] = json!(issues);
        document["findings"] = findings["findings"].clone();
        out.json(&document)?;
    } else {
        print_findings(out, &overview, parse(&findings)?)?;
    }
    match (issues.is_empty(), rollout) {
        (false, _) => Err(Exit::Problem.into()),
        (true, None) => Missing::of(out, &findings).into_result(),
        (true, Some(_)) => Ok(()),
    }
}

/// The current step of a planned change, if the operator reports no problem.
fn rollout(resource: &Value) -> Option<String> {
    let conditions = elements(&resource["status"]["conditions"]);
    let find = |kind: &str, status: &str| {
        conditions.iter().find(|one| one["type"] == kind && one["status"] == status)
    };
    let progressing =
        find("Available", "True").and(find("Degraded", "False")).and(find("Progressing", "True"))?;
    progressing["message"].as_str().map(str::to_owned)
}

/// Restarting brokers and moving partition groups are expected during a rollout.
fn rollout_issues(overview: &Overview) -> Vec<String> {
    let mut issues = Vec::new();
    for BrokerOverview { status, bridges, .. } in overview.brokers.iter().filter(|one| one.status.ready) {
        let is_connecting = bridges.iter().all(|bridge| bridge.state != BridgeState::Failing);
        let is_expected = |affected| {
            affected == Affected::PartitionGroups || (affected == Affected::Bridges && is_connecting)
        };
        let unexpected = status.troubles.iter().filter(|issue| !is_expected(issue.affected));
        issues.extend(unexpected.map(|issue| format!("{}: {issue}", status.member)));
    }
    issues
}

fn resource_issues(cluster: &Cluster) -> Vec<String> {
    let issue = |condition: &Value| {
        let [kind, status, message] =
            ["type", "status", "message"].map(|key| condition[key].as_str().unwrap_or_default());
        matches!((kind, status), ("Ready", "False" | "Unknown") | ("Degraded", "True"))
            .then(|| format!("MqttCluster {} has {kind}={status}: {message}", cluster.name))
    };
    elements(&cluster.resource["status"]["conditions"]).iter().filter_map(issue).collect()
}

fn broker_issues(status: &BrokerStatus) -> impl Iterator<Item = String> {
    let waiting =
        (!status.ready).then(|| format!("{} is not ready: {}", status.member, status.waiting_for.join(", ")));
    waiting.into_iter().chain(status.troubles.iter().map(|issue| format!("{}: {issue}", status.member)))
}

fn cluster_issues(overview: &Overview) -> Vec<String> {
    let mut issues: Vec<_> =
        overview.missing.iter().map(|one| format!("{} {}", one.broker, one.reason)).collect();
    for broker in &overview.brokers {
        issues.extend(broker_issues(&broker.status));
        let failing = broker.bridges.iter().filter(|bridge| bridge.state == BridgeState::Failing);
        issues.extend(
            failing.map(|bridge| format!("{}: the bridge {} is failing", broker.status.member, bridge.name)),
        );
    }
    if let count @ 1.. = usize::from(overview.partition_groups).saturating_sub(served_groups(overview)) {
        issues.push(format!(
            "{count} of {} partition groups are not served by a responding broker",
            overview.partition_groups
        ));
    }
    issues
}

fn served_groups(overview: &Overview) -> usize {
    let owned = overview.brokers.iter().flat_map(|broker| &broker.status.partition_groups);
    owned.filter(|one| one.serving).map(|one| one.group).collect::<BTreeSet<_>>().len()
}

fn unexpected(drops: &[RecentDrop]) -> u64 {
    drops.iter().filter(|one| !one.expected).map(|one| one.count).sum()
}

fn dropped(count: u64) -> String {
    let messages = if count == 1 { "message was" } else { "messages were" };
    format!("{count} acknowledged {messages} dropped in the last {WINDOW_MINUTES} minutes")
}

/// The recent losses that prevent the result `healthy`.
fn losses(overview: &Overview) -> Option<String> {
    match (unexpected(&overview.drops), overview.incidents.is_empty()) {
        (0, true) => None,
        (0, false) => Some(format!("messages may have been lost in the last {WINDOW_MINUTES} minutes")),
        (count, _) => Some(dropped(count)),
    }
}

fn health(issues: &[String], losses: Option<String>) -> Cell {
    match (issues.is_empty(), losses) {
        (true, None) => Cell::from("healthy").good(),
        (false, None) => Cell::from("degraded").bad(),
        (true, Some(losses)) => Cell::from(losses).bad(),
        (false, Some(losses)) => Cell::from(format!("degraded; {losses}")).bad(),
    }
}

fn print_overview(out: &Output, overview: &Overview, issues: &[String]) -> Result<()> {
    let brokers = &overview.brokers;
    let sum = |value: fn(&BrokerOverview) -> u64| brokers.iter().map(value).sum::<u64>();
    let ready = sum(|one| one.status.ready.into());
    out.fields([
        ("Cluster", overview.cluster.as_str().into()),
        ("Health", health(issues, losses(overview))),
        ("Brokers", format!("{ready} of {} ready", brokers.len() + overview.missing.len()).into()),
        (
            "Partition groups",
            format!("{} of {} served", served_groups(overview), overview.partition_groups).into(),
        ),
        ("Clients", sum(|one| one.status.connections).into()),
        ("Subscriptions", sum(|one| one.gauges.subscriptions).into()),
        (
            "Retained messages",
            brokers
                .iter()
                .map(|one| one.gauges.retained)
                .max()
                .map(|count| format!("{count}, including $SYS"))
                .into(),
        ),
    ])?;
    let rows = brokers.iter().map(|BrokerOverview { status, gauges, uptime_ms, .. }| {
        let state = match (status.ready, status.troubles.is_empty()) {
            (true, true) => Cell::from("ready").good(),
            (true, false) => Cell::from("degraded").warning(),
            (false, _) => Cell::from("not ready").bad(),
        };
        row![
            status.member.as_str(),
            state,
            status.version.as_str(),
            format::duration(uptime_ms / 1_000),
            status.connections,
            gauges.sessions,
            gauges.backlog,
            status.partition_groups.len() as u64,
            Cell::bytes(gauges.memory_bytes)
        ]
    });
    out.section(
        ["BROKER", "STATE", "VERSION", "UPTIME", "CLIENTS", "SESSIONS", "BACKLOG", "GROUPS", "MEMORY"],
        rows,
    )?;
    print_producers(out, brokers)?;
    print_issues(out, issues)
}

/// Brokers can use different producers during a rollout.
fn print_producers(out: &Output, brokers: &[BrokerOverview]) -> Result<()> {
    let mut counts = BTreeMap::<_, u64>::new();
    for one in brokers.iter().flat_map(|broker| &broker.status.kafka_producers) {
        *counts.entry((&one.bridge, one.to_string())).or_default() += 1;
    }
    out.section(["BROKERS", "KAFKA PRODUCER"], counts.into_iter().map(|((_, text), count)| row![count, text]))
}

fn print_issues(out: &Output, issues: &[String]) -> Result<()> {
    out.section(["HEALTH ISSUES"], issues.iter().map(|issue| [Cell::from(issue.as_str()).bad()]))
}

fn print_findings(out: &Output, overview: &Overview, Findings { findings, .. }: Findings) -> Result<()> {
    let Overview { drops, incidents, .. } = overview;
    out.line("")?;
    out.line(if findings.is_empty() && drops.is_empty() && incidents.is_empty() {
        Cell::from("No findings.")
    } else {
        Cell::from("FINDINGS").bold()
    })?;
    let mut rows = Vec::new();
    for one in drops {
        let kind = if one.expected {
            Cell::from("expectedDrops").dim()
        } else {
            Cell::from("droppedMessages").bad()
        };
        rows.push(row![kind, Cell::from(one.cause.as_str()).bold()]);
        rows.push(row!["", format!("{}: {}.", dropped(one.count), one.reason)]);
        let mut facts = format!(
            "Last drop: {}. Brokers: {}.",
            format::time_and_age(&one.last_time),
            one.brokers.join(", ")
        );
        if !one.receivers.is_empty() {
            facts += &format!(" Receivers include: {}.", one.receivers.join(", "));
        }
        rows.push(row!["", Cell::from(facts).dim()]);
        if one.cause == Cause::BRIDGE_REJECTED.label {
            rows.push(row![
                "",
                "Remedy: Correct the route or the target, and run `tidemill bridges resend NAME`."
            ]);
        }
    }
    if drops.iter().any(|one| !one.expected && one.cause != Cause::BRIDGE_REJECTED.label) {
        rows.push(row!["", "Remedy: Check the events of the receivers. If the cause is a limit, increase it or consume messages sooner."]);
    }
    for one in incidents {
        rows.push(row![Cell::from(one.kind.as_str()).bad(), Cell::from(one.subject.as_str()).bold()]);
        rows.push(row!["", one.reason.as_str()]);
        let time = format!("Last detection: {}.", format::time_and_age(&one.last_time));
        rows.push(row!["", Cell::from(time).dim()]);
    }
    for similar in findings.chunk_by(|a, b| a.kind == b.kind && a.remedy == b.remedy) {
        for finding in similar {
            rows.push(row![
                Cell::from(format::name(&finding.kind)).warning(),
                Cell::from(finding.subject.as_str()).bold()
            ]);
            rows.push(row!["", finding.summary.as_str()]);
            rows.extend(finding.evidence.iter().map(|fact| row!["", Cell::from(fact.as_str()).dim()]));
        }
        rows.push(row!["", format!("Remedy: {}", similar[0].remedy)]);
    }
    out.rows(&mut Table::without_headings(), rows)
}

/// For a broker that has no overview, because it is old or still starting.
fn print_one_broker(out: &Output, document: &Value, mut issues: Vec<String>) -> Result<()> {
    let status: BrokerStatus = parse(document)?;
    issues.extend(broker_issues(&status));
    issues.extend(
        status
            .members
            .iter()
            .filter(|one| !one.reachable)
            .map(|one| format!("{} is unreachable", one.member)),
    );
    if out.is_json() {
        out.json(
            &json!({"healthy": issues.is_empty(), "issues": issues, "brokers": [{"status": document}]}),
        )?;
    } else {
        out.fields([
            ("Broker", status.member.into()),
            ("Version", status.version.into()),
            ("Health", health(&issues, None)),
            ("Clients", status.connections.into()),
        ])?;
        print_issues(out, &issues)?;
    }
    if issues.is_empty() { Ok(()) } else { Err(Exit::Problem.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollout_is_normal_only_while_the_cluster_is_available_and_not_degraded() {
        for (available, degraded, expected) in
            [("True", "False", true), ("True", "True", false), ("False", "False", false)]
        {
            let conditions = [("Available", available), ("Degraded", degraded), ("Progressing", "True")]
                .map(|(kind, status)| json!({"type": kind, "status": status, "message": "step"}));
            assert_eq!(rollout(&json!({"status": {"conditions": conditions}})).is_some(), expected);
        }
    }
}
