//! `tidemill clients`.

use super::bans;
use super::listing::{ByPrefix, show};
use super::sessions::backlog;
use crate::api::Path;
use crate::args::non_empty;
use crate::error::Result;
use crate::output::{Cell, Output, row};
use crate::{Context, format};
use serde_json::json;
use tidemill_diagnostics::documents::clients::{Client, ClientSummary};
use tidemill_diagnostics::documents::events::ClientEvents;

const OFFLINE: &str = "`tidemill clients events CLIENT` shows why a client disconnected. `tidemill clients search TEXT` finds IDs.";

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tidemill clients
  tidemill clients list --address 10.1.0.0/16 --all -o json
  tidemill clients search pump
  tidemill clients events pump-7
  tidemill clients ban pump-7 --for 2h --reason INC-42
  tidemill clients unban --user anna")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    selection: super::tenants::Selection,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List the connected clients (default)
    #[command(alias = "ls")]
    List(Filters),
    /// List the connected clients that match a text
    Search {
        /// Part of a client ID, a username or an address
        text: String,
        #[command(flatten)]
        filters: Filters,
    },
    /// Show a connected client and its subscriptions
    Show {
        /// Client ID
        #[arg(value_parser = non_empty)]
        client: String,
    },
    /// Show the recent events of a client, even if it is offline
    Events {
        /// Client ID, or '' for connections that were rejected before they sent an ID
        client: String,
    },
    /// Close the connection of a client
    #[command(alias = "kick")]
    Disconnect {
        /// Client ID
        #[arg(value_parser = non_empty)]
        client: String,
    },
    /// Disconnect and reject a client ID, a user or an address for a time
    Ban(bans::NewBan),
    /// Remove a ban
    Unban(bans::Subject),
    /// List the bans
    Bans(ByPrefix),
}

#[derive(Debug, Default, clap::Args)]
struct Filters {
    /// Only clients with this username
    #[arg(long)]
    user: Option<String>,
    /// Only clients with this IP address or in this CIDR range
    #[arg(long)]
    address: Option<String>,
    /// Only clients of this listener
    #[arg(long)]
    listener: Option<String>,
    /// Only clients of this broker
    #[arg(long)]
    broker: Option<String>,
    #[command(flatten)]
    range: ByPrefix,
}

pub(super) async fn run(args: Args, context: &Context) -> Result<()> {
    let path = Path::new("/v1/clients");
    let names = &args.selection.names(context).await?;
    let of_tenant = path.clone().with_some("tenant", args.selection.tenant);
    match args.action.unwrap_or_else(|| Action::List(Filters::default())) {
        Action::List(filters) => list(context, of_tenant, filters, names).await,
        Action::Search { text, filters } => {
            list(context, of_tenant.with("search", text), filters, names).await
        }
        Action::Show { client } => show(context, &path.join(&names.client(&client)), print_client)
            .await
            .map_err(|error| error.if_not_found(OFFLINE)),
        Action::Events { client } => {
            show(context, &Path::new("/v1/events").with("client", names.client(&client)), print_events).await
        }
        Action::Disconnect { client } => {
            context
                .api()
                .await?
                .delete(&path.join(&names.client(&client)))
                .await
                .map_err(|error| error.if_not_found(OFFLINE))?;
            context.out.done(format!("Disconnected the client {client}."), &json!({"disconnected": client}))
        }
        Action::Ban(ban) => bans::create(context, ban, names).await,
        Action::Unban(subject) => bans::remove(context, subject, names).await,
        Action::Bans(range) => bans::list(context, range.of_clients(names)).await,
    }
}

async fn list(context: &Context, path: Path, filters: Filters, names: &super::tenants::Names) -> Result<()> {
    let Filters { user, address, listener, broker, range } = filters;
    let path = path.with_some("user", user).with_some("address", address);
    let path = path.with_some("listener", listener).with_some("broker", broker);
    let headings = [
        "CLIENT",
        "USER",
        "ADDRESS",
        "MQTT",
        "BROKER",
        "SESSION",
        "SUBS",
        "IN-FLIGHT",
        "QUEUED",
        "CONNECTED",
    ];
    let row = |client: ClientSummary| {
        row![
            client.client_id,
            client.user,
            client.address,
            client.protocol_version,
            client.broker,
            if client.persistent { "persistent" } else { "clean" },
            client.subscription_count,
            client.in_flight,
            client.queued + client.backlog.map_or(0, |backlog| backlog.messages),
            format::relative(&client.connected_time)
        ]
    };
    range.of_clients(names).list(path, "clients").print(context, headings, row).await
}

fn print_client(out: &Output, client: Client) -> Result<()> {
    let summary = client.summary;
    let session = match (summary.persistent, client.session_expiry_secs) {
        (false, _) => "clean".to_owned(),
        (true, u32::MAX) => "persistent, never expires".to_owned(),
        (true, secs) => format!("persistent, expires {} after a disconnect", format::duration(secs.into())),
    };
    out.fields([
        ("Client ID", summary.client_id.into()),
        ("User", summary.user.into()),
        ("Tenant", summary.tenant.into()),
        ("Address", format!("{} port {}", summary.address, summary.port).into()),
        ("Broker", summary.broker.into()),
        ("Listener", summary.listener.into()),
        ("MQTT", summary.protocol_version.into()),
        ("Connected", format::time_and_age(&summary.connected_time).into()),
        (
            "Keep alive",
            (summary.keep_alive_secs > 0).then(|| format::duration(summary.keep_alive_secs.into())).into(),
        ),
        ("Session", session.into()),
        ("Will topic", client.will_topic.into()),
        ("In flight", format!("{} of {}", summary.in_flight, client.receive_maximum).into()),
        ("Queued", format!("{} ({})", summary.queued, format::bytes(summary.queued_bytes)).into()),
        ("Socket full", summary.blocked.into()),
        ("Throttled by", summary.throttled_by.into()),
        ("Backlog", summary.backlog.as_ref().map(backlog).into()),
        ("Subscriptions", summary.subscription_count.into()),
    ])?;
    let rows = client
        .subscriptions
        .into_iter()
        .map(|one| row![one.filter, u64::from(one.qos), one.no_local, one.retain_as_published]);
    out.section(["FILTER", "QOS", "NO-LOCAL", "RETAIN-AS-PUBLISHED"], rows)
}

fn print_events(out: &Output, history: ClientEvents) -> Result<()> {
    if history.events.is_empty() {
        out.note("No events found. Client IDs are case-sensitive.");
    }
    let rows = history.events.into_iter().map(|event| {
        let repeats = (event.count > 1)
            .then(|| format!(" ({} times, last {})", event.count, format::relative(&event.last_time)));
        row![
            format::timestamp(&event.time),
            event_kind(&format::name(&event.kind)),
            event.broker,
            event.address,
            event.topic,
            event.reason + &repeats.unwrap_or_default()
        ]
    });
    out.table(["TIME", "EVENT", "BROKER", "ADDRESS", "TOPIC", "REASON"], rows)?;
    out.note(&format!("Events before {} may be missing.", format::time_and_age(&history.complete_since)));
    Ok(())
}

pub(super) fn event_kind(kind: &str) -> Cell {
    match kind {
        "connected" | "acknowledged" => Cell::from(kind).good(),
        "closed" | "takenOver" | "sessionExpired" | "unacknowledged" => Cell::from(kind).warning(),
        "rejected" | "denied" | "dropped" | "storeFailed" => Cell::from(kind).bad(),
        _ => kind.into(),
    }
}
