//! Prints the result of a benchmark, and decides its exit code.

use super::Args;
use crate::error::{Error, Exit, Result};
use crate::output::{Cell, Output};
use serde_json::json;
use std::time::Duration;
use tidemill_load::latencies::Latencies;
use tidemill_load::totals::Totals;

pub(super) fn print(
    args: &Args,
    totals: &Totals,
    elapsed: Duration,
    is_interrupted: bool,
    out: &Output,
) -> Result<()> {
    let active = elapsed.min(args.duration).max(Duration::from_micros(totals.last_arrival_micros));
    let rate = (totals.received as f64 / active.as_secs_f64()).round() as u64;
    if out.is_json() {
        let mut document = json!(totals);
        document["messagesPerSecond"] = rate.into();
        out.json(&document)?;
    } else {
        print_tables(totals, rate, out)?;
    }
    let repeated = if args.qos == 1 { 0 } else { totals.repeated };
    let faults = [
        (totals.lost, "lost"),
        (totals.unacknowledged, "not acknowledged"),
        (totals.out_of_order, "out of order"),
        (repeated, "repeated"),
    ];
    let Some((count, fault)) = faults.into_iter().find(|(count, _)| *count > 0) else { return Ok(()) };
    let remedy = if totals.disconnects > 0 && (args.qos == 0 || !args.persistent) {
        "Clients were disconnected. Delivery across a reconnect requires --persistent and QoS 1 or 2."
    } else if is_interrupted && totals.lost + totals.unacknowledged > 0 {
        "Ctrl-C limits the wait to 3 s, so these messages may have been in flight. Repeat the run without Ctrl-C."
    } else if totals.received > 0 && totals.disconnects > 0 {
        "Clients were disconnected, and reconnect only to their own address. Check that each address was available again within --wait."
    } else if totals.received > 0 {
        "A queue limit or the ACL may have dropped messages. Run `tidemill status`, or reduce --rate or --window."
    } else {
        "Run `tidemill status`. Check that the ACL allows publishing below --prefix, and that --size is within the broker's limit."
    };
    Err(Error::new(Exit::Problem, format!("{count} of {} messages were {fault}", totals.published))
        .remedy(remedy))
}

fn print_tables(totals: &Totals, rate: u64, out: &Output) -> Result<()> {
    let fault = |count: u64| if count > 0 { Cell::from(count).bad() } else { count.into() };
    let fields = [
        ("Published", totals.published.into()),
        ("Received", totals.received.into()),
        ("Messages per second", rate.into()),
        ("Lost", fault(totals.lost)),
        ("Repeated", fault(totals.repeated)),
        ("Out of order", fault(totals.out_of_order)),
        ("Late", fault(totals.late)),
        ("Unacknowledged", fault(totals.unacknowledged)),
        ("Skipped", fault(totals.skipped)),
        ("Disconnects", fault(totals.disconnects)),
    ];
    let reason = totals.last_disconnect_reason.as_deref().map(|reason| ("Last disconnect", reason.into()));
    out.fields(fields.into_iter().chain(reason))?;
    let row = |name: &str, latencies: &Latencies| {
        let [p50, p90, p99, max] = latencies.percentiles().map(|(_, micros)| {
            Cell::number(micros.map_or("-".to_owned(), |micros| format!("{:.2} ms", micros as f64 / 1e3)))
        });
        [name.into(), p50, p90, p99, max]
    };
    out.section(
        ["LATENCY", "P50", "P90", "P99", "MAX"],
        [row("Acknowledgment", &totals.acknowledgement_micros), row("Delivery", &totals.delivery_micros)],
    )
}
