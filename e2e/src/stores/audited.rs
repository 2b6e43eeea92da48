//! Three broker processes on a database, under an audited load. The test injects the faults.

use super::{Section, Store};
use crate::broker::Broker;
use crate::crash::steady::{LIMIT, SteadyLoad};
use crate::processes::{Processes, Surroundings, unique};
use crate::raw_client::RawClient;
use crate::wait::until;
use anyhow::{Context, Result, anyhow, ensure};
use futures::future::{select_all, try_join_all};
use rustix::process::Signal;
use std::time::Duration;
use tidemill_contract::admin::store::{StoreLoss, StoreState, StoreStatus};
use tidemill_contract::config::Config;

/// The client ID and the topic of a persistent session that is older than all faults.
const OLD_SESSION: &str = "old-session";

pub struct Audited {
    pub processes: Processes,
    load: SteadyLoad,
    /// The loss that the brokers must report.
    last_loss: Option<StoreLoss>,
}

impl Audited {
    /// Starts the brokers and the load, and waits until messages are delivered.
    ///
    /// # Errors
    ///
    /// When a broker does not become ready, or as [`Self::expect_flow`].
    pub async fn start(section: Section) -> Result<Self> {
        Self::start_with([section.clone(), section.clone(), section], |_, _| {}).await
    }

    /// Like [`Self::start`], with a section for each broker. `change` gets the number and the config of each broker.
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub async fn start_with(sections: [Section; 3], change: impl Fn(usize, &mut Config)) -> Result<Self> {
        let surroundings = Surroundings::of(sections.map(Store::from).into())?;
        Self::on(Box::pin(Processes::start_with(&unique("store"), surroundings, change)).await?).await
    }

    /// Starts the load on running brokers.
    ///
    /// # Errors
    ///
    /// As [`Self::expect_flow`].
    pub async fn on(processes: Processes) -> Result<Self> {
        processes.wait_for_owners().await.with_context(|| processes.warnings())?;
        open_old_session(&processes).await.with_context(|| processes.warnings())?.disconnect().await?;
        let mut run = Self { load: SteadyLoad::start(processes.endpoints())?, processes, last_loss: None };
        run.audit().await.context("before the first fault")?;
        Ok(run)
    }

    /// Waits until a new message of every publisher is acknowledged, and all acknowledged messages are delivered.
    /// Prints and returns the longest time between two acknowledgments of one publisher since the previous call.
    /// Without a fault, that time is 0.2 s.
    ///
    /// # Errors
    ///
    /// When a step takes 150 s, the auditor finds a violation, or a broker exits.
    pub async fn expect_flow(&mut self, fault: &str) -> Result<Duration> {
        let pause = self.audit().await.with_context(|| fault.to_owned())?;
        println!("{fault}: longest pause {:.1} s, {} acknowledged", pause.as_secs_f64(), self.acknowledged());
        Ok(pause)
    }

    /// Expects that every broker exits once and reports a new loss after its restart. Then starts a new load.
    ///
    /// # Errors
    ///
    /// When a broker keeps running, exits again or reports no loss, or as [`Self::expect_flow`].
    pub async fn expect_loss(&mut self, fault: &str) -> Result<StoreLoss> {
        let recovered = self.recover_from_loss().await;
        let loss = recovered.with_context(|| format!("{fault}\n{}", self.processes.warnings()))?;
        println!("{fault}: {loss:?}");
        self.last_loss = Some(loss.clone());
        self.load = SteadyLoad::start(self.processes.endpoints())?;
        self.audit().await.with_context(|| format!("{fault}: after the restart"))?;
        Ok(loss)
    }

    /// Freezes a broker until the others serve its partition groups and its clients. Then thaws it, and restarts it
    /// after it has exited.
    ///
    /// # Errors
    ///
    /// When the broker is not replaced or does not exit, or as [`Self::expect_flow`].
    pub async fn freeze_until_replaced(&mut self, broker: usize) -> Result<()> {
        self.processes.brokers[broker].signal(Signal::STOP)?;
        self.load.set_frozen(Some(broker));
        self.processes.wait_until_replaced(broker).await?;
        self.expect_flow("owner frozen").await?;
        self.processes.brokers[broker].signal(Signal::CONT)?;
        self.load.set_frozen(None);
        restart_after_failure(&mut self.processes.brokers[broker]).await
    }

