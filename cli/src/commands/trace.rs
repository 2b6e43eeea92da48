//! `tidemill trace`.

use super::clients::event_kind;
use super::listing::{Missing, delete, parse, show};
use super::subscribe::payload_text;
use crate::api::Path;
use crate::args::non_empty;
use crate::error::{Error, Exit, Result};
use crate::kubernetes::elements;
use crate::output::{Cell, Output, Table, row};
use crate::{Context, format};
use serde_json::Value;
use std::time::Duration;
use tidemill_diagnostics::documents::traces::{Trace, TraceEntry, TraceList, TracePage, TraceRequest};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
#[command(
    subcommand_negates_reqs = true,
    after_help = "Examples:
  tidemill trace --client pump-7
  tidemill trace --filter 'site/1/#' --payloads --for 30s
  tidemill trace --client pump-7 --for 12h --detach
  tidemill trace list"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    start: Start,
    #[command(flatten)]
    selection: super::tenants::Selection,
}

#[derive(Debug, Default, PartialEq, clap::Args)]
struct Start {
    /// Record the events and messages of this client ID
    #[arg(long, required_unless_present = "filter", allow_hyphen_values = true)]
    client: Option<String>,
    /// Record only messages that match this topic filter
    #[arg(long, alias = "topic")]
    filter: Option<String>,
    /// Recording time, up to 1d [default: 5m]
    #[arg(long = "for", value_parser = format::parse_seconds)]
    duration: Option<u32>,
    /// Record the first 4 KiB of each payload
    #[arg(long)]
    payloads: bool,
    /// Print the trace ID and exit while the brokers record
    #[arg(short, long)]
    detach: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List the running and finished traces
    #[command(alias = "ls")]
    List,
    /// Print the entries of a trace
    Show {
        /// Trace ID
        #[arg(value_parser = non_empty)]
        id: String,
        /// Wait for new entries until the trace expires
        #[arg(short, long)]
        follow: bool,
    },
    /// Stop a trace and delete its entries
    #[command(alias = "rm")]
    Delete {
        /// Trace ID
        #[arg(value_parser = non_empty)]
        id: String,
    },
}

pub(super) async fn run(mut args: Args, context: &Context) -> Result<()> {
    let names = args.selection.isolated(context).await?;
    args.start.client = args.start.client.map(|client| names.client(&client));
    args.start.filter = args.start.filter.map(|filter| names.topic(&filter));
    let Some(action) = args.action else { return record(args.start, context).await };
    if args.start != Start::default() {
        return Err(Error::new(
            Exit::Usage,
            "the options of a new trace cannot be combined with list, show or delete",
        ));
    }
    let path = Path::new("/v1/traces");
    let work = Box::pin(async {
        match action {
            Action::List => show(context, &path, print_list).await,
            Action::Show { id, follow } => {
                context.out.while_open(print_entries(context, &path.join(&id), follow)).await
            }
            Action::Delete { id } => delete(context, &path.join(&id), "trace", &id, true).await,
        }
    });
    context
        .interrupt
        .cancels(work)
        .await
        .map_err(|error| error.if_not_found("`tidemill trace list` lists the traces."))
}

async fn record(start: Start, context: &Context) -> Result<()> {
    let Start { client, filter, duration, payloads, detach } = start;
    let (api, out) = (context.interrupt.cancels(context.api()).await?, &context.out);
    context.interrupt.cancels(api.endpoint()).await?;
    // A signal does not cancel this request, because the cleanup needs the ID in the response.
    let started = api
        .post(&Path::new("/v1/traces"), &TraceRequest { client, filter, duration_secs: duration, payloads })
        .await?;
    let Trace { id, ends_at, .. } = parse(&started)?;
    let until = format::timestamp(&ends_at);
    if detach {
        Missing::of(out, &started);
        out.note(&format!("Recording until {until}. Read the entries with `tidemill trace show {id}`."));
        return out.done(id, &started);
    }
    out.note(&format!("Recording until {until}. Press Ctrl-C to stop."));
    let path = Path::new("/v1/traces").join(&id);
    let result =
        context.interrupt.cancels(out.while_open(Box::pin(print_entries(context, &path, true)))).await;
    if let Err(error) = retry_once(async || api.delete(&path).await).await
        && error.exit != Exit::NotFound
    {
        out.warn(&format!("cannot delete the trace {id}, which stops at {until}: {}", error.message));
    }
    result
}

/// The second attempt uses a new port forward. Ctrl-C also stops kubectl, and a pod can restart.
async fn retry_once(request: impl AsyncFn() -> Result<Value>) -> Result<Value> {
    match request().await {
        Err(error) if error.exit == Exit::Unreachable => request().await,
        result => result,
    }
}

async fn print_entries(context: &Context, path: &Path, follow: bool) -> Result<()> {
    let (api, out) = (context.api().await?, &context.out);
    let mut table = Table::new(["TIME", "BROKER", "EVENT", "CLIENT", "TOPIC", "DETAIL"])
        .with_widths([0, 0, 12, 16, 24, 0]);
    let (mut after, mut missing, mut has_gaps, mut is_empty) =
        (None::<String>, Missing::default(), false, true);
    loop {
        let path = path.clone().with("limit", 1_000).with_some("after", after);
        let document = retry_once(async || api.get(&path).await).await?;
        let page: TracePage = parse(&document)?;
        missing.warn(out, &document);
        if page.skipped > 0 {
            has_gaps = true;
            out.warn(&format!("the brokers skipped {} entries; use a narrower --filter", page.skipped));
        }
        is_empty &= page.entries.is_empty();
        if out.is_json() {
            elements(&document["entries"]).iter().try_for_each(|entry| out.json_line(entry))?;
        } else {
            out.rows(&mut table, page.entries.into_iter().map(summary))?;
        }
        after = Some(page.next);
        match (page.more, follow && page.trace.running) {
            (true, _) => {}
            (false, true) => tokio::time::sleep(POLL_INTERVAL).await,
            (false, false) => break,
        }
    }
    if is_empty {
        out.note("The trace has no entries.");
    }
    if has_gaps { Err(Exit::Incomplete.into()) } else { missing.into_result() }
}

fn summary(entry: TraceEntry) -> [Cell; 6] {
    let mut details = Vec::from_iter(entry.detail);
    if let Some(message) = entry.message {
        details.push(format!("message {:.8} ({})", message.id, format::bytes(message.payload_bytes as u64)));
        let rest = if message.truncated { "…" } else { "" };
        details.extend(
            payload_text(message.payload_text, message.payload_base64)
                .map(|text| format!("payload {text}{rest}")),
        );
    }
    row![
        format::timestamp(&entry.time),
        entry.broker,
        event_kind(&entry.kind),
        entry.client,
        entry.topic,
        details.join(", ")
    ]
}

fn print_list(out: &Output, list: TraceList) -> Result<()> {
    if list.traces.is_empty() {
        out.note("No traces found.");
    }
    let rows = list.traces.into_iter().map(|one| {
        row![one.id, one.client, one.filter, one.payloads, one.running, format::relative(&one.ends_at)]
    });
    out.table(["ID", "CLIENT", "FILTER", "PAYLOADS", "RUNNING", "ENDS"], rows)
}
