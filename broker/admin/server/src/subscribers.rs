//! `/v1/subscribers`: the clients, shared subscriptions, streams and bridges whose filters match a topic.

use crate::AdminState;
use crate::clients::queries::run_scan;
use crate::extract::Params;
use crate::paging::Span;
use crate::query::{Local, Query};
use crate::refusal::Refusal;
use crate::route::Route;
use crate::search::{Found, OWNER_WAIT, gather, search};
use axum::Json;
use axum::extract::State;
use axum::http::Method;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tidemill_core::attach::StoredSubscription;
use tidemill_core::member::Member;
use tidemill_core::owner::search::{Search, find_groups};
use tidemill_core::tenant::Tenant;
use tidemill_core::topic::{TopicFilter, TopicName};
use tidemill_diagnostics::documents::subscribers::{Subscriber, SubscriberKind, SubscriberPage};
use tidemill_server::registry::Registered;

const FILTERS_MAX: usize = 8;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Parameters {
    /// A topic name without wildcards.
    topic: String,
    /// The maximum number of subscribers on a page.
    #[schemars(range(min = 1, max = 1_000), extend("default" = 100))]
    limit: Option<usize>,
    /// The `next` cursor from the previous page.
    after: Option<String>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(
            Method::GET,
            "/v1/subscribers",
            list,
            "listSubscribers",
            "List the subscribers of a topic",
        )
        .query::<Parameters>()
        .json::<SubscriberPage>(200, "A page of the subscribers in the whole cluster.")
        .problem(400, "A parameter is invalid."),
    ]
}

async fn list(
    State(state): State<Arc<AdminState>>,
    Params(Parameters { topic, limit, after }): Params<Parameters>,
) -> Result<Json<SubscriberPage>, Refusal> {
    let name = TopicName::parse(topic.as_str())
        .map_err(|error| Refusal::BadRequest(format!("topic {topic:?}: {error}")))?;
    let query = ListSubscribers { topic, span: Span::new(None, limit, after.as_deref())? };
    let (mut subscribers, missing) = gather(&state, &query).await;
    subscribers.extend(configured(&state, &name));
    query.keep_page(&mut subscribers);
    let next = query.span.end_page(&mut subscribers, |subscriber| &subscriber.name);
    Ok(Json(SubscriberPage { subscribers, next, missing }))
}

/// The streams and the bridges.
fn configured(state: &AdminState, topic: &TopicName) -> Vec<Subscriber> {
    let streams = state.parts.streams.streams.definitions().into_iter().map(|stream| {
        (SubscriberKind::Stream, format!("$stream/{}", stream.name), stream.tenant, stream.filters)
    });
    let config = state.parts.config.borrow().clone();
    let bridges = config.bridges.iter().map(|bridge| {
        let filters = bridge.out.iter().map(|route| route.filter.clone()).collect();
        (SubscriberKind::Bridge, bridge.client_id(), bridge.tenant.clone(), filters)
    });
    let all = streams.chain(bridges).map(|(kind, name, tenant, mut filters)| {
        if let Some(tenant) = tenant.as_deref().map(Tenant::new) {
            filters.iter_mut().for_each(|filter| *filter = tenant.text(filter));
        }
        filters.retain(|filter| TopicFilter::parse(filter).is_ok_and(|filter| filter.matches(topic)));
        filters.truncate(FILTERS_MAX);
        Subscriber { name, kind, filters, qos: None, broker: None }
    });
    all.filter(|subscriber| !subscriber.filters.is_empty()).collect()
}

fn of_client(
    id: &str,
    host: Option<&Member>,
    all: &[StoredSubscription],
    topic: &TopicName,
) -> Option<Subscriber> {
    let matching = || all.iter().filter(|one| one.target.filter().matches(topic));
    let qos = matching().map(|one| one.options.qos as u8).max()?;
    Some(Subscriber {
        name: id.to_owned(),
        kind: if host.is_some() { SubscriberKind::Connected } else { SubscriberKind::Offline },
        filters: matching().take(FILTERS_MAX).map(|one| one.target.to_string()).collect(),
        qos: Some(qos),
        broker: host.map(|host| host.id.to_string()),
    })
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ListSubscribers {
    topic: String,
    span: Span,
}

impl ListSubscribers {
    /// Both its host and its owner report a connected persistent session.
    fn keep_page(&self, subscribers: &mut Vec<Subscriber>) {
        subscribers.retain(|subscriber| Some(&subscriber.name) > self.span.after.as_ref());
        subscribers.sort_by(|a, b| (&a.name, a.kind).cmp(&(&b.name, b.kind)));
        subscribers.dedup_by(|later, first| {
            later.name == first.name && later.kind <= first.kind.max(SubscriberKind::Offline)
        });
        subscribers.truncate(self.span.limit);
    }
}

impl Query for ListSubscribers {
    const NAME: &'static str = "subscribers";
    type Answer = Found<Subscriber>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let Ok(topic) = TopicName::parse(self.topic.as_str()) else {
            return Found { items: Vec::new(), groups: Vec::new() };
        };
        let (after, limit) = (self.span.after.clone().unwrap_or_default(), self.span.limit);
        let Found { items, mut groups } =
            search(local, Search::Subscribers { topic: topic.clone(), after: after.clone() }, limit).await;
        let mut items: Vec<_> = items
            .iter()
            .filter_map(|(session, all)| of_client(&session.client_id, session.host.as_ref(), all, &topic))
            .collect();
        if let Some(owner) = &local.owner {
            let topic = topic.clone();
            let results = owner.visit(OWNER_WAIT, move |owner, _| find_groups(owner, &topic)).await;
            if results.iter().any(Result::is_err) {
                groups.clear();
            }
            items.extend(results.iter().flatten().flatten().map(|target| Subscriber {
                name: target.to_string(),
                kind: SubscriberKind::Group,
                filters: vec![target.filter().as_str().to_owned()],
                qos: None,
                broker: None,
            }));
        }
        let connected = run_scan(local, move |parts| {
            let build = |client: &Registered| {
                of_client(&client.request.client_id, Some(&parts.own), &client.list_subscriptions(), &topic)
            };
            let listing = parts.registry.list("", &after, limit, |client| build(client).is_some());
            listing.clients.iter().filter_map(|client| build(client)).collect::<Vec<_>>()
        });
        items.extend(connected.await);
        self.keep_page(&mut items);
        Found { items, groups }
    }
}
