//! `tidemill retained`.

use super::listing::{Limit, List, delete, show};
use super::subscribe::{decode, payload_text};
use crate::api::Path;
use crate::args::non_empty;
use crate::error::Result;
use crate::output::{Cell, Output, row};
use crate::{Context, format};
use tidemill_contract::admin::{RetainedMessage, RetainedSummary};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tidemill retained list 'site/+/temperature'
  tidemill retained show site/1/firmware --raw > firmware.bin
  tidemill retained delete site/1/temperature")]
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
    /// Delete a retained message without notifying subscribers
    #[command(alias = "rm")]
    Delete {
        /// Topic name
        #[arg(value_parser = non_empty)]
        topic: String,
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
            list.print(context, ["TOPIC", "QOS", "SIZE", "PUBLISHER", "PUBLISHED", "EXPIRES"], summary).await
        }
        Action::Show { topic, raw } => {
            show(context, &path.join(&names.topic(&topic)), if raw { print_raw } else { print }).await
        }
        Action::Delete { topic, yes } => {
            delete(context, &path.join(&names.topic(&topic)), "retained message", &topic, yes).await
        }
    };
    result.map_err(|error| error.if_not_found("`tidemill retained list FILTER` lists the retained messages."))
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
