//! `tidemill backup`.

use super::listing::parse;
use crate::api::Path;
use crate::error::{Error, Exit, Result};
use crate::output::{Cell, row};
use crate::{Context, format};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tidemill_contract::admin::backups::{Backup, BackupList, BackupState};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The state of a running backup is unavailable during a failover.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
/// A handover or a failover of the coordinator interrupts a backup.
const RESTARTS_MAX: u32 = 3;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tidemill backup create
  tidemill backup list
  tidemill backup show 20270101T060000.000Z-10d99b81")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Back up the running broker or cluster to backup.url, and wait for the result
    Create,
    /// List the backups, the newest first (the default)
    List,
    /// Show the contents of a backup
    Show {
        /// ID of the backup
        id: String,
    },
}

pub(super) async fn run(args: Args, context: &Context) -> Result<()> {
    match args.action.unwrap_or(Action::List) {
        Action::Create => create(context).await,
        Action::List => list(context).await,
        Action::Show { id } => {
            let document = context.api().await?.get(&Path::new("/v1/backups").join(&id)).await;
            show(
                context,
                &document.map_err(|error| error.if_not_found("`tidemill backup list` lists the backups."))?,
            )
        }
    }
}

async fn create(context: &Context) -> Result<()> {
    let (api, progress, mut reached) = (context.api().await?, context.out.progress(), Instant::now());
    let start = async || {
        let first = Instant::now();
        loop {
            match api.post(&Path::new("/v1/backups"), &json!({})).await {
                // The broker responds, but the cluster has no coordinator yet.
                Err(error) if error.exit == Exit::Unreachable && first.elapsed() < OUTAGE_MAX => {
                    drop(api.get(&Path::new("/v1/status")).await?)
                }
                result => return result,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let (mut document, mut restarts) = (start().await?, 0);
    loop {
        let Backup { id, state, counts, problems, .. } = parse(&document)?;
        match state {
            BackupState::Complete => break,
            BackupState::Failed => {
                return Err(Error::new(Exit::Failed, format!("the backup failed: {}", problems.join("; "))));
            }
            BackupState::Running => {
                progress.set(&format!("Creating {id}: {} written", format::bytes(counts.bytes)))
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        match api.get(&Path::new("/v1/backups").join(&id)).await {
            Ok(current) => (document, reached) = (current, Instant::now()),
            Err(error) if error.exit != Exit::NotFound && reached.elapsed() < OUTAGE_MAX => {}
            Err(error) if error.exit == Exit::NotFound && restarts < RESTARTS_MAX => {
                (document, reached, restarts) = (start().await?, Instant::now(), restarts + 1);
            }
            Err(error) => {
                return Err(error.if_not_found("The coordinating broker has changed. Repeat the command."));
            }
        }
    }
    drop(progress);
    show(context, &document)
}

async fn list(context: &Context) -> Result<()> {
    let document = context.api().await?.get(&Path::new("/v1/backups").with("limit", 1_000)).await?;
    if context.out.is_json() {
        return context.out.json(&document);
    }
    let BackupList { url, backups } = parse(&document)?;
    if backups.is_empty() {
        context.out.note(&url.map_or_else(
            || "Backups are not configured. Set backup.url.".to_owned(),
            |url| format!("No backups in {url}."),
        ));
        return Ok(());
    }
    let rows = backups.into_iter().map(|Backup { id, state, cluster, start_time, counts, .. }| {
        row![
            id,
            format::name(&state),
            cluster,
            format::relative(&start_time),
            counts.sessions,
            counts.queued_messages,
            Cell::bytes(counts.bytes)
        ]
    });
    context.out.table(["ID", "STATE", "CLUSTER", "STARTED", "SESSIONS", "QUEUED", "SIZE"], rows)
}

fn show(context: &Context, document: &Value) -> Result<()> {
    if context.out.is_json() {
        return context.out.json(document);
    }
    let Backup { id, url, state, is_final, cluster, start_time, counts, problems } = parse(document)?;
    let fields = [
        ("ID", id.into()),
        ("URL", url.into()),
        ("State", format::name(&state).into()),
        ("Mode", if is_final { "final" } else { "online" }.into()),
        ("Cluster", cluster.into()),
        ("Started", format::time_and_age(&start_time).into()),
        ("Sessions", counts.sessions.into()),
        ("Shared subscriptions", counts.shared_subscriptions.into()),
        ("Queued messages", counts.queued_messages.into()),
        ("Retained messages", counts.retained_messages.into()),
        ("Bans", counts.bans.into()),
        ("Users", counts.users.into()),
        ("Stream messages", counts.stream_messages.into()),
        ("Size", Cell::bytes(counts.bytes)),
    ];
    context.out.fields(
        fields.into_iter().chain(problems.into_iter().map(|problem| ("Problem", Cell::from(problem).bad()))),
    )
}
