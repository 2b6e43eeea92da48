//! `tidemill retained`.

use super::listing::{Limit, List, delete, parse, show};
use super::subscribe::{decode, payload_text};
use crate::api::Path;
use crate::args::non_empty;
use crate::error::{Error, Exit, Result};
use crate::output::{Cell, Output, row};
use crate::{Context, format};
use serde_json::json;
use tidemill_contract::admin::{RetainedMessage, RetainedPage, RetainedSummary};
use tidemill_diagnostics::documents::topics::RetainedDeletion;

const HEADINGS: [&str; 6] = ["TOPIC", "QOS", "SIZE", "PUBLISHER", "PUBLISHED", "EXPIRES"];
const PREVIEW_ROWS: usize = 10;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tidemill retained list 'site/+/temperature'
  tidemill retained show site/1/firmware --raw > firmware.bin
  tidemill retained delete site/1/temperature
  tidemill retained delete --filter 'site/1/#' --dry-run")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    selection: super::tenants::Selection,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List retained messages without their payloads (default)
    #[command(alias = "ls")]
    List {
        /// Topic filter [default: #]
        filter: Option<String>,
        #[command(flatten)]
        limit: Limit,
    },
    /// Show a retained message
    #[command(alias = "get")]
    Show {
        /// Topic name
        #[arg(value_parser = non_empty)]
        topic: String,
        /// Print only the payload; a file or a pipe receives its exact bytes
        #[arg(long, conflicts_with = "output")]
        raw: bool,
    },
    /// Delete retained messages without notifying subscribers
    #[command(alias = "rm")]
    Delete {
        /// Topic name
        #[arg(value_parser = non_empty, required_unless_present = "filter")]
        topic: Option<String>,
        /// Delete all messages that match this topic filter, after a preview
        #[arg(long, conflicts_with = "topic")]
        filter: Option<String>,
        /// Only print the preview
        #[arg(long, conflicts_with = "topic")]
        dry_run: bool,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

pub(super) async fn run(args: Args, context: &Context) -> Result<()> {
    let names = &args.selection.isolated(context).await?;
    let path = Path::new("/v1/retained");
    let result = match args.action.unwrap_or_else(|| Action::List { filter: None, limit: Limit::default() }) {
        Action::List { filter, limit } => {
            let list = List {
                path: path.with("filter", names.topic(filter.as_deref().unwrap_or("#"))),
                field: "messages",
                limit,
            };
            list.print(context, HEADINGS, summary).await
        }
        Action::Show { topic, raw } => {
            show(context, &path.join(&names.topic(&topic)), if raw { print_raw } else { print }).await
        }
        Action::Delete { topic: None, filter, dry_run, yes } => {
            delete_matching(context, &names.topic(&filter.unwrap_or_default()), dry_run, yes).await
        }
        Action::Delete { topic: Some(topic), .. } if topic.contains(['+', '#']) => {
            Err(Error::new(Exit::Usage, "a topic name cannot contain wildcards")
                .remedy("To delete a subtree, use --filter."))
        }
        Action::Delete { topic: Some(topic), yes, .. } => {
            delete(context, &path.join(&names.topic(&topic)), "retained message", &topic, yes).await
        }
    };
    result.map_err(|error| error.if_not_found("`tidemill retained list FILTER` lists the retained messages."))
}

async fn delete_matching(context: &Context, filter: &str, dry_run: bool, yes: bool) -> Result<()> {
    let (api, out, path) =
        (context.api().await?, &context.out, Path::new("/v1/retained").with("filter", filter));
    let (mut first, mut count, mut after, progress) = (Vec::new(), 0, None, out.progress());
    loop {
        let page: RetainedPage =
            parse(&api.get(&path.clone().with("limit", 1_000).with_some("after", after)).await?)?;
        (count, after) = (count + page.messages.len(), page.next);
        first.extend(page.messages.into_iter().take(PREVIEW_ROWS - first.len()));
        progress.set(&format!("Counting messages: {count}"));
        if after.is_none() {
            break;
        }
    }
    let preview = json!({"matching": count, "deleted": 0, "first": first});
    if !out.is_json() {
        out.table(HEADINGS, first.into_iter().map(summary))?;
    }
    if dry_run || count == 0 {
        return out.done(format!("Matching retained messages: {count}. Nothing was deleted."), &preview);
    }
    out.confirm(yes, &format!("permanently delete the retained messages that match {filter} (now {count})"))
        .await?;
    let mut deleted = 0;
    loop {
        let batch: RetainedDeletion = parse(&api.delete(&path.clone().with_some("after", after)).await?)?;
        (deleted, after) = (deleted + batch.deleted, batch.next);
        let message = format!("Deleted retained messages: {deleted}.");
        if after.is_none() {
            return out.done(message, &json!({"deleted": deleted}));
        }
        progress.set(&message);
    }
}

fn summary(message: RetainedSummary) -> [Cell; 6] {
    row![
        message.topic,
        u64::from(message.qos),
        Cell::bytes(message.payload_bytes),
        message.publisher,
        format::relative(&message.publish_time),
        message.expiry_time.as_deref().map(format::relative)
    ]
}

fn print_raw(out: &Output, message: RetainedMessage) -> Result<()> {
    out.raw(&decode(&message.payload_base64)?)
}

fn print(out: &Output, message: RetainedMessage) -> Result<()> {
    let (summary, properties) = (message.summary, message.properties.unwrap_or_default());
    out.fields([
        ("Topic", summary.topic.into()),
        ("QoS", u64::from(summary.qos).into()),
        ("Publisher", summary.publisher.into()),
        ("Published", format::time_and_age(&summary.publish_time).into()),
        ("Expires", summary.expiry_time.as_deref().map(format::time_and_age).into()),
        ("Content type", properties.content_type.into()),
        ("Response topic", properties.response_topic.into()),
        ("Size", Cell::bytes(summary.payload_bytes)),
        ("Payload", payload_text(message.payload_text, Some(message.payload_base64)).into()),
    ])?;
    out.section(
        ["USER-PROPERTY", "VALUE"],
        properties.user_properties.into_iter().map(|one| row![one.name, one.value]),
    )
}
