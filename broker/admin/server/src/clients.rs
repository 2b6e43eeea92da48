//! `/v1/clients`: lists, shows and disconnects the connected clients of the cluster.

pub(super) mod queries;

use super::AdminState;
use super::paging::{Span, encode_cursor};
use super::query::{Answers, Brokers};
use super::refusal::Refusal;
use super::route::{Parameter, Route};
use crate::extract::{Params, Path};
use axum::Json;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use queries::{Backlogs, DisconnectClient, ListClients, ShowClient, count_fitting};
use schemars::JsonSchema;
use serde::Deserialize;
use std::sync::Arc;
use tidemill_contract::network::Network;
use tidemill_diagnostics::documents::MissingBroker;
use tidemill_diagnostics::documents::clients::{Client, ClientPage, ClientSummary};

/// A cursor contains at most this much of a client ID, so that it fits into a URL.
const CURSOR_BYTES_MAX: usize = 2_048;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Parameters {
    /// Selects the clients whose client ID, user or IP address contains this text. It is case-sensitive.
    search: Option<String>,
    /// Selects the client IDs that start with this value.
    prefix: Option<String>,
    /// Selects the clients of this user.
    user: Option<String>,
    /// Selects the clients with this IP address or in this CIDR range.
    address: Option<String>,
    /// Selects the clients of this tenant.
    tenant: Option<String>,
    /// Selects the clients of the listener with this name.
    listener: Option<String>,
    /// Selects the clients of the broker with this member ID.
    broker: Option<String>,
    /// The maximum number of clients on a page.
    #[schemars(range(min = 1, max = 1_000), extend("default" = 100))]
    limit: Option<usize>,
    /// The `next` cursor from the previous page.
    after: Option<String>,
}

pub(super) fn routes() -> Vec<Route> {
    let path = "/v1/clients/{*clientId}";
    let for_one_client = |route: Route| {
        route
            .parameter(Parameter::path::<String>(
                "clientId",
                "The percent-encoded client ID. A `/` does not need encoding.",
            ))
            .problem(400, "The client ID is not valid UTF-8.")
            .problem(404, "The client is not connected.")
            .problem(503, "The client was not found, and a broker did not respond.")
    };
    vec![
        Route::new(Method::GET, "/v1/clients", list, "listClients", "List connected clients")
            .query::<Parameters>()
            .json::<ClientPage>(200, "A page of the clients of the whole cluster.")
            .problem(400, "A parameter is invalid."),
        for_one_client(Route::new(Method::GET, path, show, "showClient", "Get a connected client"))
            .json::<Client>(200, "The client with its subscriptions."),
        for_one_client(Route::new(
            Method::DELETE,
            path,
            disconnect,
            "disconnectClient",
            "Disconnect a client",
        ))
        .empty(
            204,
            "The connection is closed with Administrative action (0x98). A persistent session is kept.",
        ),
    ]
}

async fn list(
    State(state): State<Arc<AdminState>>,
    Params(parameters): Params<Parameters>,
) -> Result<Json<ClientPage>, Refusal> {
    let Parameters { search, prefix, user, address, tenant, listener, broker, limit, after } = parameters;
    if tenant.as_ref().is_some_and(|name| name.trim().is_empty()) {
        return Err(Refusal::BadRequest("tenant: must not be blank; set a name, or remove it".to_owned()));
    }
    let [search, user, address, listener, broker] =
        [search, user, address, listener, broker].map(|value| value.filter(|value| !value.is_empty()));
    let network = address.map(Network::try_from).transpose();
    let network = network.map_err(|error| Refusal::BadRequest(format!("address: {error}")))?;
    let query = ListClients {
        span: Span::new(prefix, limit, after.as_deref())?,
        search,
        user,
        network,
        tenant,
        listener,
        broker,
    };

    let Answers { answers, missing } = state.brokers().ask_all(&query).await;
    let total = answers.iter().map(|(_, page)| page.total).sum();
    let mut clients: Vec<_> = answers.into_iter().flat_map(|(_, page)| page.clients).collect();
    clients.sort_by(|a, b| a.client_id.cmp(&b.client_id));
    // Each broker returns one client more than fits on a page, so the merged page has no gap.
    let fitting = count_fitting(clients.iter().map(|client| (&*client.client_id, client.user.as_deref())));
    let has_more = !clients.split_off(fitting.min(query.span.limit - 1)).is_empty();
    let next = clients.last().filter(|_| has_more).map(|last| cursor_after(&last.client_id));
    add_backlogs(state.brokers(), &mut clients).await;
    Ok(Json(ClientPage { clients, total, next, missing }))
}

fn cursor_after(client_id: &str) -> String {
    let (start, rest) = client_id.split_at(client_id.floor_char_boundary(CURSOR_BYTES_MAX));
    // Incrementing a character gives a short text that sorts after the client ID.
    let larger = rest.chars().next().and_then(|first| (first..=char::MAX).nth(1));
    larger.map_or_else(|| encode_cursor(client_id), |larger| encode_cursor(&format!("{start}{larger}")))
}

async fn add_backlogs(brokers: &Brokers, clients: &mut [ClientSummary]) {
    let mut persistent: Vec<_> = clients.iter_mut().filter(|client| client.persistent).collect();
    if persistent.is_empty() {
        return;
    }
    let query = Backlogs { client_ids: persistent.iter().map(|client| client.client_id.clone()).collect() };
    for (_, backlogs) in brokers.ask_all(&query).await.answers {
        for (client, backlog) in persistent.iter_mut().zip(backlogs) {
            client.backlog = client.backlog.take().or(backlog);
        }
    }
}

/// The newest connection of a client ID, without its durable backlog.
pub(super) async fn find(brokers: &Brokers, client_id: &str) -> (Option<Client>, Vec<MissingBroker>) {
    let Answers { answers, missing } = brokers.ask_all(&ShowClient { client_id: client_id.to_owned() }).await;
    let newest = answers.into_iter().filter_map(|(_, found)| found).max_by_key(|(connection, _)| *connection);
    (newest.map(|(_, client)| client), missing)
}

async fn show(
    State(state): State<Arc<AdminState>>,
    Path(client_id): Path<String>,
) -> Result<Json<Client>, Refusal> {
    let (client, missing) = find(state.brokers(), &client_id).await;
    let mut client = client.ok_or_else(|| not_found(client_id, &missing))?;
    add_backlogs(state.brokers(), std::slice::from_mut(&mut client.summary)).await;
    Ok(Json(Client { missing, ..client }))
}

async fn disconnect(
    State(state): State<Arc<AdminState>>,
    Path(client_id): Path<String>,
) -> Result<StatusCode, Refusal> {
    let query = DisconnectClient { client_id };
    let Answers { answers, missing } = state.brokers().ask_all(&query).await;
    let was_connected = answers.iter().any(|(_, was_connected)| *was_connected);
    was_connected.then_some(StatusCode::NO_CONTENT).ok_or_else(|| not_found(query.client_id, &missing))
}

fn not_found(client_id: String, missing: &[MissingBroker]) -> Refusal {
    match missing.first() {
        None => Refusal::NoClient { client_id },
        Some(MissingBroker { broker, reason }) => {
            Refusal::ClientsUnavailable { reason: format!("{broker} {reason}") }
        }
    }
}
