//! A steady load with every kind of client on every broker. Every subscriber receives the messages of all publishers.

use super::DEADLINE;
use super::client::Client;
use super::journal::{Journal, Kind, Role};
use super::report::Report;
use crate::environment::is_soak;
use crate::mosquitto::Endpoint;
use crate::processes::client_of_each_group;
use crate::wait::until;
use anyhow::{Result, ensure};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::task::JoinSet;

/// Its clients stop when it is dropped. A cluster can have one load at a time, because all loads use the same client IDs.
pub struct Load {
    journal: Arc<Mutex<Journal>>,
    _clients: JoinSet<()>,
}

impl Load {
    /// Connects the clients and waits until messages flow. The measurement begins when it returns.
    ///
    /// # Errors
    ///
    /// When a client is not served within [`DEADLINE`].
    pub async fn start(endpoints: Vec<Endpoint>) -> Result<Self> {
        static LOADS: AtomicU32 = AtomicU32::new(0);
        let roles = roles(endpoints.len());
        let journal = Journal::new(LOADS.fetch_add(1, Ordering::Relaxed), endpoints.len(), &roles);
        let journal = Arc::new(Mutex::new(journal));
        let clients = roles.into_iter().map(|role| Client::new(role, Arc::clone(&journal)));
        let clients = clients.map(|client| client.run(endpoints.clone())).collect();
        let load = Self { journal, _clients: clients };

        load.wait_for("the start of the load", Journal::check_started).await?;
        load.journal.lock().is_publishing = true;
        load.wait_for_flow().await?;
        load.journal.lock().begin_measurement();
        Ok(load)
    }

    /// Waits until every subscriber has received a new message of every publisher.
    ///
    /// # Errors
    ///
    /// After [`DEADLINE`], with the subscribers that have not.
    pub async fn wait_for_flow(&self) -> Result<()> {
        let sent = self.journal.lock().sent.clone();
        self.wait_for("new messages for all subscribers", |journal| journal.check_flow(&sent)).await
    }

    /// Waits until a new message of the publisher that started on broker `home` is acknowledged.
    ///
    /// # Errors
    ///
    /// After [`DEADLINE`].
    pub async fn wait_for_acknowledgement(&self, home: usize) -> Result<()> {
        let sent = self.journal.lock().sent[home];
        self.wait_for("a PUBACK", |journal| {
            ensure!(journal.acknowledged[home] > sent, "publisher {home} has none");
            Ok(())
        })
        .await
    }

    /// Waits until a client of this kind that started on broker `home` has lost its connection.
    ///
    /// # Errors
    ///
    /// After [`DEADLINE`].
    pub async fn wait_for_disconnect(&self, home: usize, kind: Kind) -> Result<()> {
        self.wait_for("a disconnect", |journal| {
            let is_closed = journal.disconnects.iter().any(|one| (one.home, one.kind) == (home, kind));
            ensure!(is_closed, "the {kind:?} client of broker {home} is connected");
            Ok(())
        })
        .await
    }

    /// Waits until messages flow, stops the publishers, and waits for the messages in flight.
    ///
    /// # Errors
    ///
    /// As [`Self::wait_for_flow`].
    pub async fn finish(self) -> Result<Report> {
        self.wait_for_flow().await?;
        self.journal.lock().is_publishing = false;
        self.wait_for("the last PUBACKs", |journal| {
            ensure!(journal.acknowledged == journal.sent, "{:?} of {:?}", journal.acknowledged, journal.sent);
            Ok(())
        })
        .await?;
        let complete = self.wait_for("all messages", |journal| {
            ensure!(journal.auditor.missing() == 0, "some are missing");
            Ok(())
        });
        // The report lists the messages that are still missing as lost.
        drop(complete.await);
        Ok(self.journal.lock().report())
    }

    async fn wait_for(&self, what: &str, check: impl Fn(&Journal) -> Result<()>) -> Result<()> {
        until(what, DEADLINE, || async { check(&self.journal.lock()).map(Some) }).await
    }
}

/// Every broker has persistent sessions of every partition group.
fn roles(brokers: usize) -> Vec<Role> {
    let sessions_per_group = if is_soak() { 6 } else { 1 };
    let mut roles = Vec::new();
    for home in 0..brokers {
        let sessions =
            (0..sessions_per_group).flat_map(|set| client_of_each_group(&format!("session-{home}-{set}")));
        let others = [Kind::Publisher, Kind::CleanQos1, Kind::CleanQos0]
            .map(|kind| (format!("{kind:?}-{home}"), kind));
        for (client_id, kind) in sessions.map(|client_id| (client_id, Kind::Persistent)).chain(others) {
            roles.push(Role { index: roles.len(), client_id, home, kind });
        }
    }
    roles
}
