//! `/v1/findings`: problems of clients and topics. They are computed for each request.

use super::AdminState;
use super::clients::queries::run_scan;
use super::query::{Answers, Local, Query};
use super::route::Route;
use super::survey::documents::build_lag;
use crate::BrokerParts;
use axum::Json;
use axum::extract::State;
use axum::http::Method;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tidemill_core::partition::QueueKind;
use tidemill_diagnostics::documents::findings::{FindingKind, Findings};
use tidemill_diagnostics::documents::time;
use tidemill_diagnostics::findings::{
    BACKLOG_MESSAGES_MIN, FINDINGS_MAX, Observation, Report, WINDOW_MS, collect_activity, combine, largest,
};
use tidemill_runtime::clock::unix_ms;
use tidemill_server::mailbox::MailboxBacklog;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/findings", list, "listFindings", "List problems of clients and topics")
            .json::<Findings>(200, "The findings of the whole cluster."),
    ]
}

async fn list(State(state): State<Arc<AdminState>>) -> Json<Findings> {
    let Answers { answers, missing } = state.brokers().ask_all(&CollectFindings {}).await;
    let findings = combine(answers.into_iter().map(|(member, report)| (member.to_string(), report)));
    Json(Findings { findings, missing })
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CollectFindings {}

impl Query for CollectFindings {
    const NAME: &'static str = "findings";
    type Answer = Report;

    async fn answer(self, local: &Local) -> Report {
        let scan = run_scan(local, |parts| Report {
            activity: collect_activity(&parts.metrics.diagnostics().events, unix_ms()),
            observations: slow_subscribers(parts).chain(unsubscribed_topics(parts)).collect(),
        });
        let (mut report, backlogs) = tokio::join!(scan, backlogs(local));
        report.observations.extend(backlogs);
        report
    }
}

fn slow_subscribers(parts: &BrokerParts) -> impl Iterator<Item = Observation> {
    let unsent = |backlog: &MailboxBacklog| (backlog.queued + backlog.unwritten) as u64;
    let clients = parts.registry.scan().map(|client| (client.mailbox.backlog(), client));
    let slow = clients.filter(|(backlog, _)| unsent(backlog) >= BACKLOG_MESSAGES_MIN);
    largest(slow, FINDINGS_MAX, |(backlog, _)| unsent(backlog)).into_iter().map(move |(backlog, client)| {
        let cause = if backlog.is_blocked {
            "the send buffer of the socket is full".to_owned()
        } else {
            format!("the in-flight limit of {} is reached", client.request.window)
        };
        let count = unsent(&backlog);
        let evidence = format!("{count} messages ({} bytes) are queued because {cause}", backlog.bytes);
        Observation::new(FindingKind::SlowSubscriber, &client.request.client_id, count, evidence)
    })
}

async fn backlogs(local: &Local) -> Vec<Observation> {
    let Some(owner) = &local.owner else { return Vec::new() };
    let queues = owner.largest_backlogs(FINDINGS_MAX).await.into_iter();
    let large = queues.filter(|(_, queue)| queue.waiting.messages >= BACKLOG_MESSAGES_MIN);
    large
        .map(|(id, queue)| {
            let kind = if id.kind == QueueKind::Session {
                FindingKind::SessionBacklog
            } else {
                FindingKind::GroupBacklog
            };
            let lag = build_lag(&queue, unix_ms());
            let evidence = format!(
                "the queue has {} messages ({} bytes, up to {} s old) and {} in flight",
                lag.messages,
                lag.bytes,
                lag.age_secs.unwrap_or(0),
                queue.in_flight
            );
            Observation::new(kind, &id.name, lag.messages, evidence)
        })
        .collect()
}

fn unsubscribed_topics(parts: &BrokerParts) -> impl Iterator<Item = Observation> {
    let messages = &parts.metrics.diagnostics().messages;
    let topics = messages.topics_without_receivers(unix_ms().saturating_sub(WINDOW_MS), FINDINGS_MAX);
    topics.into_iter().map(|topic| {
        let evidence = format!(
            "the latest publish, by {:?} at {}, had no receiver",
            topic.publisher,
            time(topic.last_ms)
        );
        Observation::new(FindingKind::NoSubscribers, &topic.name, topic.count, evidence)
    })
}
