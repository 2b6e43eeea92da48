//! `tidemill streams`. The types of these documents belong to the streams service, so they are read as JSON values.

mod define;
mod read;
mod resource;

use super::listing::{ByPrefix, delete, show};
use crate::api::Path;
use crate::args::non_empty;
use crate::error::Result;
use crate::kubernetes::elements;
use crate::output::{Cell, Output, row};
use crate::{Context, format};
use serde_json::{Value, json};
use tidemill_contract::streams::Stream;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tidemill streams create chat --filter 'chat/#'
  tidemill streams edit chat --set retention.time=30d
  tidemill streams read chat --follow
  tidemill streams show chat
  tidemill streams consumers push
  tidemill streams reset-consumer push mailer --to earliest")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List the streams (default)
    #[command(alias = "ls")]
    List,
    /// Show the definition and the partitions of a stream
    Show {
        /// Name of the stream
        #[arg(value_parser = non_empty)]
        stream: String,
    },
    /// Create a stream
    #[command(alias = "add")]
    Create(define::Args),
    /// Change some keys of a stream, or replace its definition with a file
    #[command(alias = "update")]
    Edit {
        #[command(flatten)]
        definition: define::Args,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Print messages without consuming them
    #[command(alias = "view")]
    Read(read::Args),
    /// Delete a stream with its messages, its archive and its consumers
    #[command(alias = "rm")]
    Delete(Change),
    /// Return a stream to service without the messages that its store has lost
    AcceptLoss(Change),
    /// Delete the archive segments that are newer than a restored backup
    ConfirmRestore(Change),
    /// List the consumers of a stream
    Consumers {
        /// Name of the stream
        #[arg(value_parser = non_empty)]
        stream: String,
        #[command(flatten)]
        range: ByPrefix,
    },
    /// Move a consumer to another position
    ResetConsumer {
        #[command(flatten)]
        change: Change,
        /// Name of the consumer
        consumer: String,
        /// earliest, latest, an RFC 3339 time, or a position token
        #[arg(long, value_name = "POSITION")]
        to: String,
    },
    /// Delete a consumer
    DeleteConsumer {
        #[command(flatten)]
        change: Change,
        /// Name of the consumer
        #[arg(value_parser = non_empty)]
        consumer: String,
    },
    /// Delete all messages of a stream, including its archive
    Purge(Change),
}

