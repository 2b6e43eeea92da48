//! Writes the logs of all brokers to standard error if `TIDEMILL_LOG` is set.

use std::fmt;
use tidemill_simulated_system::{Process, now};
use tracing_subscriber::fmt::format::Writer;

pub(crate) fn start() -> anyhow::Result<()> {
    if let Ok(directives) = std::env::var("TIDEMILL_LOG") {
        let filter = tidemill_broker::log_filter::parse(&directives)?;
        let prefix: fn(&mut Writer<'_>) -> fmt::Result = write_prefix;
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_timer(prefix);
        subscriber.with_ansi(false).with_writer(std::io::stderr).init();
    }
    Ok(())
}

/// It does not read a clock, because that takes simulated time, and logging must not change the run.
fn write_prefix(writer: &mut Writer<'_>) -> fmt::Result {
    let Some(address) = Process::current_address() else { return Ok(()) };
    write!(writer, "{:10.6} {address}", now().as_secs_f64())
}
