//! Imports the sessions of one partition, with the requests that a connection sends to its owner.

use super::{BATCH, Importer, STORE_TIMEOUT};
use anyhow::Context;
use bytestring::ByteString;
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::OwnerSideExt;
use tidemill_contract::config::{CertificateName, Listener};
use tidemill_core::attach::{
    AttachRequest, Detach, OwnerError, OwnerRequest, SessionLifetime, StoredSubscription, SubscribeRequest,
};
use tidemill_core::message::Message;
use tidemill_core::packet::{QoS, ReasonCode, Version};
use tidemill_core::partition::{Partition, QueueKind};
use tidemill_core::record::Record;
use tidemill_import::snapshot::{Session, Snapshot};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Subscriptions of one session that start at the same message.
struct Update<'a> {
    client_id: &'a ByteString,
    session: &'a Session,
    subscriptions: Vec<StoredSubscription>,
}

impl Importer {
    pub(super) async fn import_partition(
        &self,
        partition: Partition,
        snapshot: &Snapshot,
    ) -> anyhow::Result<()> {
        let (mut messages, mut updates) = (BTreeMap::new(), BTreeMap::<u64, Vec<Update<'_>>>::new());
        let (mut sessions, mut queued) = (0, 0);
        for (client_id, session) in &snapshot.sessions {
            if self.partitioning.partition_of(QueueKind::Session, client_id) != partition {
                continue;
            }
            sessions += 1;
            for (number, message) in session.queue.iter().filter(|(_, message)| self.accepts(message)) {
                messages.insert(*number, message);
                queued += 1;
            }
            for (start, subscriptions) in group_by_start(session) {
                updates.entry(start).or_default().push(Update { client_id, session, subscriptions });
            }
            tokio::task::yield_now().await;
        }
        updates.entry(u64::MAX).or_default();
        for (start, updates) in updates {
            let later = messages.split_off(&start);
            let earlier: Vec<_> = std::mem::replace(&mut messages, later).into_values().collect();
            for batch in earlier.chunks(BATCH) {
                let appended = timeout(STORE_TIMEOUT, self.append(partition, batch)).await;
                appended.context("the store is unavailable")?.context("cannot store a queued message")?;
            }
            for batch in updates.chunks(BATCH) {
                try_join_all(batch.iter().map(|update| self.update(update))).await?;
            }
        }
        let mut counts = self.counts.lock();
        counts.sessions += sessions;
        counts.queued += queued;
        Ok(())
    }

    /// Bypasses routing, so that bridges, streams and other partitions do not receive the messages.
    async fn append(&self, partition: Partition, batch: &[&Arc<Message>]) -> anyhow::Result<()> {
        let (log, mut pending) = (self.router.log(), Vec::new());
        let capabilities = log.capabilities();
        for message in batch {
            if log.is_congested() {
                log.until_uncongested().await;
            }
            let unique_id = (message.qos == QoS::ExactlyOnce).then(|| self.router.unique_id());
            let record = |origin| Record { mark: false, origin, unique_id, message: Arc::clone(message) };
            let (done, outcome) = oneshot::channel();
            log.append(
                partition,
                &mut |sequence| capabilities.encode(&record(sequence.origin(&self.own))),
                Box::new(move |outcome| drop(done.send(outcome))),
            );
            pending.push(outcome);
        }
        for outcome in pending {
            outcome.await??;
        }
        Ok(())
    }

    async fn update(&self, update: &Update<'_>) -> anyhow::Result<()> {
        let deadline = Instant::now() + STORE_TIMEOUT;
        loop {
            match self.try_update(update).await {
                Err(OwnerError::Unavailable | OwnerError::TakenOver) if Instant::now() < deadline => {
                    sleep(RETRY_DELAY).await
                }
                Err(OwnerError::QuotaExceeded) => anyhow::bail!(
                    "session {:?} exceeds limits.subscriptions, or its client ID or a filter is too long",
                    update.client_id
                ),
                outcome => {
                    return outcome.with_context(|| format!("cannot store session {:?}", update.client_id));
                }
            }
        }
    }

    /// A retry is safe, because no message is appended to the partition in between.
    async fn try_update(&self, update: &Update<'_>) -> Result<(), OwnerError> {
        let (client_id, session) = (update.client_id, update.session);
        let group = self.partitioning.group_of_client(client_id);
        let attach = AttachRequest {
            client_id: client_id.clone(),
            host: self.own.clone(),
            // Mosquitto does not store the version. The next CONNECT corrects it.
            version: if session.expiry_secs == u32::MAX { Version::V3_1_1 } else { Version::V5 },
            clean_start: false,
            lifetime: SessionLifetime::Persistent {
                expiry_secs: session.expiry_secs.min(self.config.sessions.max_expiry_secs),
            },
            window: 1,
            user: self.user_of(session),
            connect_time_ms: None,
            will: None,
            identity: None,
        };
        let connection = self.owner.call(group, attach).await?.connection;
        let subscribed = async {
            for batch in update.subscriptions.chunks(BATCH) {
                let request = SubscribeRequest {
                    client_id: client_id.clone(),
                    connection,
                    subscriptions: batch.to_vec(),
                };
                let reasons = self.owner.call(group, request).await?;
                if reasons.contains(&ReasonCode::QUOTA_EXCEEDED) {
                    return Err(OwnerError::QuotaExceeded);
                } else if reasons.contains(&ReasonCode::UNSPECIFIED_ERROR) {
                    return Err(OwnerError::Unavailable);
                }
            }
            Ok(())
        };
        let subscribed = subscribed.await;
        self.owner
            .ask(group, OwnerRequest::Ends(vec![Detach::unbegun(client_id.clone(), connection)]))
            .await?;
        subscribed.map(|()| self.counts.lock().subscriptions += update.subscriptions.len() as u64)
    }

    /// `None` if the listener does not authenticate users, because an anonymous client cannot resume a user's session.
    fn user_of(&self, session: &Session) -> Option<ByteString> {
        let certificate_name = |listener: &Listener| listener.tls.as_ref()?.user_name;
        let has_users = |listener: &&Listener| {
            certificate_name(listener).is_some()
                || !(listener.ignore_credentials || self.config.auth.sources().is_empty())
        };
        let (listeners, suffix) = (&self.config.listeners.0, format!(":{}", session.port));
        let has_port = |listener: &Listener| listener.address.ends_with(&suffix);
        let is_port_known = listeners.iter().any(has_port);
        let listener =
            listeners.iter().filter(|listener| !is_port_known || has_port(listener)).find(has_users)?;
        let name = session.username.clone()?;
        Some(if certificate_name(listener) == Some(CertificateName::Subject) {
            own_spelling(&name).into()
        } else {
            name
        })
    }
}

/// Converts the escaped bytes and the `UID` attribute of a subject from OpenSSL's spelling to the broker's.
fn own_spelling(subject: &str) -> String {
    let (mut output, mut rest, mut starts_part) = (Vec::new(), subject.as_bytes(), true);
    loop {
        let escaped =
            rest.get(1..3).and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok());
        let (replacement, consumed) = match rest {
            [] => return String::from_utf8_lossy(&output).into_owned(),
            [b'U', b'I', b'D', b'=', ..] if starts_part => (&b"uid"[..], 3),
            [b'\\', first, ..] if first.is_ascii_hexdigit() && escaped.is_some() => (escaped.as_slice(), 3),
            [b'\\', _, ..] => (&rest[..2], 2),
            _ => (&rest[..1], 1),
        };
        output.extend_from_slice(replacement);
        starts_part = rest[0] == b',';
        rest = &rest[consumed..];
    }
}

/// Groups subscriptions by the number of their first queued message. `u64::MAX` stands for none.
fn group_by_start(session: &Session) -> BTreeMap<u64, Vec<StoredSubscription>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for subscription in &session.subscriptions {
        groups
            .entry(session.start_of(subscription).unwrap_or(u64::MAX))
            .or_default()
            .push(subscription.clone());
    }
    if groups.is_empty() {
        groups.insert(u64::MAX, Vec::new());
    }
    groups
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_subject_gets_the_spelling_of_session_owners() {
        assert_eq!(
            super::own_spelling(r"CN=a\,UID=\\41\+1,O=M\C3\BCller,UID=u1"),
            r"CN=a\,UID=\\41\+1,O=Müller,uid=u1"
        );
    }
}
