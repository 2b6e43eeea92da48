//! `tidemill bridges dead-letters`, `resend` and `discard`.

use super::listing::{ByPrefix, parse};
use crate::api::Path;
use crate::error::{Error, Exit, Result};
use crate::output::{Cell, row};
use crate::{Context, format};
use serde_json::json;
use tidemill_contract::admin::bridges::{KeptMessage, KeptMessageChange};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Action {
    /// List the dead letters and the waiting messages of a bridge
    DeadLetters {
        /// Name of the bridge
        bridge: String,
        #[command(flatten)]
        range: ByPrefix,
    },
    /// Pass dead letters to the current routes of their bridge
    Resend(Selection),
    /// Delete dead letters or waiting messages
    Discard {
        #[command(flatten)]
        selection: Selection,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct Selection {
    /// Name of the bridge
    bridge: String,
    /// ID of a message, or the start of several IDs
    #[arg(default_value = "dead/")]
    id: String,
}

pub(super) async fn run(action: Action, context: &Context) -> Result<()> {
    let (path, out) =
        (|bridge: &str| Path::new("/v1/bridges").join(bridge).join("dead-letters"), &context.out);
    let is_waiting = matches!(&action, Action::Resend(selection) if selection.id.starts_with("waiting/"));
    let (verb, document) = match action {
        Action::DeadLetters { bridge, range } => {
            let row = |one: KeptMessage| {
                let (time, size) = (format::timestamp(&one.time), Cell::bytes(one.payload_bytes));
                row![one.id, time, one.topic, one.client_id, size, one.reason]
            };
            let headings = ["ID", "PUBLISHED", "TOPIC", "CLIENT", "SIZE", "REASON"];
            return range.list(path(&bridge), "messages").print(context, headings, row).await;
        }
        Action::Resend(Selection { bridge, id }) => {
            let path = path(&bridge).join("resend").with("prefix", id);
            ("Resent", context.api().await?.post(&path, &json!({})).await?)
        }
        Action::Discard { selection: Selection { bridge, id }, yes } => {
            out.confirm(yes, &format!("permanently delete the messages {id}* of the bridge {bridge}"))
                .await?;
            ("Deleted", context.api().await?.delete(&path(&bridge).with("prefix", id)).await?)
        }
    };
    let KeptMessageChange { changed, skipped, reason } = parse(&document)?;
    let hint =
        if is_waiting { " The bridge sends waiting messages itself when their cause ends." } else { "" };
    out.done(format!("{verb} {changed} of {} messages.{hint}", changed + skipped), &document)?;
    reason.map_or(Ok(()), |reason| {
        let remedy = "correct the route or the target, or discard the message";
        Err(Error::new(Exit::Problem, format!("a message still cannot be sent: {reason}; {remedy}")))
    })
}
