//! `tidemill clients ban`, `unban` and `bans`.

use super::listing::{ByPrefix, parse, warn_unapplied};
use super::tenants::Names;
use crate::api::Path;
use crate::error::Result;
use crate::output::{Output, row};
use crate::{Context, format};
use serde_json::Value;
use tidemill_contract::span::ConfigDuration;
use tidemill_diagnostics::documents::bans::{Ban, BanChange, BanKind, BanRequest};

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub(super) struct Subject {
    /// Client ID
    client: Option<String>,
    /// Username, instead of a client ID
    #[arg(long, conflicts_with = "tenant")]
    user: Option<String>,
    /// IP address or CIDR range, instead of a client ID
    #[arg(long, conflicts_with = "tenant")]
    address: Option<String>,
}

impl Subject {
    fn into_parts(self, names: &Names) -> (BanKind, String) {
        match (self.user, self.address) {
            (Some(user), _) => (BanKind::User, user),
            (None, Some(address)) => (BanKind::Address, address),
            (None, None) => (BanKind::ClientId, names.client(&self.client.unwrap_or_default())),
        }
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct NewBan {
    #[command(flatten)]
    subject: Subject,
    /// Time until the ban expires
    #[arg(long = "for", default_value = "1h")]
    duration: ConfigDuration,
    /// Note for other administrators
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

pub(super) async fn create(context: &Context, ban: NewBan, names: &Names) -> Result<()> {
    let (kind, value) = ban.subject.into_parts(names);
    let request = BanRequest { kind, value, duration: ban.duration, reason: ban.reason.unwrap_or_default() };
    let change = context.api().await?.post(&Path::new("/v1/bans"), &request).await?;
    print_change(&context.out, &change, |ban| {
        format!("Banned the {} {} until {}.", noun(kind), ban.value, format::timestamp(&ban.expiry_time))
    })
}

pub(super) async fn remove(context: &Context, subject: Subject, names: &Names) -> Result<()> {
    let (kind, value) = subject.into_parts(names);
    let path = Path::new("/v1/bans").with("kind", kind.as_str()).with("value", value);
    let change = context.api().await?.delete(&path).await;
    let change = change.map_err(|error| error.if_not_found("`tidemill clients bans` lists the bans."))?;
    print_change(&context.out, &change, |ban| format!("Removed the ban of the {} {}.", noun(kind), ban.value))
}

pub(super) async fn list(context: &Context, range: ByPrefix) -> Result<()> {
    let row = |ban: Ban| {
        row![ban.kind.as_str(), ban.value, format::relative(&ban.expiry_time), ban.author, ban.reason]
    };
    range
        .list(Path::new("/v1/bans"), "bans")
        .print(context, ["KIND", "VALUE", "EXPIRES", "AUTHOR", "REASON"], row)
        .await
}

fn print_change(out: &Output, document: &Value, describe: impl Fn(Ban) -> String) -> Result<()> {
    let change: BanChange = parse(document)?;
    warn_unapplied(out, &change.missing);
    out.done(describe(change.ban), document)
}

fn noun(kind: BanKind) -> &'static str {
    if kind == BanKind::ClientId { "client ID" } else { kind.as_str() }
}
