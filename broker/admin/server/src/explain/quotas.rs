//! The verdicts for the quotas of tenants.

use super::finding::Finding;
use crate::AdminState;
use tidemill_auth::quota::{QuotaError, RETAINED_REASON};
use tidemill_core::tenant;
use tidemill_diagnostics::documents::explain::{Explanation, Verdict};

/// Events keep the cause of a rejection only as text.
pub(super) fn of_login(reason: &str) -> Verdict {
    let quotas = [("connections", Verdict::ConnectionQuota), ("sessions", Verdict::SessionQuota)];
    let found = quotas.into_iter().find(|(key, _)| reason.contains(&QuotaError::Exceeded(key).to_string()));
    found.map_or(Verdict::LoginRejected, |(_, verdict)| verdict)
}

pub(super) fn of_publish(reason: &str) -> Verdict {
    if reason == RETAINED_REASON { Verdict::RetainedQuota } else { Verdict::PublishRejected }
}

/// Adds the rates that delay publishers of the topic.
pub(super) async fn add(state: &AdminState, explanation: &mut Explanation) {
    if state.parts.config.borrow().tenants.is_empty() {
        return;
    }
    let of_topic = tenant::split(&explanation.topic).map(|(name, _)| name.to_owned());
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

fn replace(explanation: &mut Explanation, general: Verdict, verdict: Verdict) {
    if explanation.verdict == general {
        let Finding { outcome, remedy, .. } = Finding::new(verdict, "");
        (explanation.verdict, explanation.outcome, explanation.remedy) =
            (verdict, outcome, Some(remedy.to_owned()));
    }
}