    /// The number of acknowledged messages of the current load.
    #[must_use]
    pub fn acknowledged(&self) -> u64 {
        (0..self.processes.brokers.len()).map(|broker| self.acknowledged_by(broker)).sum()
    }

    /// The number of messages that one broker has acknowledged. A publisher that is disconnected moves to the next broker.
    #[must_use]
    pub fn acknowledged_by(&self, broker: usize) -> u64 {
        self.load.acknowledged_by(broker)
    }

    /// The number of PUBLISH packets that subscribers have received.
    #[must_use]
    pub fn delivered(&self) -> u64 {
        self.load.delivered()
    }

    /// Waits until `more` further messages are acknowledged.
    ///
    /// # Errors
    ///
    /// After 150 s.
    pub async fn wait_for_acknowledged(&self, more: u64) -> Result<()> {
        let goal = self.acknowledged() + more;
        until("acknowledgments", LIMIT, || async { Ok((self.acknowledged() >= goal).then_some(())) }).await
    }

    /// # Errors
    ///
    /// As [`Broker::wait_for_store`].
    pub async fn wait_for_state(&self, broker: usize, state: StoreState) -> Result<StoreStatus> {
        self.processes.brokers[broker].wait_for_store(state).await
    }

    /// Stops the load, and also checks the retained messages of each broker.
    ///
    /// # Errors
    ///
    /// When a broker reports an unexpected loss, or as [`Self::expect_flow`].
    pub async fn finish(mut self) -> Result<()> {
        supervise(&mut self.processes, self.load.finish()).await?;
        for broker in &self.processes.brokers {
            let reported = broker.wait_for_store(StoreState::Reached).await?.last_loss;
            ensure!(reported == self.last_loss, "the last loss is {reported:?}, not {:?}", self.last_loss);
        }
        Ok(())
    }

    async fn audit(&mut self) -> Result<Duration> {
        supervise(&mut self.processes, self.load.audit()).await
    }

    async fn recover_from_loss(&mut self) -> Result<StoreLoss> {
        // The clients keep running until a broker has detected the loss. Later violations are expected.
        first_exit(&mut self.processes, LIMIT).await?;
        self.load.abort();
        try_join_all(self.processes.brokers.iter_mut().map(restart_after_failure)).await?;
        let mut losses = Vec::new();
        for broker in &self.processes.brokers {
            losses.push(broker.wait_for_store(StoreState::Reached).await?.last_loss);
        }
        let is_new = losses.iter().all(|loss| *loss == losses[0] && *loss != self.last_loss);
        ensure!(is_new, "the brokers do not report the same new loss: {losses:?}");

        self.processes.wait_for_owners().await?;
        let mut client = open_old_session(&self.processes).await?;
        client.publish(OLD_SESSION, b"after the loss", 1, false).await?;
        ensure!(client.next_delivery().await?.payload == b"after the loss", "an unexpected message");
        client.disconnect().await?;
        losses.swap_remove(0).context("no loss is reported")
    }
}

/// Subscribes only if the session is new.
async fn open_old_session(processes: &Processes) -> Result<RawClient> {
    let endpoint = processes.brokers[0].mqtt();
    let connect = || async { RawClient::connect(endpoint, 4, OLD_SESSION, false).await.map(Some) };
    let (mut client, is_present) = until("a persistent session", LIMIT, connect).await?;
    ensure!(is_present || client.subscribe(OLD_SESSION, 1).await? == 1, "SUBSCRIBE was rejected");
    Ok(client)
}

async fn restart_after_failure(broker: &mut Broker) -> Result<()> {
    ensure!(!broker.wait_for_end(LIMIT).await?.success(), "a broker exited with status 0");
    broker.restart().await
}

/// The number of the first broker that exits.
async fn first_exit(processes: &mut Processes, limit: Duration) -> Result<usize> {
    let exits = processes.brokers.iter_mut().map(|broker| Box::pin(broker.wait_for_end(limit)));
    let (status, number, _) = select_all(exits).await;
    status.map(|_| number)
}

/// Runs `work`, and fails as soon as a broker exits.
async fn supervise<T>(processes: &mut Processes, work: impl Future<Output = Result<T>>) -> Result<T> {
    let outcome = tokio::select! {
        biased;
        number = first_exit(processes, Duration::MAX) => Err(anyhow!("broker {} exited", number?)),
        outcome = work => outcome,
    };
    outcome.with_context(|| format!("the last warnings, newest first:\n{}", processes.warnings()))
}
