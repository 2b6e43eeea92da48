//! Writes the logs of all brokers to standard error if `TIDEMILL_LOG` is set, and notes lost messages and failed links.

use crate::history::Time;
use parking_lot::Mutex;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use tidemill_simulated_system::{Process, now};
use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

static HAS_REPORTED_LOSS: AtomicBool = AtomicBool::new(false);
static LINK_TIMEOUTS: Mutex<Vec<Time>> = Mutex::new(Vec::new());

pub(crate) fn start() -> anyhow::Result<()> {
    let directives = std::env::var("TIDEMILL_LOG").ok();
    let filter = directives.as_deref().map(tidemill_broker::log_filter::parse).transpose()?;
    let prefix: fn(&mut Writer<'_>) -> fmt::Result = write_prefix;
    let lines =
        tracing_subscriber::fmt::layer().with_timer(prefix).with_ansi(false).with_writer(std::io::stderr);
    let lines = filter.map(|filter| lines.with_filter(filter));
    let reports = Targets::new()
        .with_default(LevelFilter::ERROR)
        .with_target("tidemill_cluster::peer::link", LevelFilter::INFO);
    tracing_subscriber::registry().with(Reports.with_filter(reports)).with(lines).init();
    Ok(())
}

/// The simulated Kafka loses nothing, so each such report is wrong.
pub(crate) fn has_reported_loss() -> bool {
    HAS_REPORTED_LOSS.load(Ordering::Relaxed)
}

pub(crate) fn link_timeouts() -> Vec<Time> {
    LINK_TIMEOUTS.lock().clone()
}

struct Reports;

impl<S: Subscriber> Layer<S> for Reports {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |_: &Field, value: &dyn fmt::Debug| {
            let text = format!("{value:?}");
            HAS_REPORTED_LOSS.fetch_or(text.starts_with("messages lost"), Ordering::Relaxed);
            if text == "the peer is not responding" {
                LINK_TIMEOUTS.lock().push(now());
            }
        });
    }
}

/// It does not read a clock, because that takes simulated time, and logging must not change the run.
fn write_prefix(writer: &mut Writer<'_>) -> fmt::Result {
    let Some(address) = Process::current_address() else { return Ok(()) };
    write!(writer, "{:10.6} {address}", now().as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_error_about_lost_messages_counts_as_a_report() {
        let _guard = tracing_subscriber::registry().with(Reports).set_default();
        tracing::error!("owner was fenced by another owner");
        assert!(!has_reported_loss());
        tracing::error!(messages = 1, "messages lost: they are no longer in the message log");
        assert!(has_reported_loss());
    }
}
