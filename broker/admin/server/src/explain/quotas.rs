//! The verdicts for the quotas of tenants.

use super::finding::Finding;
use crate::AdminState;
use tidemill_contract::config::TenantQueue;
use tidemill_core::tenant;
use tidemill_diagnostics::documents::explain::{Explanation, Verdict};
use tidemill_server::quota::{QuotaError, RETAINED_REASON};

/// Events keep the cause of a rejection only as text.
pub(super) fn of_login(reason: &str) -> Verdict {
    let quotas = [("connections", Verdict::ConnectionQuota), ("sessions", Verdict::SessionQuota)];
    let found = quotas.into_iter().find(|(key, _)| reason.contains(&QuotaError::Exceeded(key).to_string()));
    found.map_or(Verdict::LoginRejected, |(_, verdict)| verdict)
}

pub(super) fn of_publish(reason: &str) -> Verdict {
    if reason == RETAINED_REASON { Verdict::RetainedQuota } else { Verdict::PublishRejected }
}

/// Adds the queue limits of the client's tenant, and the rates that delay publishers of the topic.
pub(super) async fn add(state: &AdminState, explanation: &mut Explanation) {
    let config = state.parts.config.borrow().clone();
    if config.tenants.is_empty() {
        return;
    }
    let [of_client, of_topic] =
        [&explanation.client, &explanation.topic].map(|name| Some(tenant::split(name)?.0.to_owned()));
    if let Some(own) = config.tenants.iter().find(|tenant| Some(&tenant.name) == of_client.as_ref()) {
        name_queue_limits(&own.name, own.queue.unwrap_or_default(), explanation);
    }
    for tenant in crate::tenants::list(state).await.tenants {
        let shares_topics = of_topic.as_ref().map_or(!tenant.isolated, |name| *name == tenant.name);
        if let Some(quota) = tenant.throttled_by.first().filter(|_| shares_topics) {
            explanation.summary += &format!(
                " The publishers of tenant {} wait for quotas.{quota}, so a message can still be unread.",
                tenant.name
            );
            replace(explanation, Verdict::NothingPublished, Verdict::RateQuota);
        }
    }
}

fn name_queue_limits(tenant: &str, queue: TenantQueue, explanation: &mut Explanation) {
    let limits =
        [("messages", queue.messages), ("bytes", queue.bytes), ("ageSecs", queue.age_secs.map(u64::from))];
    for (key, _) in limits.into_iter().filter(|(_, value)| value.is_some()) {
        let (common, own) = (format!("sessions.queue.{key}"), format!("tenants[{tenant}].queue.{key}"));
        if explanation.summary.contains(&common) {
            replace(explanation, Verdict::Dropped, Verdict::QueueQuota);
        }
        let evidence = explanation.links.iter_mut().flat_map(|link| &mut link.evidence);
        let losses = explanation.losses.iter_mut().map(|loss| &mut loss.summary);
        evidence
            .chain(losses)
            .chain([&mut explanation.summary])
            .for_each(|text| *text = text.replace(&common, &own));
    }
}

fn replace(explanation: &mut Explanation, general: Verdict, verdict: Verdict) {
    if explanation.verdict == general {
        let Finding { outcome, remedy, .. } = Finding::new(verdict, "");
        (explanation.verdict, explanation.outcome, explanation.remedy) =
            (verdict, outcome, Some(remedy.to_owned()));
    }
}
