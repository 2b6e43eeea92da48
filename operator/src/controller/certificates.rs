//! Which certificates of the links between brokers and of the admin API must be issued. Pure: `clients/authority` makes keys and signs.

pub mod renewal;

use crate::controller::names::{ANNOTATION_AUTHORITY, ANNOTATION_EXPIRY};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use renewal::Renewal;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_128;

pub const PEER_VALIDITY: SignedDuration = SignedDuration::from_hours(2 * 365 * 24);
/// A certificate is renewed when it expires in less than this. Brokers use the new one for new links.
const PEER_RENEWAL: SignedDuration = SignedDuration::from_hours(365 * 24);
pub const AUTHORITY_VALIDITY: SignedDuration = SignedDuration::from_hours(10 * 365 * 24);

/// A Secret with one certificate has it as `tls.crt` and `tls.key`.
pub const SINGLE: &str = "tls";

/// A certificate and its private key, both as PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    pub certificate: String,
    pub key: String,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Credential(..)")
    }
}

/// A certificate that the cluster's authority has signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedCredential {
    pub credential: Credential,
    pub expires: Timestamp,
}

/// The certificate authority of a cluster and the certificates that it has signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterIdentity {
    pub authority: Credential,
    pub renewal: Renewal,
    /// By pod.
    pub peers: BTreeMap<String, SignedCredential>,
    pub admin: Option<AdminCredentials>,
}

/// The certificates for the two ends of a connection to the admin API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdminCredentials {
    pub server: SignedCredential,
    pub client: SignedCredential,
}

impl ClusterIdentity {
    /// The value of [`ANNOTATION_AUTHORITY`] in the pod template. A renewal keeps it. Deleting the CA changes it.
    #[must_use]
    pub fn authority_hash(&self) -> String {
        self.renewal.first_hash.clone().unwrap_or_else(|| authority_hash(&self.authority.certificate))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificatePlan {
    /// The present authority; `None` if one must be made.
    pub authority: Option<Credential>,
    pub renewal: Renewal,
    /// Certificates that stay, by pod.
    pub keep: BTreeMap<String, SignedCredential>,
    /// Pods that need a new certificate.
    pub issue: Vec<String>,
    /// `None` if the admin API is not served to other pods.
    pub admin: Option<AdminPlan>,
}

/// The certificates of the admin API that stay; one that is `None` must be issued.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdminPlan {
    /// The DNS names of the server.
    pub hosts: Vec<String>,
    pub server: Option<SignedCredential>,
    pub client: Option<SignedCredential>,
}

/// Compares the two Secrets with what `pods` need. A certificate stays until it is due for renewal or the authority is
/// another one. Certificates of other pods are dropped.
#[must_use]
pub fn plan_certificates(
    pods: &[String],
    authority_secret: Option<&Secret>,
    peer_secret: Option<&Secret>,
    now: Timestamp,
) -> CertificatePlan {
    let mounted = peer_secret.filter(|_| !pods.is_empty());
    let (authority, renewal) =
        authority_secret.and_then(|secret| renewal::advance(secret, mounted, now)).unzip();
    let keep = |pod: &String| Some((pod.clone(), lasting(authority.as_ref()?, peer_secret?, pod, now)?));
    let keep: BTreeMap<_, _> = pods.iter().filter_map(keep).collect();
    let issue = pods.iter().filter(|pod| !keep.contains_key(*pod)).cloned().collect();
    CertificatePlan { authority, renewal: renewal.unwrap_or_default(), keep, issue, admin: None }
}

/// The certificate `name` of `secret`, if it is of `authority` and not due for renewal.
#[must_use]
pub fn lasting(
    authority: &Credential,
    secret: &Secret,
    name: &str,
    now: Timestamp,
) -> Option<SignedCredential> {
    let is_of_authority =
        *secret.annotations().get(ANNOTATION_AUTHORITY)? == authority_hash(&authority.certificate);
    let (credential, expires) = (credential(secret, name)?, *expiry(secret).get(name)?);
    (is_of_authority && expires.duration_since(now) > PEER_RENEWAL)
        .then_some(SignedCredential { credential, expires })
}

/// When each certificate of the Secret expires, as its annotation says.
#[must_use]
pub fn expiry(secret: &Secret) -> BTreeMap<String, Timestamp> {
    secret
        .annotations()
        .get(ANNOTATION_EXPIRY)
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

fn credential(secret: &Secret, name: &str) -> Option<Credential> {
    Some(Credential {
        certificate: text(secret, &format!("{name}.crt"))?,
        key: text(secret, &format!("{name}.key"))?,
    })
}

fn text(secret: &Secret, key: &str) -> Option<String> {
    String::from_utf8(secret.data.as_ref()?.get(key)?.0.clone()).ok()
}

/// The value of [`ANNOTATION_AUTHORITY`].
#[must_use]
pub fn authority_hash(certificate: &str) -> String {
    format!("{:032x}", xxh3_128(certificate.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::build::secrets::{build_authority_secret, build_peer_secret};
    use crate::controller::fixtures::{identity, kafka_cluster, now};
    use crate::controller::validate::validate;

    fn secrets(peers: &[&str]) -> (Secret, Secret) {
        let cluster = validate(&kafka_cluster()).unwrap();
        let identity = identity(peers);
        (build_authority_secret(&cluster, &identity), build_peer_secret(&cluster, &identity))
    }

    #[test]
    fn a_new_cluster_gets_an_authority_and_every_certificate() {
        let pods = ["demo-0".to_owned(), "demo-1".to_owned()];

        let plan = plan_certificates(&pods, None, None, now());

        assert_eq!(plan.authority, None);
        assert_eq!(plan.issue, pods);
    }

    #[test]
    fn scaling_out_issues_only_what_is_missing() {
        let (authority, peers) = secrets(&["demo-0", "demo-1"]);
        let pods: Vec<_> = (0..3).map(|ordinal| format!("demo-{ordinal}")).collect();

        let plan = plan_certificates(&pods, Some(&authority), Some(&peers), now());

        assert!(plan.authority.is_some());
        assert_eq!(plan.keep.len(), 2);
        assert_eq!(plan.issue, ["demo-2"]);
    }

    #[test]
    fn a_certificate_is_renewed_a_year_before_it_ends() {
        let (authority, peers) = secrets(&["demo-0"]);
        let (authority, peers) = (authority, peers);
        let pods = ["demo-0".to_owned()];
        let due = now() + PEER_VALIDITY - PEER_RENEWAL;
        let issued = |at| plan_certificates(&pods, Some(&authority), Some(&peers), at).issue;

        assert!(issued(due - SignedDuration::from_secs(1)).is_empty());
        assert_eq!(issued(due), pods);
    }

    #[test]
    fn another_authority_invalidates_every_certificate() {
        let (_, peers) = secrets(&["demo-0"]);
        let cluster = validate(&kafka_cluster()).unwrap();
        let mut other = identity(&[]);
        other.authority.certificate = "another".to_owned();
        let authority = build_authority_secret(&cluster, &other);

        let plan = plan_certificates(&["demo-0".to_owned()], Some(&authority), Some(&peers), now());

        assert_eq!(plan.issue, ["demo-0"]);
    }
}
