//! `tidemill sub`.

use super::listing::{Missing, parse};
use crate::api::{Lines, Path};
use crate::error::{Error, Exit, Result};
use crate::output::{Cell, Output, Table, row};
use crate::{Context, format};
use base64::prelude::{BASE64_STANDARD, Engine};
use std::num::NonZeroU64;
use std::time::Duration;
use tidemill_diagnostics::documents::traces::{TailLine, TailMessage};

/// The broker sends a heartbeat every 2 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
#[command(after_help = "This is a live tail, not an MQTT session. It does not replay retained messages.
The broker skips messages if the output is too slow.

Examples:
  tidemill sub 'site/#'
  tidemill sub site/1/status --count 1 --for 30s --raw
  tidemill sub '#' -o json | jq .topic")]
pub(crate) struct Args {
    /// Topic filter
    filter: String,
    /// Exit after this number of messages
    #[arg(short, long, value_name = "N")]
    count: Option<NonZeroU64>,
    /// Exit after this time
    #[arg(long = "for", value_parser = format::parse_duration)]
    duration: Option<Duration>,
    /// Print only the payloads, each followed by a line feed
    #[arg(long, conflicts_with = "output")]
    raw: bool,
    /// Truncate each payload to this size
    #[arg(long, value_name = "N", default_value_t = 262_144)]
    payload_bytes: u32,
    #[command(flatten)]
    selection: super::tenants::Selection,
}

pub(super) async fn run(mut args: Args, context: &Context) -> Result<()> {
    args.filter = args.selection.isolated(context).await?.topic(&args.filter);
    let path = Path::new("/v1/tail").with("filter", &args.filter).with("payloadBytes", args.payload_bytes);
    let mut lines = context.api().await?.lines(&path).await?;
    let mut tail = Tail::default();
    // An unresponsive broker delays the first line. That time does not count toward --for.
    tail.missing.warn(&context.out, &lines.next(SILENCE_MAX).await?);
    context.out.note(&format!("Waiting for messages on {}. Press Ctrl-C to stop.", args.filter));
    match (
        tokio::time::timeout(args.duration.unwrap_or(Duration::MAX), tail.follow(lines, &args, &context.out))
            .await,
        args.count,
    ) {
        (Ok(result), _) => result?,
        (Err(_), Some(count)) => {
            return Err(Error::new(
                Exit::Problem,
                format!("received {} of {count} messages in time", tail.received),
            )
            .remedy("Check the topic filter, or increase --for."));
        }
        (Err(_), None) => {}
    }
    if tail.has_gaps { Err(Exit::Incomplete.into()) } else { tail.missing.into_result() }
}

#[derive(Default)]
struct Tail {
    received: u64,
    has_gaps: bool,
    missing: Missing,
}

impl Tail {
    async fn follow(&mut self, mut lines: Lines, args: &Args, out: &Output) -> Result<()> {
        let mut table = Table::without_headings();
        while args.count.is_none_or(|count| self.received < count.get()) {
            let line = lines.next(SILENCE_MAX).await?;
            match parse(&line)? {
                TailLine::Started { .. } | TailLine::Heartbeat { .. } => self.missing.warn(out, &line),
                TailLine::Message(message) => {
                    self.received += 1;
                    match (out.is_json(), args.raw) {
                        (true, _) => out.json_line(&line)?,
                        (false, true) => self.print_raw(out, message)?,
                        (false, false) => out.rows(&mut table, [summary(message)])?,
                    }
                }
                TailLine::Skipped { count } => {
                    self.has_gaps = true;
                    out.warn(&format!(
                        "the broker skipped {count} messages; use a narrower filter or --payload-bytes"
                    ));
                }
                TailLine::Ended { reason } => {
                    return Err(Error::new(
                        Exit::Unreachable,
                        format!("the broker closed the live tail: {reason}"),
                    )
                    .remedy("Repeat the command."));
                }
            }
        }
        Ok(())
    }

    fn print_raw(&mut self, out: &Output, TailMessage { topic, message, .. }: TailMessage) -> Result<()> {
        if message.truncated {
            self.has_gaps = true;
            out.warn(&format!("a payload of {} bytes on {topic} was truncated", message.payload_bytes));
        }
        let mut payload = match message.payload_text {
            Some(text) => text.into_bytes(),
            None => decode(&message.payload_base64.unwrap_or_default())?,
        };
        payload.push(b'\n');
        out.raw(&payload)
    }
}

fn summary(TailMessage { time, topic, message, .. }: TailMessage) -> [Cell; 4] {
    let rest = message.truncated.then(|| format!("… ({})", format::bytes(message.payload_bytes as u64)));
    let payload = payload_text(message.payload_text, message.payload_base64).unwrap_or_default()
        + &rest.unwrap_or_default();
    row![
        Cell::from(format::timestamp(&time)).dim(),
        Cell::from(message.publisher).dim(),
        Cell::from(topic).bold(),
        payload
    ]
}

pub(super) fn payload_text(text: Option<String>, base64: Option<String>) -> Option<String> {
    text.or_else(|| Some(format!("base64:{}", base64?)))
}

pub(super) fn decode(base64: &str) -> Result<Vec<u8>> {
    BASE64_STANDARD
        .decode(base64)
        .map_err(|error| Error::new(Exit::Failed, format!("the broker sent an invalid payload: {error}")))
}
