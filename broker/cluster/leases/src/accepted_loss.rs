//! An administrator's decision to continue without lost topics, as the operator writes it to the view lease.

use k8s_openapi::api::coordination::v1::Lease;
use tidemill_contract::names::ANNOTATION_ACCEPT_LOSS_UNTIL;

pub(crate) struct AcceptedLoss {
    until_secs: u64,
    store: String,
}

impl AcceptedLoss {
    pub(crate) fn of(view: &Lease) -> Option<Self> {
        let value = view.metadata.annotations.as_ref()?.get(ANNOTATION_ACCEPT_LOSS_UNTIL)?;
        let (until, store) = value.split_once(' ')?;
        Some(Self { until_secs: until.parse().ok()?, store: store.to_owned() })
    }

    pub(crate) fn covers(&self, store: &str, now_ms: u64) -> bool {
        self.store == store && now_ms / 1_000 < self.until_secs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decision_expires_and_does_not_cover_a_topic_that_is_replaced_again() {
        let mut view = Lease::default();
        view.metadata.annotations =
            Some([(ANNOTATION_ACCEPT_LOSS_UNTIL.into(), "100 log state".into())].into());

        let loss = AcceptedLoss::of(&view).unwrap();

        assert!(loss.covers("log state", 99_000));
        assert!(!loss.covers("log state", 100_000));
        assert!(!loss.covers("log other", 99_000));
    }
}
