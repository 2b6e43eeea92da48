//! Replaces the cluster's CA in steps, so that any two brokers trust each other at all times. Pure.
//!
//! The Secret of the CA stores the current step. Brokers read their files for each new link, and need no restart.

use super::{Credential, authority_hash, credential, text};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use std::collections::BTreeMap;

/// The renewal starts when the CA expires in less than this.
const LEAD_TIME: SignedDuration = SignedDuration::from_hours(365 * 24);
/// Time for every kubelet to update the mounted Secret, which normally takes up to two minutes.
const STEP_DURATION: SignedDuration = SignedDuration::from_mins(10);

/// Set by an administrator. Each new value starts one renewal.
pub(crate) const ANNOTATION_REQUEST: &str = "tidemill.dev/renew";
const ANNOTATION_HANDLED_REQUEST: &str = "tidemill.dev/renew-handled";
const ANNOTATION_STEP_STARTED: &str = "tidemill.dev/renewal-step-started";
const ANNOTATION_FIRST_HASH: &str = "tidemill.dev/first-authority";

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Renewal {
    pub step: Step,
    /// Hash of the CA before the first renewal. The pod template keeps it. `None` until then.
    pub first_hash: Option<String>,
    handled_request: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Step {
    #[default]
    Idle,
    /// The next CA must be created. This step is not stored.
    Due,
    /// Brokers trust the next CA as well. It signs nothing yet.
    TrustNext { next: Credential, since: Timestamp },
    /// The new CA has signed all certificates. Brokers still trust the certificate of the previous one.
    TrustPrevious { previous: String, since: Timestamp },
}

impl Renewal {
    /// The content of `ca.crt` for brokers and for clients of the admin API.
    #[must_use]
    pub fn trusted(&self, authority: &Credential) -> String {
        match &self.step {
            Step::Idle | Step::Due => authority.certificate.clone(),
            Step::TrustNext { next: Credential { certificate: other, .. }, .. }
            | Step::TrustPrevious { previous: other, .. } => {
                format!("{}\n{other}", authority.certificate.trim_end())
            }
        }
    }

    /// The additional keys of the CA's Secret.
    pub(crate) fn files(&self) -> Vec<(&'static str, &str)> {
        match &self.step {
            Step::Idle | Step::Due => Vec::new(),
            Step::TrustNext { next, .. } => vec![("next.crt", &next.certificate), ("next.key", &next.key)],
            Step::TrustPrevious { previous, .. } => vec![("previous.crt", previous)],
        }
    }

    /// The annotations of the CA's Secret.
    pub(crate) fn annotations(&self) -> BTreeMap<String, String> {
        let started = match &self.step {
            Step::Idle | Step::Due => None,
            Step::TrustNext { since, .. } | Step::TrustPrevious { since, .. } => Some(since.to_string()),
        };
        let all = [
            (ANNOTATION_STEP_STARTED, started),
            (ANNOTATION_FIRST_HASH, self.first_hash.clone()),
            (ANNOTATION_HANDLED_REQUEST, self.handled_request.clone()),
        ];
        all.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
    }

    fn read(secret: &Secret, now: Timestamp) -> Self {
        let annotation = |key| secret.annotations().get(key).cloned();
        let since = annotation(ANNOTATION_STEP_STARTED).and_then(|text| text.parse().ok()).unwrap_or(now);
        let step = match (credential(secret, "next"), text(secret, "previous.crt")) {
            (Some(next), _) => Step::TrustNext { next, since },
            (None, Some(previous)) => Step::TrustPrevious { previous, since },
            (None, None) => Step::Idle,
        };
        Self {
            step,
            first_hash: annotation(ANNOTATION_FIRST_HASH),
            handled_request: annotation(ANNOTATION_HANDLED_REQUEST),
        }
    }
}

/// The CA that signs in this pass, and the step after it. `None` if `secret` has no CA. `mounted` is the Secret of the
/// peer certificates, if the cluster has one.
pub(super) fn advance(
    secret: &Secret,
    mounted: Option<&Secret>,
    now: Timestamp,
) -> Option<(Credential, Renewal)> {
    let mut authority = credential(secret, "ca")?;
    let mut renewal = Renewal::read(secret, now);
    // A pass can fail between the two Secrets. The step then starts when the brokers' Secret is written.
    let is_written =
        mounted.is_none_or(|mounted| text(mounted, "ca.crt") == Some(renewal.trusted(&authority)));
    let started = |since| if is_written { since } else { now };
    let is_over = |since| now.duration_since(started(since)) >= STEP_DURATION;
    let request = secret.annotations().get(ANNOTATION_REQUEST);
    let is_requested = request.is_some() && request != renewal.handled_request.as_ref();
    renewal.step = match renewal.step {
        Step::Idle | Step::Due if is_requested || expires_soon(&authority, now) => {
            renewal.first_hash.get_or_insert_with(|| authority_hash(&authority.certificate));
            renewal.handled_request = request.cloned();
            Step::Due
        }
        Step::Idle | Step::Due => Step::Idle,
        Step::TrustNext { next, since } if is_over(since) => {
            Step::TrustPrevious { previous: std::mem::replace(&mut authority, next).certificate, since: now }
        }
        Step::TrustNext { next, since } => Step::TrustNext { next, since: started(since) },
        Step::TrustPrevious { since, .. } if is_over(since) => Step::Idle,
        Step::TrustPrevious { previous, since } => Step::TrustPrevious { previous, since: started(since) },
    };
    Some((authority, renewal))
}

/// A certificate that does not parse is not replaced. Signing with it reports the error.
fn expires_soon(authority: &Credential, now: Timestamp) -> bool {
    let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(authority.certificate.as_bytes()) else {
        return false;
    };
    pem.parse_x509()
        .is_ok_and(|parsed| parsed.validity().not_after.timestamp() < (now + LEAD_TIME).as_second())
}

#[cfg(test)]
mod tests;
