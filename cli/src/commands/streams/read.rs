//! `tidemill streams read`. It uses no consumer, so it changes nothing.

use crate::api::Path;
use crate::args::non_empty;
use crate::commands::subscribe::{decode, payload_text};
use crate::error::{Exit, Result};
use crate::kubernetes::elements;
use crate::output::{Cell, Output, Table, row};
use crate::{Context, format};
use serde_json::{Value, json};
use std::num::NonZeroUsize;

const NEWEST_DEFAULT: usize = 20;
const PAGE: usize = 1_000;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Name of the stream
    #[arg(value_parser = non_empty)]
    stream: String,
    /// Start with this number of the newest messages [default: 20]
    #[arg(long, value_name = "N", conflicts_with = "from", value_parser = clap::value_parser!(u16).range(1..=1_000))]
    last: Option<u16>,
    /// Start at earliest, latest, an age such as 1h, an RFC 3339 time, or a position token
    #[arg(long, value_name = "POSITION")]
    from: Option<String>,
    /// Only messages that match this topic filter
    #[arg(long)]
    filter: Option<String>,
    /// Wait for new messages
    #[arg(short, long)]
    follow: bool,
    /// Exit after this number of messages
    #[arg(short, long, value_name = "N")]
    count: Option<NonZeroUsize>,
    /// Print only the payloads
    #[arg(long, conflicts_with = "output")]
    raw: bool,
}

struct Printer<'a> {
    out: &'a Output,
    table: Table<3>,
    raw: bool,
    remaining: usize,
    has_gap: bool,
}

pub(super) async fn run(args: Args, context: &Context) -> Result<()> {
    let (api, out, path) = (context.api().await?, &context.out, Path::new("/v1/streams").join(&args.stream));
    let wanted = args.count.map_or(usize::MAX, NonZeroUsize::get);
    let mut printer = Printer {
        out,
        table: Table::new(["TIME", "TOPIC", "PAYLOAD"]),
        raw: args.raw,
        remaining: wanted,
        has_gap: false,
    };
    let age = args.from.as_deref().and_then(|from| format::parse_duration(from).ok());
    let since = age.and_then(|age| jiff::Timestamp::now().checked_sub(age).ok());
    let mut last = json!(since.map(|time| time.to_string()).or_else(|| args.from.clone()));
    if args.from.is_none() {
        let (mut pages, mut before, mut needed) =
            (Vec::new(), json!("latest"), args.last.map_or(NEWEST_DEFAULT, usize::from));
        while needed > 0 {
            let page = api
                .post(
                    &path.clone().join("history"),
                    &json!({"before": before, "max": needed, "filter": args.filter}),
                )
                .await?;
            needed = if page["more"] == true {
                needed.saturating_sub(elements(&page["messages"]).len())
            } else {
                0
            };
            before = page["before"].clone();
            pages.push(page);
        }
        last = pages[0]["last"].clone();
        pages.iter().rev().try_for_each(|page| printer.print(page))?;
    }
    let mut has_more = args.from.is_some();
    while (has_more || args.follow) && printer.remaining > 0 {
        let wait = if args.follow { "5s" } else { "0s" };
        let request =
            json!({"last": last, "max": printer.remaining.min(PAGE), "wait": wait, "filter": args.filter});
        let page = api.post(&path.clone().join("receive"), &request).await.inspect_err(|_| {
            if printer.remaining < wanted {
                out.note(&format!("To continue, add --from {}.", super::text(&last)));
            }
        })?;
        printer.print(&page)?;
        (last, has_more) = (page["last"].clone(), page["more"] == true);
    }
    if printer.remaining == wanted {
        out.note("No messages found.");
    }
    if printer.has_gap { Err(Exit::Incomplete.into()) } else { Ok(()) }
}

impl Printer<'_> {
    fn print(&mut self, page: &Value) -> Result<()> {
        if let Some(until) = page["missed"]["until"].as_str() {
            self.has_gap = true;
            self.out.warn(&format!("some messages before {until} were deleted or lost"));
        }
        let mut rows = Vec::new();
        for message in elements(&page["messages"]).iter().take(self.remaining) {
            self.remaining -= 1;
            let field = |name: &str| message[name].as_str().map(str::to_owned);
            if self.out.is_json() {
                self.out.json_line(message)?;
            } else if self.raw {
                let payload = field("payloadBase64").map_or_else(
                    || Ok(field("payload").unwrap_or_default().into_bytes()),
                    |text| decode(&text),
                )?;
                self.out.raw(&[&payload[..], b"\n"].concat())?;
            } else {
                rows.push(row![
                    field("sentAt").as_deref().map(format::timestamp),
                    Cell::from(field("topic")).bold(),
                    payload_text(field("payload"), field("payloadBase64"))
                ]);
            }
        }
        self.out.rows(&mut self.table, rows)
    }
}
