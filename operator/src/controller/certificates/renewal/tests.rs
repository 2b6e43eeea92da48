use super::*;
use crate::clients::authority::issue;
use crate::controller::build::secrets::{build_authority_secret, build_peer_secret};
use crate::controller::certificates::{AUTHORITY_VALIDITY, plan_certificates};
use crate::controller::fixtures::{kafka_cluster, now};
use crate::controller::validate::validate;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use std::sync::Arc;
use std::time::Duration;

/// What a pass has written.
#[derive(Debug, Clone, PartialEq)]
struct Written {
    authority: Secret,
    peers: Secret,
    pod_annotation: String,
}

fn pass(before: Option<&Written>, at: Timestamp) -> Written {
    let cluster = validate(&kafka_cluster()).unwrap();
    let (authority, peers) = before.map(|before| (&before.authority, &before.peers)).unzip();
    let identity =
        issue(&plan_certificates(&["demo-0".to_owned()], authority, peers, at), "demo", at).unwrap();
    let mut written = build_authority_secret(&cluster, &identity);
    // Server-side apply keeps the annotation of the administrator.
    if let Some(request) = authority.and_then(|secret| secret.annotations().get(ANNOTATION_REQUEST)) {
        written.annotations_mut().insert(ANNOTATION_REQUEST.to_owned(), request.clone());
    }
    let peers = build_peer_secret(&cluster, &identity);
    Written { authority: written, peers, pod_annotation: identity.authority_hash() }
}

fn requested() -> Written {
    let mut first = pass(None, now());
    first.authority.annotations_mut().insert(ANNOTATION_REQUEST.to_owned(), "1".to_owned());
    first
}

/// Whether a broker with the files of `one` accepts the certificate of a broker with the files of `other`.
fn accepts(one: &Written, other: &Written) -> bool {
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_slice_iter(text(&one.peers, "ca.crt").unwrap().as_bytes()) {
        roots.add(authority.unwrap()).unwrap();
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build().unwrap();
    let certificate = CertificateDer::from_pem_slice(text(&other.peers, "demo-0.crt").unwrap().as_bytes());
    let at = UnixTime::since_unix_epoch(Duration::from_secs(now().as_second().unsigned_abs() + 3600));
    verifier.verify_client_cert(&certificate.unwrap(), &[], at).is_ok()
}

#[test]
fn brokers_one_step_apart_trust_each_other_and_none_restarts() {
    let mut steps = vec![requested()];
    for step in 0..3 {
        let at = now() + STEP_DURATION * step;
        let next = pass(steps.last(), at);
        assert_eq!(pass(Some(&next), at + STEP_DURATION - SignedDuration::from_secs(1)), next);
        steps.push(next);
    }

    for pair in steps.windows(2) {
        assert_ne!(pair[0].peers, pair[1].peers);
        assert!(accepts(&pair[0], &pair[1]) && accepts(&pair[1], &pair[0]));
        assert_eq!(pair[0].pod_annotation, pair[1].pod_annotation);
    }
    assert!(!accepts(&steps[3], &steps[0]), "the previous CA is not trusted");
    assert_eq!(pass(steps.last(), now() + STEP_DURATION * 9), steps[3], "one request starts one renewal");
}

#[test]
fn a_step_starts_only_when_the_brokers_secret_is_written() {
    let first = requested();
    let interrupted = Written { peers: first.peers.clone(), ..pass(Some(&first), now()) };

    let repaired = pass(Some(&interrupted), now() + STEP_DURATION);

    assert!(accepts(&first, &repaired));
    assert_eq!(pass(Some(&repaired), now() + STEP_DURATION), repaired);
}

#[test]
fn the_renewal_starts_a_year_before_the_ca_expires() {
    let first = pass(None, now());
    let (due, margin) = (now() + AUTHORITY_VALIDITY - LEAD_TIME, SignedDuration::from_hours(48));
    let has_next = |at| text(&pass(Some(&first), at).authority, "next.crt").is_some();

    assert!(!has_next(due - margin) && has_next(due + margin));
}
