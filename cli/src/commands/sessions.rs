//! `tidemill sessions`.

use super::listing::{ByPrefix, delete, show};
use crate::api::Path;
use crate::args::non_empty;
use crate::error::Result;
use crate::output::{Cell, Output, row};
use crate::{Context, format};
use std::collections::BTreeMap;
use tidemill_contract::admin::sessions::{Session, SessionLag, SessionSummary};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tidemill sessions list --prefix meter-
  tidemill sessions list --sort backlog --limit 10
  tidemill sessions show meter-7
  tidemill sessions delete meter-7 --yes")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    selection: super::tenants::Selection,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List the persistent sessions (default)
    #[command(alias = "ls")]
    List {
        #[command(flatten)]
        range: ByPrefix,
        /// Order of the list; `backlog` lists at most the 1,000 largest
        #[arg(long, value_name = "KEY", value_parser = ["name", "backlog"], conflicts_with = "all")]
        sort: Option<String>,
    },
    /// Show a session and its subscriptions
    Show {
        /// Client ID
        #[arg(value_parser = non_empty)]
        client: String,
    },
    /// Delete a session with its subscriptions and messages
    #[command(alias = "rm")]
    Delete {
        /// Client ID
        #[arg(value_parser = non_empty)]
        client: String,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

pub(super) async fn run(args: Args, context: &Context) -> Result<()> {
    let names = &args.selection.isolated(context).await?;
    let path = Path::new("/v1/sessions");
    let result = match args.action.unwrap_or_else(|| Action::List { range: ByPrefix::default(), sort: None })
    {
        Action::List { range, sort } => {
            let headings =
                ["CLIENT", "STATE", "BROKER", "SUBS", "BACKLOG", "UNACKED", "DROPPED", "DISCONNECTED"];
            range
                .of_clients(names)
                .list(path.with_some("sort", sort), "sessions")
                .print(context, headings, summary)
                .await
        }
        Action::Show { client } => show(context, &path.join(&names.client(&client)), print).await,
        Action::Delete { client, yes } => {
            delete(context, &path.join(&names.client(&client)), "session", &client, yes).await
        }
    };
    result.map_err(|error| {
        error.if_not_found(
            "`tidemill sessions` lists persistent sessions. For clean sessions, use `tidemill clients`.",
        )
    })
}

fn state(connected: bool) -> Cell {
    if connected { Cell::from("online").good() } else { Cell::from("offline").warning() }
}

fn summary(session: SessionSummary) -> [Cell; 8] {
    row![
        session.client_id,
        state(session.connected),
        session.host,
        session.subscription_count,
        session.lag.messages,
        session.unacknowledged,
        session.dropped.values().sum::<u64>(),
        session.disconnected_time.as_deref().map(format::relative)
    ]
}

fn print(out: &Output, Session { summary, subscriptions }: Session) -> Result<()> {
    out.fields([
        ("Client ID", summary.client_id.into()),
        ("State", state(summary.connected)),
        ("Broker", summary.host.into()),
        ("MQTT", summary.protocol_version.into()),
        ("Created", format::time_and_age(&summary.created_time).into()),
        ("Disconnected", summary.disconnected_time.as_deref().map(format::time_and_age).into()),
        ("Expiry interval", summary.expiry_secs.map(|secs| format::duration(secs.into())).into()),
        ("Backlog", backlog(&summary.lag).into()),
        ("In flight", summary.in_flight.into()),
        ("Unacknowledged", summary.unacknowledged.into()),
        ("Parked", summary.parked.into()),
        ("Last ack", summary.last_acknowledgement_time.as_deref().map(format::time_and_age).into()),
        ("Redeliveries", summary.redeliveries.into()),
        ("Dropped", dropped(&summary.dropped)),
    ])?;
    let rows = subscriptions
        .into_iter()
        .map(|one| row![one.filter, u64::from(one.qos), one.no_local, one.retain_as_published]);
    out.section(["FILTER", "QOS", "NO-LOCAL", "RETAIN-AS-PUBLISHED"], rows)
}

pub(super) fn backlog(lag: &SessionLag) -> String {
    let age = lag.age_secs.map(|secs| format!(", up to {} old", format::duration(secs)));
    format!("{} ({}{})", lag.messages, format::bytes(lag.bytes), age.unwrap_or_default())
}

pub(super) fn dropped(counts: &BTreeMap<String, u64>) -> Cell {
    let reasons: Vec<_> = counts
        .iter()
        .filter(|(_, count)| **count > 0)
        .map(|(reason, count)| format!("{count} ({reason})"))
        .collect();
    let period = "since the last restart or change of owner";
    if reasons.is_empty() {
        format!("0 {period}").into()
    } else {
        Cell::from(format!("{} {period}", reasons.join(", "))).warning()
    }
}
