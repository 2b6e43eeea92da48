//! `/v1/import/mosquitto`: imports a mosquitto.db in the background, because that can outlast a request.

use super::paging::Span;
use super::query::{self, Brokers, Local};
use super::refusal::OWNER_UNAVAILABLE;
use super::route::Route;
use super::{AdminState, problem, upload};
use crate::state_import::{ImportCounts, Importer};
use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::response::Result;
use futures::future::join_all;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tidemill_contract::config::Config;
use tidemill_contract::input_file;
use tidemill_import::snapshot::Snapshot;
use tidemill_runtime::clock::unix_ms;

const LOG_TARGET: &str = "tidemill_broker::admin::import";

/// The latest import of this process.
#[derive(Default)]
pub(super) struct Imports {
    /// Locked from the upload until the import finishes.
    running: Arc<tokio::sync::Mutex<()>>,
    importer: Mutex<Option<Arc<Importer>>>,
    outcome: Mutex<Option<Result<(), String>>>,
}

/// Whether a broker is receiving or storing an import.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct IsImporting {}

impl query::Query for IsImporting {
    const NAME: &'static str = "isImporting";
    type Answer = bool;

    async fn answer(self, local: &Local) -> bool {
        local.admin().is_some_and(|admin| admin.imports.running.try_lock().is_err())
    }
}

/// The status of the latest import on this broker.
#[derive(Serialize, JsonSchema)]
struct ImportStatus {
    /// `none`, `running`, `done` or `failed`.
    state: &'static str,
    /// The reason for the state `failed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(flatten)]
    counts: ImportCounts,
}

pub(super) fn routes() -> Vec<Route> {
    let path = "/v1/import/mosquitto";
    vec![
        Route::new(Method::GET, path, show, "showMosquittoImport", "Get the status of the Mosquitto import")
            .json::<ImportStatus>(200, "The status of the latest import on this broker."),
        Route::new(Method::POST, path, start, "importMosquitto", "Import a mosquitto.db")
            .file_body()
            .json::<ImportStatus>(202, "The import has started.")
            .problem(400, "The file is invalid, or a queue exceeds its limit.")
            .problem(409, "An import is running, or persistent sessions exist.")
            .problem(413, "The file is larger than 256 MiB.")
            .problem(503, OWNER_UNAVAILABLE),
    ]
}

async fn show(State(state): State<Arc<AdminState>>) -> Json<ImportStatus> {
    let outcome = state.imports.outcome.lock().clone();
    let counts = state.imports.importer.lock().as_ref().map(|importer| importer.counts.lock().clone());
    let state = match &outcome {
        None if counts.is_none() => "none",
        None => "running",
        Some(Ok(())) => "done",
        Some(Err(_)) => "failed",
    };
    Json(ImportStatus { state, error: outcome.and_then(Result::err), counts: counts.unwrap_or_default() })
}

async fn start(State(state): State<Arc<AdminState>>, body: Body) -> Result<(StatusCode, Json<ImportStatus>)> {
    let conflict = |detail: &str| problem(StatusCode::CONFLICT, "conflict", detail.to_owned());
    let (parts, imports) = (&state.parts, &state.imports);
    let running = Arc::clone(&imports.running)
        .try_lock_owned()
        .map_err(|_| conflict("an import is already running"))?;
    require_idle_peers(state.brokers()).await?;
    let config = Arc::clone(&parts.config.borrow());
    let snapshot = parse(upload::read(body, input_file::LARGE).await?, Arc::clone(&config)).await;
    let snapshot = snapshot.map_err(|detail| problem(StatusCode::BAD_REQUEST, "bad request", detail))?;
    let first = Span::new(None, Some(1), None)?;
    if !parts.cluster.sessions.list(first).await?.is_empty() {
        let detail = "persistent sessions exist and would receive the imported messages; delete them with \
                      DELETE /v1/sessions/{clientId}, and import before clients connect";
        return Err(conflict(detail).into());
    }
    let importer = Arc::new(Importer {
        config,
        own: parts.cluster.view.borrow().own.clone(),
        partitioning: parts.partitioning,
        router: Arc::clone(&parts.router),
        owner: Arc::clone(&parts.owner),
        counts: Mutex::default(),
    });
    *imports.outcome.lock() = None;
    *imports.importer.lock() = Some(Arc::clone(&importer));
    let status = show(State(Arc::clone(&state))).await;
    tokio::spawn(async move {
        let outcome = importer.run(snapshot).await.map_err(|error| format!("{error:#}"));
        tracing::info!(target: LOG_TARGET, error = outcome.as_ref().err(), counts = ?*importer.counts.lock(), "Mosquitto import finished");
        *state.imports.outcome.lock() = Some(outcome);
        drop(running);
    });
    Ok((StatusCode::ACCEPTED, status))
}

/// The caller holds its own lock, so at least one of two concurrent imports finds the other.
async fn require_idle_peers(brokers: &Brokers) -> Result<()> {
    let mut peers = brokers.members();
    peers.remove(&brokers.local().parts.own.id);
    let asking: Vec<_> = peers.iter().map(|peer| brokers.try_ask(peer, &IsImporting {})).collect();
    let answers = join_all(asking).await;
    for (peer, answer) in peers.iter().zip(answers) {
        match answer {
            Ok(false) => {}
            Ok(true) => {
                let detail = format!("an import is already running on broker {peer}");
                return Err(problem(StatusCode::CONFLICT, "conflict", detail).into());
            }
            Err(failure) => {
                let detail = format!("cannot check for another import: broker {peer} {failure}");
                return Err(problem(StatusCode::SERVICE_UNAVAILABLE, "sessions unavailable", detail).into());
            }
        }
    }
    Ok(())
}

async fn parse(file: Bytes, config: Arc<Config>) -> Result<Snapshot, String> {
    let parse = move || {
        let snapshot = Snapshot::parse(file, unix_ms() / 1000).map_err(|error| error.to_string())?;
        snapshot.check_limits(&config).map(|()| snapshot)
    };
    tokio::task::spawn_blocking(parse).await.map_err(|error| error.to_string())?
}
