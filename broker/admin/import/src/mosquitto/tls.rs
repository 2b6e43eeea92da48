//! Converts the TLS options of a listener.

use super::conf::Line;
use super::listener::Draft;
use crate::ImportError;
use openssl::x509::{X509, X509VerifyResult};
use std::path::Path;
use tidemill_contract::config::{CertificateName, ListenerTls};
use tidemill_contract::input_file;

const APPEND: &str = "append its intermediate CA certificates, if any, to tls.certificateFile";

pub(super) fn convert(draft: &mut Draft) -> Result<Option<ListenerTls>, ImportError> {
    let required = draft.take_enabled("require_certificate")?;
    let common_name =
        draft.take_enabled("use_identity_as_username")?.map(|line| (line, CertificateName::CommonName));
    let subject = draft.take_enabled("use_subject_as_username")?.map(|line| (line, CertificateName::Subject));
    let (name_line, user_name) = common_name.or(subject).unzip();
    let (certificate, key) = match (draft.take("certfile"), draft.take("keyfile")) {
        (Some(certificate), Some(key)) => (certificate, key),
        (certificate, key) => {
            for line in [certificate, key, required, name_line].iter().flatten() {
                draft.omit(line, "TLS requires both certfile and keyfile");
            }
            return Ok(None);
        }
    };
    match draft.take("tls_version") {
        Some(line) if line.word() == "tlsv1.3" => {
            draft.omit(&line, "the listener would also accept TLS 1.2; remove this line to allow that")
        }
        Some(line) if line.word() != "tlsv1.2" => {
            draft.notes.add(&line, "omitted: for TLS 1.0 and 1.1, set tls.library: opensslLegacy")
        }
        Some(_) | None => {}
    }
    if let Some(line) = draft.take("capath") {
        draft
            .notes
            .add(&line, format!("omitted: concatenate the CAs of clients into tls.caFile, and {APPEND}"));
    }
    let ca_file = draft.take("cafile");
    if let Some(line) = &ca_file {
        complete_chain(draft, &certificate, line);
    }
    draft.notes.add(&certificate, "clients that need CBC cipher suites, P-521 or 1024-bit RSA are rejected; for them, set tls.library: openssl");
    let mut tls = ListenerTls {
        certificate_file: certificate.value.into(),
        key_file: key.value.into(),
        ..ListenerTls::default()
    };
    if let Some(line) = required {
        if ca_file.is_none() {
            draft.omit(&line, "client certificates require cafile");
        }
        tls.ca_file = ca_file.map(|line| line.value.into());
        tls.crl_file = draft.take("crlfile").map(|line| line.value.into());
        tls.user_name = user_name;
    } else if let Some(line) = name_line {
        draft.omit(&line, "it requires `require_certificate true`");
    }
    Ok(Some(tls))
}

/// If `certfile` has only one certificate, Mosquitto also sends its issuers from `cafile`.
fn complete_chain(draft: &mut Draft, certificate: &Line, ca_file: &Line) {
    let read = |line: &Line| {
        X509::stack_from_pem(&input_file::read(Path::new(&line.value), input_file::SMALL).ok()?).ok()
    };
    let Some((mut chain, mut issuers)) = read(certificate).zip(read(ca_file)) else {
        return draft.notes.add(ca_file, format!("cannot read this file or certfile; {APPEND}"));
    };
    if chain.len() != 1 {
        return;
    }
    issuers.retain(|issuer| issuer.issued(issuer) != X509VerifyResult::OK);
    while let Some(last) = chain.last()
        && let Some(index) = issuers.iter().position(|issuer| issuer.issued(last) == X509VerifyResult::OK)
    {
        chain.push(issuers.remove(index));
    }
    if chain.len() > 1 {
        draft.chain = chain.iter().map(|one| String::from_utf8(one.to_pem().ok()?).ok()).collect();
        draft.notes.add(ca_file, "tls.certificateFile is a copy of certfile with the intermediates from this file; update the copy when you renew the certificate");
    }
}
