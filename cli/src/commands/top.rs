//! `tidemill top`.

use super::listing::parse;
use crate::api::Path;
use crate::error::{Exit, Result};
use crate::output::{Cell, Output, row};
use crate::{Context, format};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::json;
use std::num::NonZeroU64;
use std::time::Duration;
use tidemill_diagnostics::documents::overview::{BrokerOverview, Counters, Histogram, Overview};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tidemill top
  tidemill top --interval 10s --count 1 -o json")]
pub(crate) struct Args {
    /// Time between updates
    #[arg(short, long, value_name = "DURATION", default_value = "2s", value_parser = format::parse_duration)]
    interval: Duration,
    /// Exit after this number of updates
    #[arg(short, long, value_name = "N")]
    count: Option<NonZeroU64>,
}

/// One broker during one interval. The rates are unknown in the first interval after its start.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Load {
    broker: String,
    clients: u64,
    backlog: u64,
    memory_bytes: u64,
    per_second: Option<Rates>,
    acknowledgement_p99: Option<Percentile>,
    delivery_p99: Option<Percentile>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Rates {
    connections_opened: f64,
    messages_received: f64,
    messages_sent: f64,
    messages_dropped: f64,
    cpu_ms: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
enum Percentile {
    AtMostMicros(u64),
    AboveMicros(u64),
}

pub(super) async fn run(args: Args, context: &Context) -> Result<()> {
    let (api, out, path) = (context.api().await?, &context.out, Path::new("/v1/overview"));
    let mut previous: Overview = parse(&api.get(&path).await?)?;
    let progress = out.progress();
    progress.set("Measuring");
    for _ in 0..args.count.map_or(u64::MAX, NonZeroU64::get) {
        tokio::time::sleep(args.interval).await;
        let current: Overview = match api.get(&path).await {
            Err(error) if error.exit == Exit::Unreachable && args.count.is_none() => {
                out.warn(&format!("{}; retrying", error.message));
                continue;
            }
            document => parse(&document?)?,
        };
        let loads: Vec<_> = current.brokers.iter().map(|broker| load(&previous, broker)).collect();
        print(out, &current, &loads)?;
        previous = current;
    }
    if previous.missing.is_empty() { Ok(()) } else { Err(Exit::Incomplete.into()) }
}

fn load(previous: &Overview, now: &BrokerOverview) -> Load {
    let before = previous
        .brokers
        .iter()
        .find(|one| one.status.incarnation == now.status.incarnation && one.uptime_ms < now.uptime_ms);
    let per_second = before.map(|before| {
        let secs = (now.uptime_ms - before.uptime_ms) as f64 / 1e3;
        let rate = |total: fn(&Counters) -> u64| {
            total(&now.counters).saturating_sub(total(&before.counters)) as f64 / secs
        };
        Rates {
            connections_opened: rate(|totals| totals.connections_opened),
            messages_received: rate(|totals| totals.messages_received),
            messages_sent: rate(|totals| totals.messages_sent),
            messages_dropped: rate(|totals| totals.messages_dropped),
            cpu_ms: rate(|totals| totals.cpu_ms),
        }
    });
    Load {
        broker: now.status.member.clone(),
        clients: now.status.connections,
        backlog: now.gauges.backlog,
        memory_bytes: now.gauges.memory_bytes,
        per_second,
        acknowledgement_p99: before
            .and_then(|before| p99(&before.acknowledgement_latency, &now.acknowledgement_latency)),
        delivery_p99: before.and_then(|before| p99(&before.delivery_latency, &now.delivery_latency)),
    }
}

fn p99(before: &Histogram, now: &Histogram) -> Option<Percentile> {
    let count = now.count.checked_sub(before.count).filter(|count| *count > 0)?;
    let mut buckets = now.cumulative_counts.iter().zip(&before.cumulative_counts);
    match buckets.position(|(now, before)| now.saturating_sub(*before) >= count - count / 100) {
        Some(index) => now.bounds_micros.get(index).copied().map(Percentile::AtMostMicros),
        None => now.bounds_micros.last().copied().map(Percentile::AboveMicros),
    }
}

fn print(out: &Output, overview: &Overview, loads: &[Load]) -> Result<()> {
    let time = format!("{:.0}", Timestamp::now());
    if out.is_json() {
        return out.json_line(&json!({"time": time, "brokers": loads, "missing": overview.missing}));
    }
    out.new_screen()?;
    out.line(format!("Cluster {} at {time}", overview.cluster))?;
    let rows = loads.iter().map(|load| summary(&load.broker, std::slice::from_ref(load)));
    let headings = [
        "BROKER",
        "CLIENTS",
        "CONN/S",
        "IN/S",
        "OUT/S",
        "DROP/S",
        "BACKLOG",
        "ACK-P99",
        "DELIVERY-P99",
        "CPU",
        "MEMORY",
    ];
    out.section(headings, rows.chain((loads.len() > 1).then(|| summary("total", loads).map(Cell::bold))))?;
    out.section(
        ["MISSING"],
        overview.missing.iter().map(|one| [Cell::from(format!("{} {}", one.broker, one.reason)).bad()]),
    )
}

/// Adds the values of the brokers. For latencies, it takes the maximum.
fn summary(name: &str, loads: &[Load]) -> [Cell; 11] {
    let sum = |value: fn(&Load) -> u64| loads.iter().map(value).sum::<u64>();
    let rate = |value: fn(&Rates) -> f64, unit: &str| {
        let total: f64 = loads.iter().map(|load| load.per_second.as_ref().map(value)).sum::<Option<_>>()?;
        Some(Cell::number(format!("{total:.*}{unit}", usize::from(total < 10.0))))
    };
    let latency = |value: fn(&Load) -> Option<Percentile>| {
        Cell::number(match loads.iter().filter_map(value).max() {
            Some(Percentile::AtMostMicros(bound)) => format!("{:?}", Duration::from_micros(bound)),
            Some(Percentile::AboveMicros(bound)) => format!(">{:?}", Duration::from_micros(bound)),
            None => "-".to_owned(),
        })
    };
    row![
        name,
        sum(|load| load.clients),
        rate(|rates| rates.connections_opened, ""),
        rate(|rates| rates.messages_received, ""),
        rate(|rates| rates.messages_sent, ""),
        rate(|rates| rates.messages_dropped, ""),
        sum(|load| load.backlog),
        latency(|load| load.acknowledgement_p99),
        latency(|load| load.delivery_p99),
        rate(|rates| rates.cpu_ms / 10.0, "%"),
        Cell::bytes(sum(|load| load.memory_bytes))
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_percentile_covers_only_the_interval() {
        let histogram = |fast, medium, count| Histogram {
            bounds_micros: vec![10, 50],
            cumulative_counts: vec![fast, medium],
            count,
        };
        let before = histogram(9_000, 9_000, 9_000);
        assert_eq!(p99(&before, &before), None);
        assert_eq!(p99(&before, &histogram(9_099, 9_099, 9_100)), Some(Percentile::AtMostMicros(10)));
        assert_eq!(p99(&before, &histogram(9_098, 9_100, 9_100)), Some(Percentile::AtMostMicros(50)));
        assert_eq!(p99(&before, &histogram(9_000, 9_000, 9_001)), Some(Percentile::AboveMicros(50)));
    }
}
