//! The connection and session quotas. Far below a quota, the exchanged usage decides. Near it, a login queries the other
//! brokers, so that a takeover, a resumed session and a client that has just left another broker are not rejected.

use super::{Account, Usage};
use bytestring::ByteString;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::config::Quotas;
use tokio::time::timeout;

const QUERY_WAIT: Duration = Duration::from_secs(5);

/// Counts for one login on all brokers that respond.
pub trait ClusterUsage: std::fmt::Debug + Send + Sync {
    /// The result omits the connections of this broker.
    fn count(&self, question: Question) -> BoxFuture<'_, Count>;
}

/// Its JSON is part of the peer protocol, as is that of [`Count`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Question {
    pub tenant: String,
    pub client_id: String,
    pub user: Option<String>,
    pub counts_sessions: bool,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Count {
    pub connections: u64,
    pub user_connections: u64,
    pub is_connected: bool,
    pub sessions: u64,
    /// `None` unless the owner of the client ID has responded.
    pub has_session: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QuotaError {
    #[error("the tenant has reached quotas.{0}")]
    Exceeded(&'static str),
    #[error("the usage of the tenant cannot be counted at the moment")]
    Unavailable,
}

#[derive(Default)]
pub(super) struct Seats {
    /// The user and the number of seats of each client ID. It has two seats during a takeover.
    clients: HashMap<ByteString, (Option<ByteString>, u32)>,
    users: HashMap<ByteString, u64>,
    /// The connections and sessions that this broker assumes, if each broker admits as many clients as this one.
    assumed: Option<Usage>,
    brokers: u64,
}

/// One connection of a tenant. It counts until it is dropped.
pub struct Seat {
    pub account: Arc<Account>,
    client_id: ByteString,
    /// The held PUBLISH was counted during its delay.
    pub has_paid: bool,
}

impl Count {
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            connections: self.connections + other.connections,
            user_connections: self.user_connections + other.user_connections,
            is_connected: self.is_connected || other.is_connected,
            sessions: self.sessions + other.sessions,
            has_session: self.has_session.max(other.has_session),
        }
    }

    fn check(&self, quotas: &Quotas) -> Result<(), QuotaError> {
        let is_full = |used, quota: Option<u64>| quota.is_some_and(|quota| used >= quota);
        if !self.is_connected && is_full(self.connections, quotas.connections) {
            return Err(QuotaError::Exceeded("connections"));
        }
        if !self.is_connected && is_full(self.user_connections, quotas.connections_per_user) {
            return Err(QuotaError::Exceeded("connectionsPerUser"));
        }
        match (is_full(self.sessions, quotas.sessions), self.has_session) {
            (true, Some(false)) => Err(QuotaError::Exceeded("sessions")),
            (true, None) => Err(QuotaError::Unavailable),
            (false, _) | (_, Some(true)) => Ok(()),
        }
    }
}

impl Seats {
    pub(super) fn set_usage(&mut self, own: Usage, peers: &[Usage]) {
        self.brokers = peers.len() as u64 + 1;
        self.assumed = Some(peers.iter().fold(own, |sum, peer| Usage {
            connections: sum.connections + peer.connections,
            sessions: sum.sessions + peer.sessions,
            ..sum
        }));
    }

    fn count(&self, question: &Question) -> Count {
        Count {
            connections: self.clients.len() as u64,
            user_connections: question
                .user
                .as_deref()
                .and_then(|user| self.users.get(user))
                .copied()
                .unwrap_or(0),
            is_connected: self.clients.contains_key(&*question.client_id),
            ..Count::default()
        }
    }

    /// Whether the connections and the sessions stay below half of their quotas with one more client.
    fn reserve(&mut self, quotas: &Quotas) -> [bool; 2] {
        if let Some(assumed) = &mut self.assumed {
            assumed.connections += self.brokers;
            assumed.sessions += quotas.sessions.map_or(0, |_| self.brokers);
        }
        let is_far = |used: Option<u64>, quota: Option<u64>| {
            quota.is_none_or(|quota| used.is_some_and(|used| used < quota / 2))
        };
        [
            is_far(self.assumed.map(|all| all.connections), quotas.connections),
            is_far(self.assumed.map(|all| all.sessions), quotas.sessions),
        ]
    }
}

impl Account {
    /// The connections of this broker.
    #[must_use]
    pub fn count(&self, question: &Question) -> Count {
        self.seats.lock().count(question)
    }

    /// # Errors
    ///
    /// [`QuotaError`]: reject the client.
    pub async fn admit(
        self: Arc<Self>,
        cluster: Option<&dyn ClusterUsage>,
        client_id: &ByteString,
        user: Option<ByteString>,
        is_persistent: bool,
    ) -> Result<Seat, QuotaError> {
        let mut quotas = self.quotas();
        quotas.sessions.take_if(|_| !is_persistent);
        quotas.connections_per_user.take_if(|_| user.is_none());
        let [has_connections, has_sessions] = self.seats.lock().reserve(&quotas);
        let question = Question {
            tenant: self.name().to_owned(),
            client_id: client_id.to_string(),
            user: user.as_deref().map(str::to_owned),
            counts_sessions: !has_sessions,
        };
        let mut others = Count::default();
        if !has_connections || !has_sessions || quotas.connections_per_user.is_some() {
            let _permit =
                timeout(QUERY_WAIT, self.queries.acquire()).await.map_err(|_| QuotaError::Unavailable)?;
            others = cluster.ok_or(QuotaError::Unavailable)?.count(question.clone()).await;
        }
        let mut seats = self.seats.lock();
        let checked = seats.count(&question).plus(others).check(&quotas);
        if let Err(QuotaError::Exceeded(quota)) = checked {
            self.count_exceeded(quota);
        }
        checked?;
        let (_, count) = seats.clients.entry(client_id.clone()).or_insert((user.clone(), 0));
        *count += 1;
        if let Some(user) = user.filter(|_| *count == 1) {
            *seats.users.entry(user).or_default() += 1;
        }
        self.metrics.connections.set(seats.clients.len() as i64);
        drop(seats);
        Ok(Seat { account: self, client_id: client_id.clone(), has_paid: false })
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut seats = self.account.seats.lock();
        match seats.clients.remove(&self.client_id) {
            Some((user, count @ 2..)) => {
                drop(seats.clients.insert(self.client_id.clone(), (user, count - 1)))
            }
            Some((Some(user), _)) => {
                if let Some(count @ 2..) = seats.users.remove(&user) {
                    seats.users.insert(user, count - 1);
                }
            }
            Some(_) | None => {}
        }
        self.account.metrics.connections.set(seats.clients.len() as i64);
    }
}
