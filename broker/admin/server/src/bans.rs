//! `/v1/bans`: lists, creates and deletes bans.

mod cache;
pub(super) mod sync;

use super::AdminState;
use super::audit::Audit;
use super::paging::{ListQuery, Span};
use super::route::Route;
use crate::extract::Params;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tidemill_auth::access::bans::{BanTarget, Bans, StoredBan};
use tidemill_diagnostics::documents::bans::{Ban, BanChange, BanKind, BanPage, BanRequest};
use tidemill_diagnostics::documents::caller::Caller;
use tidemill_diagnostics::documents::time;
use tidemill_metrics::shortened;
use tidemill_runtime::clock::unix_ms;
use tidemill_streams::http::Failure;
use tokio::sync::Mutex;
use tokio::time::timeout;

const BANS_MAX: usize = 10_000;
/// All bans must fit into one response to a peer.
const BYTES_MAX: usize = 4 << 20;
const REASON_BYTES_MAX: usize = 256;
/// The maximum length of an MQTT string.
const VALUE_BYTES_MAX: usize = 65_535;
const STORE_DEADLINE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct BanLocks {
    /// Held from the check of the limits until the change is stored.
    writing: Mutex<()>,
    /// The generation of the bans that the connections were last checked against.
    enforced: Mutex<u64>,
}

/// Selects a ban by `id`, or by `kind` and `value`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Selector {
    /// The ID of the ban.
    id: Option<String>,
    /// The kind of the ban.
    kind: Option<BanKind>,
    /// The client ID, the username or the address range of the ban.
    value: Option<String>,
}

pub(super) fn routes() -> Vec<Route> {
    let (path, unavailable) =
        ("/v1/bans", "The store is unavailable. The change can still take effect later.");
    vec![
        Route::new(Method::GET, path, list, "listBans", "List the active bans")
            .query::<ListQuery>()
            .json::<BanPage>(200, "A page of bans.")
            .problem(400, "The limit or the cursor is invalid.")
            .problem(503, "The broker has not loaded the bans yet."),
        Route::new(Method::POST, path, create, "createBan", "Ban a client ID, a user or an address range")
            .body::<BanRequest>(
                json!({"kind": "clientId", "value": "pump-7", "duration": "1h", "reason": "reconnect loop"}),
            )
            .json::<BanChange>(201, "The ban is stored, and matching connections are closed.")
            .problem(400, "The body is invalid.")
            .problem(409, "The ban list is full, or storage format 2 is not active.")
            .problem(503, unavailable),
        Route::new(Method::DELETE, path, delete, "deleteBan", "Delete a ban")
            .query::<Selector>()
            .json::<BanChange>(200, "The deletion is stored.")
            .problem(400, "The parameters do not select a ban.")
            .problem(404, "The ban does not exist or has expired.")
            .problem(503, unavailable),
    ]
}

impl AdminState {
    fn bans(&self) -> &Arc<Bans> {
        self.brokers().local().parts.gate.bans()
    }
}

async fn list(State(state): State<Arc<AdminState>>, span: Span) -> Result<Json<BanPage>, Failure> {
    sync::refresh(&state).await;
    if !state.bans().is_available() {
        return Err(Failure::unavailable("the broker is still loading the bans; retry later"));
    }
    let mut found = Vec::new();
    for entry in state.bans().active() {
        let (kind, value) = (entry.ban.target.kind().as_str(), entry.ban.target.value());
        // The key becomes the cursor, which must fit into a URL.
        let key = format!("{kind}\0{}\0{}", shortened(&value), entry.id);
        if value.starts_with(&span.prefix) && Some(&key) > span.after.as_ref() {
            found.push((key, entry.ban));
        }
    }
    found.sort_unstable_by(|left, right| left.0.cmp(&right.0));
    let next = span.end_page(&mut found, |(key, _)| key);
    Ok(Json(BanPage { bans: found.iter().map(|(_, ban)| build_ban(ban)).collect(), next }))
}

async fn create(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Extension(audit): Extension<Audit>,
    request: Request,
) -> Result<(StatusCode, Json<BanChange>), Failure> {
    let BanRequest { kind, value, duration, reason } = state.parts.streams.read(request).await?;
    audit.target(format_args!("{} {:?} for {duration}", kind.as_str(), shortened(&value)));
    let target = parse_target(kind, value)?;
    if duration.ms() < 1_000 {
        return Err(Failure::invalid("duration: expected at least 1s"));
    }
    if reason.len() > REASON_BYTES_MAX {
        return Err(Failure::invalid(format!("reason: expected at most {REASON_BYTES_MAX} bytes")));
    }
    if kind == BanKind::User && !state.brokers().local().parts.gate.has_users() {
        return Err(Failure::invalid(
            "the broker has no authentication source, so it ignores usernames; ban a client ID or an address",
        ));
    }
    let create_ms = unix_ms();
    let ban =
        StoredBan { target, reason, author: caller.name, create_ms, expiry_ms: create_ms + duration.ms() };
    let change = write(&state, false, |bans| check_limits(bans, &ban).map(|()| Arc::new(ban))).await?;
    Ok((StatusCode::CREATED, change))
}

