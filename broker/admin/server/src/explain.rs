//! `/v1/explain`: why a client did or did not receive the last message on a topic.
//!
//! [`gather`] collects [`evidence`] from all brokers. [`decide`] is a pure function of that evidence.

mod decide;
mod delivery;
mod evidence;
mod finding;
pub(super) mod gather;
pub(super) mod hints;
mod links;
mod losses;
pub(super) mod namesakes;
mod near_miss;
mod queue;
mod quotas;
#[cfg(test)]
mod tests;
mod timeline;

use super::AdminState;
use super::refusal::Refusal;
use super::route::Route;
use crate::extract::Params;
use axum::Json;
use axum::extract::State;
use axum::http::Method;
use evidence::Evidence;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::span::ConfigDuration;
use tidemill_core::tenant;
use tidemill_core::topic::TopicName;
use tidemill_diagnostics::documents::explain::{Explanation, Outcome, Verdict};
use tidemill_diagnostics::documents::time;
use tidemill_runtime::clock::unix_ms;

/// The wait before the second search for a message that can still be in transit.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The member ID of the last broker that left the cluster, and the time. Its records are lost.
pub(super) type Departure = Mutex<Option<(String, u64)>>;

/// The query parameters of an explanation.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ExplainQuery {
    /// The client ID of the subscriber.
    client: String,
    /// A topic name without wildcards.
    topic: String,
    /// Ignores earlier messages. An RFC 3339 time, or a duration such as `10m`.
    since: Option<String>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(
            Method::GET,
            "/v1/explain",
            explain,
            "explain",
            "Explain why a client did not receive a message",
        )
        .query::<ExplainQuery>()
        .json::<Explanation>(200, "The verdict on the last message on the topic.")
        .problem(400, "The client ID, the topic or the time is invalid."),
    ]
}

async fn explain(
    State(state): State<Arc<AdminState>>,
    Params(mut query): Params<ExplainQuery>,
) -> Result<Json<Explanation>, Refusal> {
    // The client of a tenant can receive only topics with the prefix.
    if let Some(account) =
        tenant::split(&query.client).and_then(|(name, _)| state.gate().tenants().account(name))
        && let Some(tenant) = account.prefix()
        && !(query.topic.is_empty() || tenant::has_prefix(&query.topic))
    {
        query.topic = tenant.text(&query.topic);
    }
    let mut evidence = parse(query, unix_ms()).map_err(Refusal::BadRequest)?;
    gather::records(state.brokers(), &mut evidence).await;
    evidence.departure.clone_from(&state.departure.lock());
    gather::progress(state.brokers(), &mut evidence).await;
    let first = decide::decide(&evidence);
    let can_change = first.verdict == Verdict::Unknown
        || (first.outcome == Outcome::Pending && evidence.acknowledged().is_some());
    if can_change && evidence.subject().is_some_and(|subject| evidence.may_be_in_transit(subject)) {
        tokio::time::sleep(RETRY_DELAY).await;
        gather::progress(state.brokers(), &mut evidence).await;
    }
    let mut explanation = decide::decide(&evidence);
    hints::gather(state.brokers(), &evidence).await.add_to(&evidence, &mut explanation);
    quotas::add(&state, &mut explanation).await;
    namesakes::add(state.brokers(), &evidence, &mut explanation).await;
    Ok(Json(explanation))
}

fn parse(query: ExplainQuery, now_ms: u64) -> Result<Evidence, String> {
    if query.client.is_empty() {
        return Err("client is empty; pass the client ID of the subscriber".to_owned());
    }
    let topic = TopicName::parse(query.topic).map_err(|error| {
        format!("invalid topic: {error}; pass the topic name of the message, not a topic filter")
    })?;
    let since = query.since.as_deref().filter(|text| !text.is_empty());
    let since_ms = since.map(|text| parse_since(text, now_ms)).transpose()?;
    Ok(Evidence::new(query.client, topic, since_ms, now_ms))
}

fn parse_since(text: &str, now_ms: u64) -> Result<u64, String> {
    if let Ok(span) = text.parse::<ConfigDuration>() {
        return Ok(now_ms.saturating_sub(span.ms()));
    }
    let since: jiff::Timestamp = text.parse().map_err(|_| {
        "invalid since; expected a duration such as 10m, or an RFC 3339 time such as 2026-01-31T08:00:00Z \
         (encode + as %2B)"
    })?;
    let since_ms = u64::try_from(since.as_millisecond()).unwrap_or(0);
    if since_ms > now_ms {
        return Err(format!("since is in the future; the time of the broker is {}", time(now_ms)));
    }
    Ok(since_ms)
}

/// Records when brokers leave the cluster, until it is dropped.
pub(super) async fn watch_departures(state: &AdminState) {
    let mut views = state.parts.cluster.view.clone();
    let mut previous = Arc::clone(&views.borrow_and_update());
    while views.changed().await.is_ok() {
        let view = Arc::clone(&views.borrow_and_update());
        if let Some(member) = previous.members.keys().find(|member| !view.members.contains_key(*member)) {
            *state.departure.lock() = Some((member.to_string(), unix_ms()));
        }
        previous = view;
    }
}
