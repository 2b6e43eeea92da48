//! Who a request is from. A proxy brings many users over one connection, so each request must say it.

use crate::http::{Caller, Failure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use subtle::ConstantTimeEq;
use tidemill_access::client::Client;
use tidemill_auth::access::{AccessControl, Certificate, Credentials, Guard, LoginError};
use tidemill_metrics::reason_label;
use tidemill_server::connection::{Origin, Services};

/// For so long a login serves further requests with the same credentials.
const LOGIN_KEEPS: Duration = Duration::from_secs(60);

pub(super) struct Login {
    certificate: Option<Arc<Certificate>>,
    caller: Caller,
    /// What `caller` has logged in with.
    shown: Option<Shown>,
}

struct Shown {
    authorization: Vec<u8>,
    address: IpAddr,
    at: Instant,
}

impl Login {
    pub(super) fn new(certificate: Option<Certificate>) -> Self {
        Self { certificate: certificate.map(Arc::new), caller: Caller::default(), shown: None }
    }

    /// The caller of a request; `authorization` is empty if it has no such header.
    pub(super) async fn renew(
        &mut self,
        services: &Services,
        origin: &Origin,
        authorization: &[u8],
    ) -> Result<&mut Caller, Failure> {
        let is_same = self.shown.as_ref().is_some_and(|shown| {
            shown.address == origin.address
                && shown.at.elapsed() < LOGIN_KEEPS
                && shown.authorization.ct_eq(authorization).into()
        });
        let needs_guard = self.caller.guard.is_none() && services.gate.tenants().is_used();
        if !is_same || needs_guard || self.caller.check_login().is_err() {
            let report = |error: &LoginError| {
                services.metrics.access().refused(origin.visitor(), reason_label(error.reason()), error)
            };
            self.caller.guard =
                Box::pin(self.log_in(&services.gate, origin, authorization)).await.inspect_err(report)?;
            self.shown = Some(Shown {
                authorization: authorization.to_vec(),
                address: origin.address,
                at: Instant::now(),
            });
            // The certificate may have been revoked since the handshake.
            self.caller.check_login()?;
        }
        Ok(&mut self.caller)
    }

    async fn log_in(
        &self,
        gate: &Arc<AccessControl>,
        origin: &Origin,
        authorization: &[u8],
    ) -> Result<Option<Box<Guard>>, LoginError> {
        let (user, password) = user_and_password(gate, authorization).ok_or_else(|| {
            LoginError::Wrong("the Authorization header is not a valid Basic or Bearer header".to_owned())
        })?;
        let certificate = self.certificate.clone().map(|shown| Certificate {
            common_name: shown.common_name.clone(),
            subject: shown.subject.clone(),
            user: shown.user.clone(),
            alias: shown.alias.clone(),
            withdrawal: Box::new(move || (shown.withdrawal)()),
        });
        let claimed = Client {
            user: (!user.is_empty()).then(|| user.into()),
            address: Some(origin.address),
            listener: origin.entrance.name.clone(),
            ..Client::default()
        };
        let password = (!password.is_empty()).then_some(&password[..]);
        gate.log_in(Credentials {
            claimed,
            password,
            certificate,
            port: origin.port,
            protocol: "HTTP",
            may_be_anonymous: origin.entrance.admits_anonymous,
        })
        .await
    }
}

/// What an MQTT client would have in its CONNECT.
fn user_and_password(gate: &AccessControl, authorization: &[u8]) -> Option<(String, Vec<u8>)> {
    if authorization.is_empty() {
        return Some(Default::default());
    }
    let (scheme, proof) = str::from_utf8(authorization).ok()?.split_once(' ')?;
    match (scheme.to_ascii_lowercase().as_str(), proof.trim()) {
        ("bearer", token) if gate.takes_token_as_user() => Some((token.into(), Vec::new())),
        ("bearer", token) => Some((String::new(), token.into())),
        ("basic", coded) => {
            let both = STANDARD.decode(coded).ok()?;
            let mut parts = both.splitn(2, |byte| *byte == b':');
            let user = str::from_utf8(parts.next()?).ok().filter(|user| !user.contains(char::is_control))?;
            Some((user.into(), parts.next()?.into()))
        }
        _ => None,
    }
}