async fn delete(
    State(state): State<Arc<AdminState>>,
    Extension(audit): Extension<Audit>,
    Params(selector): Params<Selector>,
) -> Result<Json<BanChange>, Failure> {
    let id = match selector {
        Selector { id: Some(id), kind: None, value: None } => id,
        Selector { id: None, kind: Some(kind), value: Some(value) } => parse_target(kind, value)?.id(),
        _ => {
            return Err(Failure::invalid(
                "expected either the parameter id, or the parameters kind and value",
            ));
        }
    };
    let find = |bans: &Bans| {
        let Some(entry) = bans.active().into_iter().find(|entry| *entry.id == *id) else {
            let detail = "the ban does not exist or has expired; GET /v1/bans lists the active bans";
            return Err(Failure::new(StatusCode::NOT_FOUND, detail));
        };
        let target = &entry.ban.target;
        audit.target(format_args!("{} {:?}", target.kind().as_str(), shortened(&target.value())));
        Ok(entry.ban)
    };
    write(&state, true, find).await.inspect_err(|_| audit.target(format_args!("id {id:?}")))
}

/// Stores or deletes the ban that `select` returns for the current list, and notifies all brokers.
async fn write(
    state: &AdminState,
    is_deleted: bool,
    select: impl FnOnce(&Bans) -> Result<Arc<StoredBan>, Failure>,
) -> Result<Json<BanChange>, Failure> {
    let unconfirmed = |cause: String| {
        Failure::unavailable(format!("the store did not confirm the change: {cause}; repeat the request"))
    };
    let storing = async {
        let _writing = state.ban_locks.writing.lock().await;
        state.parts.router.catch_up_retained().await;
        let ban = select(state.bans())?;
        state
            .parts
            .router
            .store_ban(&ban, is_deleted)
            .await
            .map_err(|error| unconfirmed(error.to_string()))?;
        Ok::<_, Failure>(ban)
    };
    let stored = timeout(STORE_DEADLINE, storing).await;
    let ban =
        stored.map_err(|_| unconfirmed(format!("no response within {} s", STORE_DEADLINE.as_secs())))??;
    Ok(Json(BanChange { ban: build_ban(&ban), missing: sync::notify_all(state).await }))
}

fn parse_target(kind: BanKind, value: String) -> Result<BanTarget, Failure> {
    if !(1..=VALUE_BYTES_MAX).contains(&value.len()) {
        return Err(Failure::invalid(format!("value: expected 1 to {VALUE_BYTES_MAX} bytes")));
    }
    BanTarget::parse(kind, value).map_err(|error| Failure::invalid(format!("value: {error}")))
}

fn check_limits(bans: &Bans, ban: &StoredBan) -> Result<(), Failure> {
    let mut others = bans.active();
    others.retain(|entry| entry.ban.target != ban.target);
    let bytes = others.iter().map(|entry| entry.bytes).sum::<usize>() + ban.encode().len();
    if others.len() < BANS_MAX && bytes <= BYTES_MAX {
        return Ok(());
    }
    let detail = format!(
        "the limit of {BANS_MAX} bans or {} MiB is reached; delete bans, or ban a user or an address range instead",
        BYTES_MAX >> 20
    );
    Err(Failure::new(StatusCode::CONFLICT, detail))
}

fn build_ban(ban: &StoredBan) -> Ban {
    Ban {
        id: ban.target.id(),
        kind: ban.target.kind(),
        value: ban.target.value(),
        reason: ban.reason.clone(),
        author: ban.author.clone(),
        create_time: time(ban.create_ms),
        expiry_time: time(ban.expiry_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_auth::access::bans::BanSnapshot;

    #[test]
    fn a_full_list_accepts_only_replacements() {
        for (count, length) in [(BANS_MAX, 5), (63, VALUE_BYTES_MAX)] {
            let ban = |number: usize| StoredBan {
                target: BanTarget::ClientId(format!("{number:05}{}", "x".repeat(length - 5))),
                reason: String::new(),
                author: String::new(),
                create_ms: 0,
                expiry_ms: u64::MAX,
            };
            let bans = Bans::default();
            bans.fall_back_to(BanSnapshot { version: Some(1), bans: (0..count).map(ban).collect() });
            assert!(check_limits(&bans, &ban(0)).is_ok());
            assert!(check_limits(&bans, &ban(count)).is_err());
        }
    }
}