#[derive(Debug, clap::Args)]
struct Change {
    /// Name of the stream
    #[arg(value_parser = non_empty)]
    stream: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(args: Args, context: &Context) -> Result<()> {
    let result = act(args.action.unwrap_or(Action::List), context).await;
    result.map_err(|error| {
        error.if_not_found("`tidemill streams` and `tidemill streams consumers STREAM` list the names.")
    })
}

async fn act(action: Action, context: &Context) -> Result<()> {
    let (path, out) = (Path::new("/v1/streams"), &context.out);
    match action {
        Action::List => show(context, &path, print_list).await,
        Action::Show { stream } => show(context, &path.join(&stream), print_stream).await,
        Action::Create(definition) => define::create(definition, context).await,
        Action::Edit { definition, yes } => define::edit(definition, yes, context).await,
        Action::Read(args) => out.while_open(Box::pin(read::run(args, context))).await,
        Action::Delete(change) => define::delete(change, context).await,
        Action::AcceptLoss(change) => recover(change, "accept-loss", "skip the lost messages", context).await,
        Action::ConfirmRestore(change) => {
            recover(change, "confirm-restore", "delete the unknown archive segments", context).await
        }
        Action::Consumers { stream, range } => {
            let row = |one: Value| {
                let active = one["lastActiveAt"].as_str().map(format::relative);
                row![
                    cell(&one["name"]),
                    cell(&one["lag"]),
                    cell(&one["unfinished"]),
                    cell(&one["highestAttempt"]),
                    active
                ]
            };
            let list = range.list(path.join(&stream).join("consumers"), "consumers");
            list.print(context, ["CONSUMER", "LAG", "UNFINISHED", "HIGHEST-ATTEMPT", "ACTIVE"], row).await
        }
        Action::ResetConsumer { change: Change { stream, yes }, consumer, to } => {
            out.confirm(yes, &format!("move the consumer {consumer} to {to}")).await?;
            let request = json!({"consumer": consumer, "last": to});
            context.api().await?.post(&path.join(&stream).join("reset-consumer"), &request).await?;
            out.done(format!("Moved the consumer {consumer} to {to}."), &request)
        }
        Action::DeleteConsumer { change: Change { stream, yes }, consumer } => {
            delete(context, &path.join(&stream).join("consumers").join(&consumer), "consumer", &consumer, yes)
                .await
        }
        Action::Purge(Change { stream, yes }) => {
            out.confirm(yes, &format!("permanently delete all messages of the stream {stream}")).await?;
            context.api().await?.post(&path.join(&stream).join("purge"), &json!({})).await?;
            out.done(format!("Purged the stream {stream}."), &json!({"purged": stream}))
        }
    }
}

async fn recover(
    Change { stream, yes }: Change,
    operation: &str,
    effect: &str,
    context: &Context,
) -> Result<()> {
    context.out.confirm(yes, &format!("permanently {effect} of the stream {stream}")).await?;
    let started = context.api().await?.start(&Path::new("/v1/streams").join(&stream).join(operation)).await?;
    let message = if started {
        format!("The recovery of the stream {stream} has started. `tidemill status` shows its health issues.")
    } else {
        format!("The stream {stream} does not need {operation}. Nothing was changed.")
    };
    context.out.done(message, &json!({"stream": stream, "started": started}))
}

fn print_list(out: &Output, list: Value) -> Result<()> {
    let streams = elements(&list["streams"]);
    if streams.is_empty() {
        out.note("No streams found.");
    }
    let rows = streams.iter().map(|one| {
        row![
            cell(&one["name"]),
            cell(&one["filters"]),
            cell(&one["partitions"]),
            retention(one),
            cell(&one["archive"]["url"])
        ]
    });
    out.table(["STREAM", "FILTERS", "PARTITIONS", "RETENTION", "ARCHIVE"], rows)
}

fn print_stream(out: &Output, stream: Value) -> Result<()> {
    let mut keys: Vec<_> = stream["definition"].as_object().into_iter().flatten().collect();
    keys.sort_by_key(|(key, _)| *key != "name");
    let keys = keys.into_iter().map(|(key, value)| {
        (key.as_str(), if key == "retention" { retention(&stream["definition"]).into() } else { cell(value) })
    });
    out.fields(keys.chain([("capturing", cell(&stream["capturing"]))]))?;
    let rows = elements(&stream["partitions"]).iter().map(|one| {
        row![
            cell(&one["partition"]),
            cell(&one["owner"]),
            cell(&one["hotMessages"]),
            one["hotBytes"].as_u64().map(Cell::bytes),
            cell(&one["archivedMessages"]),
            one["archivedBytes"].as_u64().map(Cell::bytes),
            cell(&one["consumers"]),
            one["trouble"].as_str().map(|issue| Cell::from(issue).bad())
        ]
    });
    out.section(
        ["PARTITION", "OWNER", "MESSAGES", "SIZE", "ARCHIVED", "ARCHIVE-SIZE", "CONSUMERS", "HEALTH-ISSUE"],
        rows,
    )
}

/// The limits that are in effect. A definition omits the defaults.
fn retention(definition: &Value) -> String {
    let limits = &definition["retention"];
    let (mut time, mut bytes) = (limits["time"].as_str().map(str::to_owned), limits["bytes"].as_u64());
    if definition["archive"].is_null() {
        time = time.or_else(|| Stream::default().kept().time.map(|time| time.to_string()));
        bytes = bytes.or(definition["hotBytes"].as_u64());
    }
    let limits: Vec<_> = time.into_iter().chain(bytes.map(format::bytes)).collect();
    if limits.is_empty() { "unlimited".to_owned() } else { limits.join(" or ") }
}

fn cell(value: &Value) -> Cell {
    value.as_u64().map_or_else(|| Some(text(value)).filter(|text| !text.is_empty()).into(), Cell::from)
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(", "),
        Value::Object(fields) => {
            let set = fields.iter().filter(|(_, value)| !value.is_null());
            set.map(|(key, value)| format!("{key}={}", text(value))).collect::<Vec<_>>().join(", ")
        }
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}
