//! Three broker processes on a database, under an audited load. The test injects the faults.
//!
//! A method fails when a step takes 150 s, the auditor finds a violation, or a broker exits unexpectedly.
#![allow(clippy::missing_errors_doc, reason = "the module comment lists the errors")]

use super::{Section, Store};
use crate::audit::{Audit, Kind, LIMIT, Plan};
use crate::broker::Broker;
use crate::crash::seed;
use crate::processes::{Infrastructure, Processes, unique};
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
    pub load: Audit,
    /// The loss that the brokers must report.
    last_loss: Option<StoreLoss>,
}

impl Audited {
    /// Starts the brokers and the load, and waits until messages are delivered.
    pub async fn start(section: Section) -> Result<Self> {
        Self::start_with([section.clone(), section.clone(), section], |_, _| {}).await
    }

    /// Like [`Self::start`], with a section for each broker. `change` gets the number and the config of each broker.
    pub async fn start_with(sections: [Section; 3], change: impl Fn(usize, &mut Config)) -> Result<Self> {
        let infrastructure = Infrastructure::of(sections.map(Store::from).into())?;
        Self::on(Box::pin(Processes::start_with(&unique("store"), infrastructure, change)).await?).await
    }

    /// Starts the load on running brokers.
    pub async fn on(processes: Processes) -> Result<Self> {
        processes.wait_for_owners().await.with_context(|| processes.warnings())?;
        open_old_session(&processes).await.with_context(|| processes.warnings())?.disconnect().await?;
        let mut run = Self { load: start_load(&processes).await?, processes, last_loss: None };
        run.audit().await.context("before the first fault")?;
        Ok(run)
    }

    /// Waits until a new message of every publisher is acknowledged, and all acknowledged messages are delivered.
    /// Prints and returns the longest time between two acknowledgments of one publisher since the previous call.
    /// Without a fault, that time is 0.2 s.
    pub async fn expect_flow(&mut self, fault: &str) -> Result<Duration> {
        let pause = self.audit().await.with_context(|| fault.to_owned())?;
        println!(
            "{fault}: longest pause {:.1} s, {} acknowledged",
            pause.as_secs_f64(),
            self.load.acknowledged()
        );
        Ok(pause)
    }

    /// Expects that every broker exits once and reports a new loss after its restart. Then starts a new load.
    pub async fn expect_loss(&mut self, fault: &str) -> Result<StoreLoss> {
        let recovered = self.recover_from_loss().await;
        let loss = recovered.with_context(|| format!("{fault}\n{}", self.processes.warnings()))?;
        println!("{fault}: {loss:?}");
        self.last_loss = Some(loss.clone());
        self.load = start_load(&self.processes).await?;
        self.audit().await.with_context(|| format!("{fault}: after the restart"))?;
        Ok(loss)
    }

    /// Freezes a broker until the others serve its partition groups and its clients. Then thaws it, and restarts it
    /// after it has exited.
    pub async fn freeze_until_replaced(&mut self, broker: usize) -> Result<()> {
        self.processes.brokers[broker].signal(Signal::STOP)?;
        self.load.set_frozen(Some(broker));
        self.processes.wait_until_replaced(broker).await?;
        self.expect_flow("owner frozen").await?;
        self.processes.brokers[broker].signal(Signal::CONT)?;
        self.load.set_frozen(None);
        restart_after_failure(&mut self.processes.brokers[broker]).await
    }

    pub async fn wait_for_state(&self, broker: usize, state: StoreState) -> Result<StoreStatus> {
        self.processes.brokers[broker].wait_for_store(state).await
    }

    /// Stops the load, and also checks the retained messages of each broker.
    pub async fn finish(mut self) -> Result<()> {
        let last_audit = async {
            settle(&mut self.load).await?;
            self.load.audit_retained().await?;
            self.load.check()
        };
        supervise(&self.processes, last_audit).await?;
        for broker in &self.processes.brokers {
            let reported = broker.wait_for_store(StoreState::Reached).await?.last_loss;
            ensure!(reported == self.last_loss, "the last loss is {reported:?}, not {:?}", self.last_loss);
        }
        Ok(())
    }

    /// Audits all messages so far, and resumes the load. Returns the longest pause of a publisher since the last audit.
    async fn audit(&mut self) -> Result<Duration> {
        supervise(&self.processes, async {
            settle(&mut self.load).await?;
            let pause = self.load.longest_pause();
            self.load.begin_measurement();
            self.load.begin_next_round();
            wait_for_publishers(&self.load).await.map(|()| pause)
        })
        .await
    }

    async fn recover_from_loss(&mut self) -> Result<StoreLoss> {
        // The clients keep running until a broker has detected the loss. Later violations are expected.
        first_exit(&self.processes, LIMIT).await?;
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

async fn start_load(processes: &Processes) -> Result<Audit> {
    supervise(processes, Audit::start(processes.endpoints(), Plan::steady(seed()?))).await
}

async fn wait_for_publishers(load: &Audit) -> Result<()> {
    load.wait_for_new_messages(LIMIT, |client| client.kind() == Kind::Publisher).await
}

async fn settle(load: &mut Audit) -> Result<()> {
    wait_for_publishers(load).await?;
    load.drain(LIMIT).await;
    load.check().map(drop)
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
async fn first_exit(processes: &Processes, limit: Duration) -> Result<usize> {
    let exits = processes.brokers.iter().map(|broker| Box::pin(broker.wait_for_end(limit)));
    let (status, number, _) = select_all(exits).await;
    status.map(|_| number)
}

/// Runs `work`, and fails as soon as a broker exits.
async fn supervise<T>(processes: &Processes, work: impl Future<Output = Result<T>>) -> Result<T> {
    let outcome = tokio::select! {
        biased;
        number = first_exit(processes, Duration::MAX) => Err(anyhow!("broker {} exited", number?)),
        outcome = work => outcome,
    };
    outcome.with_context(|| format!("the last warnings, newest first:\n{}", processes.warnings()))
}
