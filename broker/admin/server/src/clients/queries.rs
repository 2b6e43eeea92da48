//! The part of `/v1/clients` that each broker answers from its own registry.

use crate::BrokerParts;
use crate::paging::Span;
use crate::query::{Local, Query};
use crate::survey::documents::{build_lag, version_name};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tidemill_contract::admin::sessions::SessionLag;
use tidemill_contract::network::Network;
use tidemill_core::attach::StoredSubscription;
use tidemill_core::packet::ReasonCode;
use tidemill_diagnostics::documents::clients::{Client, ClientPage, ClientSubscription, ClientSummary};
use tidemill_diagnostics::documents::time;
use tidemill_server::mailbox::CloseReason;
use tidemill_server::registry::Registered;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The limit for the client IDs and usernames of a page. JSON escapes can multiply the size by 6.
const PAGE_TEXT_BYTES_MAX: usize = 512 << 10;
const SUBSCRIPTION_BYTES_MAX: usize = 1 << 20;
/// The size of a subscription in JSON, without its topic filter.
const SUBSCRIPTION_FIELDS_BYTES: usize = 100;
/// The time limit for a session owner, and for a connection to close.
const WAIT: Duration = Duration::from_secs(1);

/// Runs a scan of all connections on a blocking thread. Scans run one at a time, so they use at most one core.
pub(crate) async fn run_scan<T: Send + 'static>(
    local: &Local,
    scan: impl FnOnce(&BrokerParts) -> T + Send + 'static,
) -> T {
    static SCANS: Semaphore = Semaphore::const_new(1);
    let (permit, parts) = (SCANS.acquire().await, local.parts.clone());
    let task = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        scan(&parts)
    });
    match task.await {
        Ok(result) => result,
        // The runtime is shutting down. The query times out, and the broker is reported as missing.
        Err(_) => std::future::pending().await,
    }
}

/// How many clients fit on a page, given their client IDs and users. The first one always fits.
pub(super) fn count_fitting<'a>(clients: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> usize {
    let mut bytes = 0;
    let fits = |(client_id, user): &(&str, Option<&str>)| {
        let has_space = bytes < PAGE_TEXT_BYTES_MAX;
        bytes += client_id.len() + user.map_or(0, str::len);
        has_space
    };
    clients.take_while(fits).count()
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ListClients {
    pub(super) span: Span,
    pub(super) search: Option<String>,
    pub(super) user: Option<String>,
    pub(super) network: Option<Network>,
    pub(super) tenant: Option<String>,
    pub(super) listener: Option<String>,
    pub(super) broker: Option<String>,
}

impl ListClients {
    fn matches(&self, client: &Registered) -> bool {
        self.user.as_deref().is_none_or(|user| client.request.user.as_deref() == Some(user))
            && self.network.as_ref().is_none_or(|network| network.contains(client.origin.address))
            && self.listener.as_deref().is_none_or(|name| client.origin.entrance.name == name)
            && (self.tenant.is_none() || self.tenant == tenant_of(client))
            && self.search.as_deref().is_none_or(|text| client.contains_text(text))
    }
}

impl Query for ListClients {
    const NAME: &'static str = "clients";
    type Answer = ClientPage;

