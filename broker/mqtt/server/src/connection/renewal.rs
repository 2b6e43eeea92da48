//! Replaces the token of a connection when its client sends AUTH. See MQTT 5.0, section 4.12.1.
//!
//! Other packets continue with the previous token until the new token is verified.

use super::Services;
use crate::mailbox::{CloseReason, WriteBatch};
use crate::registry::Registered;
use bytestring::ByteString;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tidemill_access::client::{Client, Grant};
use tidemill_auth::access::{Guard, LoginError};
use tidemill_core::packet::{Auth, Connect, Packet, ReasonCode, Will};
use tokio::time::{Instant, sleep_until};

/// Limits the signature checks that one client can cause on its connection thread.
const PAUSE: Duration = Duration::from_millis(250);

pub(super) struct Renewal {
    method: ByteString,
    /// The username in CONNECT.
    claimed_user: Option<ByteString>,
    verifying: Option<BoxFuture<'static, Result<Grant, LoginError>>>,
    next_start: Instant,
}

impl Renewal {
    /// `None` if the client does not use enhanced authentication.
    pub(super) fn of(connect: &Connect) -> Option<Box<Self>> {
        // These are copies, so that the connection does not keep its CONNECT packet.
        let method = connect.authentication_method.as_deref()?.into();
        let claimed_user = connect.user_name.as_deref().filter(|name| !name.is_empty()).map(Into::into);
        Some(Box::new(Self { method, claimed_user, verifying: None, next_start: Instant::now() }))
    }

    /// Replaces an unfinished renewal. Returns `None` if the packet violates the protocol.
    #[cold]
    pub(super) fn begin(&mut self, auth: Auth, services: &Services, client: &Registered) -> Option<()> {
        if auth.reason != ReasonCode::REAUTHENTICATE || auth.method? != self.method {
            return None;
        }
        let claimed = Client {
            user: self.claimed_user.clone(),
            ..client.mailbox.with_guard(|guard| guard.client().clone())?
        };
        let (gate, start, now) = (Arc::clone(&services.gate), self.next_start, Instant::now());
        if start <= now {
            self.next_start = now + PAUSE;
        }
        self.verifying = Some(Box::pin(async move {
            if start > now {
                sleep_until(start).await;
            }
            gate.verify_renewal(auth.data.as_deref(), &claimed).await
        }));
        Some(())
    }

    /// Responds when the token is verified. After a failure, it closes the mailbox and returns the cause.
    pub(super) fn poll(
        &mut self,
        services: &Services,
        client: &Registered,
        context: &mut Context<'_>,
    ) -> Option<String> {
        let Poll::Ready(result) = self.verifying.as_mut()?.poll_unpin(context) else { return None };
        (self.verifying, self.next_start) = (None, Instant::now() + PAUSE);
        let will = client.request.will.as_deref();
        if let Err(error) = client.mailbox.with_guard(|guard| apply(guard, result?, will))? {
            client.mailbox.close(CloseReason::Broker(ReasonCode::NOT_AUTHORIZED));
            return Some(format!("re-authentication failed: {error}"));
        }
        let success = Auth { reason: ReasonCode::SUCCESS, method: Some(self.method.clone()), data: None };
        let mut batch = WriteBatch::begin(&services.metrics);
        client.mailbox.send(&Packet::Auth(Box::new(success)), &mut batch);
        batch.finish();
        None
    }
}

fn apply(guard: &mut Guard, grant: Grant, will: Option<&Will>) -> Result<(), LoginError> {
    if !guard.has_identity_of(&grant) {
        return Err(LoginError::Denied("the token belongs to another user or tenant".to_owned()));
    }
    guard.renew(grant);
    // The session owner does not know the new token. It would publish the will if this broker crashed.
    if will.is_some_and(|will| guard.has_lost_will(will)) {
        return Err(LoginError::Denied("the token does not allow the will message".to_owned()));
    }
    Ok(())
}
