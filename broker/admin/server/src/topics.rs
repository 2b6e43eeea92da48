//! `/v1/topics`: one level of the tree of retained and recently published topics.

use super::AdminState;
use super::paging::{ListQuery, Span};
use super::query::{Answers, Local, Query};
use super::route::Route;
use axum::Json;
use axum::extract::State;
use axum::http::Method;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidemill_core::topic::TopicName;
use tidemill_diagnostics::documents::time;
use tidemill_diagnostics::documents::topics::{RetainedPreview, TopicNode, TopicPage};

const PREVIEW_BYTES: usize = 128;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/topics", list, "listTopics", "List one level of the topic tree")
            .query::<ListQuery>()
            .json::<TopicPage>(200, "The nodes that start with `prefix`, up to the next `/`.")
            .problem(400, "The limit or the cursor is invalid."),
    ]
}

async fn list(State(state): State<Arc<AdminState>>, span: Span) -> Json<TopicPage> {
    let query = RecentTopics(span);
    let Answers { answers, missing } = state.brokers().ask_all(&query).await;
    let (router, span, (parent, start)) = (&state.parts.router, &query.0, query.split_prefix());
    let from = start.max(span.after.as_deref().unwrap_or_default());
    // One more, because the first one can be the cursor.
    let retained = router.retained_levels(parent.strip_suffix('/'), from, span.limit + 1);
    let retained =
        retained.into_iter().map(|(name, has_children)| (name, Level { has_children, last_ms: None }));
    let mut levels = Levels::new();
    for (name, level) in answers.into_iter().flat_map(|(_, levels)| levels).chain(retained) {
        query.merge(&mut levels, &name, level);
    }
    let node = |(name, level): (String, Level)| {
        let topic = format!("{parent}{name}");
        let message = TopicName::parse(topic.as_str()).ok().and_then(|topic| router.find_retained(&topic));
        let retained = message.map(|message| preview(&message.payload));
        TopicNode {
            name,
            topic,
            has_children: level.has_children,
            last_publish_time: level.last_ms.map(time),
            retained,
        }
    };
    let mut topics: Vec<_> = levels.into_iter().map(node).collect();
    let next = span.end_page(&mut topics, |node| &node.name);
    Json(TopicPage { topics, next, missing })
}

fn preview(payload: &[u8]) -> RetainedPreview {
    let start = &payload[..payload.len().min(PREVIEW_BYTES)];
    let end = match std::str::from_utf8(start) {
        Err(error) if error.error_len().is_none() && start.len() < payload.len() => error.valid_up_to(),
        Ok(_) | Err(_) => start.len(),
    };
    RetainedPreview {
        payload_bytes: payload.len() as u64,
        text: String::from_utf8(start[..end].to_vec()).ok(),
    }
}

type Levels = BTreeMap<String, Level>;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Level {
    has_children: bool,
    last_ms: Option<u64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct RecentTopics(Span);

impl RecentTopics {
    /// The complete levels of the prefix with their last `/`, and the start of the next level.
    fn split_prefix(&self) -> (&str, &str) {
        self.0.prefix.split_at(self.0.prefix.rfind('/').map_or(0, |slash| slash + 1))
    }

    /// Adds a level if it belongs to the page.
    fn merge(&self, levels: &mut Levels, name: &str, level: Level) {
        if name.starts_with(self.split_prefix().1) && Some(name) > self.0.after.as_deref() {
            let known = levels.entry(name.to_owned()).or_default();
            known.has_children |= level.has_children;
            known.last_ms = known.last_ms.max(level.last_ms);
        }
        if levels.len() > self.0.limit {
            levels.pop_last();
        }
    }
}

impl Query for RecentTopics {
    const NAME: &'static str = "topics";
    type Answer = Levels;

    async fn answer(self, local: &Local) -> Levels {
        let metrics = local.parts.metrics.clone();
        let scan = move || {
            let mut levels = Levels::new();
            for topic in metrics.diagnostics().messages.topics() {
                let Some(rest) = topic.name.strip_prefix(self.split_prefix().0) else { continue };
                let (name, has_children) =
                    rest.split_once('/').map_or((rest, false), |(name, _)| (name, true));
                if has_children || !topic.is_truncated {
                    self.merge(&mut levels, name, Level { has_children, last_ms: Some(topic.last_ms) });
                }
            }
            levels
        };
        tokio::task::spawn_blocking(scan).await.unwrap_or_default()
    }
}