    async fn answer(self, local: &Local) -> ClientPage {
        run_scan(local, move |parts| {
            let is_selected = self.broker.as_ref().is_none_or(|name| *name == parts.own.id.to_string());
            let (after, limit) =
                (self.span.after.as_deref().unwrap_or(""), if is_selected { self.span.limit } else { 0 });
            let listing = parts.registry.list(&self.span.prefix, after, limit, |client| self.matches(client));
            let requests = listing.clients.iter().map(|client| &client.request);
            let fitting =
                count_fitting(requests.map(|request| (&*request.client_id, request.user.as_deref())));
            let clients =
                listing.clients.iter().take(fitting + 1).map(|client| build_summary(client)).collect();
            ClientPage { clients, total: listing.total, next: None, missing: Vec::new() }
        })
        .await
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ShowClient {
    pub(super) client_id: String,
}

impl Query for ShowClient {
    const NAME: &'static str = "client";
    /// With the number of the connection.
    type Answer = Option<(u64, Client)>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let client = local.parts.registry.find(&self.client_id)?;
        let mut bytes = 0;
        let fits = |subscription: &ClientSubscription| {
            bytes += subscription.filter.len() + SUBSCRIPTION_FIELDS_BYTES;
            bytes <= SUBSCRIPTION_BYTES_MAX
        };
        let document = Client {
            summary: build_summary(&client),
            session_expiry_secs: client.request.lifetime.expiry_secs(),
            receive_maximum: client.request.window,
            will_topic: client.request.will.as_ref().map(|will| will.topic.as_str().to_owned()),
            subscriptions: client
                .list_subscriptions()
                .iter()
                .map(build_subscription)
                .take_while(fits)
                .collect(),
            missing: Vec::new(),
        };
        Some((client.number(), document))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct DisconnectClient {
    pub(crate) client_id: String,
}

impl Query for DisconnectClient {
    const NAME: &'static str = "disconnectClient";
    /// Whether the client was connected to this broker.
    type Answer = bool;

    async fn answer(self, local: &Local) -> bool {
        let Some(client) = local.parts.registry.find(&self.client_id) else { return false };
        client.mailbox.close(CloseReason::Broker(ReasonCode::ADMINISTRATIVE_ACTION));
        // A connection that waits for the store closes after the response.
        let _ = timeout(WAIT, client.closed()).await;
        true
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Backlogs {
    pub(super) client_ids: Vec<String>,
}

impl Query for Backlogs {
    const NAME: &'static str = "clientBacklogs";
    const TIMEOUT: Duration = Duration::from_secs(2);
    /// In the order of the request. `None` if this broker does not serve the session.
    type Answer = Vec<Option<SessionLag>>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let read = |client_id: String| async move {
            let (session, _) =
                timeout(WAIT, local.owner.as_ref()?.show_session(&client_id)).await.ok()?.ok()??;
            Some(build_lag(&session.queue, session.now_ms))
        };
        join_all(self.client_ids.into_iter().map(read)).await
    }
}

fn tenant_of(client: &Registered) -> Option<String> {
    client.mailbox.with_guard(|guard| Some(guard.account()?.name().to_owned()))?
}

fn build_summary(client: &Registered) -> ClientSummary {
    let (request, backlog) = (&client.request, client.mailbox.backlog());
    ClientSummary {
        client_id: request.client_id.to_string(),
        user: request.user.as_ref().map(ToString::to_string),
        address: client.origin.address.to_string(),
        port: client.origin.port,
        tenant: tenant_of(client),
        throttled_by: client.mailbox.throttled_by(tidemill_runtime::clock::unix_ms()),
        listener: client.origin.entrance.name.to_string(),
        protocol_version: version_name(request.version).to_owned(),
        broker: request.host.id.to_string(),
        connected_time: time(client.accepted_ms()),
        keep_alive_secs: client.accepted.keep_alive_secs,
        persistent: client.is_persistent(),
        subscription_count: client.subscription_count() as u64,
        in_flight: backlog.in_flight as u64,
        queued: (backlog.queued + backlog.unwritten) as u64,
        queued_bytes: backlog.bytes as u64,
        blocked: backlog.is_blocked,
        backlog: None,
    }
}

fn build_subscription(subscription: &StoredSubscription) -> ClientSubscription {
    let options = subscription.options;
    ClientSubscription {
        filter: subscription.target.to_string(),
        qos: options.qos as u8,
        no_local: options.no_local,
        retain_as_published: options.retain_as_published,
        retain_handling: options.retain_handling as u8,
        identifier: subscription.identifier,
    }
}
