//! A broker whose clients are watched while something happens to its Kafka.

use crate::audit::{Audit, Load};
use crate::broker::Broker;
use anyhow::{Context, Result};
use std::time::{Duration, Instant};
use tidemill_contract::config::Kafka;

/// How long after a fault acknowledgements may take to come again.
const RECOVERY_MAX: Duration = Duration::from_secs(60);
/// After this time without any message, missing ones are lost.
const QUIET: Duration = Duration::from_secs(30);
/// Enough that every publisher takes part.
const MESSAGES: usize = 60;

/// A broker process with publishers and a persistent subscriber, whose messages are counted.
pub struct Watched {
    pub broker: Broker,
    audit: Audit,
}

impl Watched {
    /// Starts a broker on `kafka` and waits until messages flow.
    ///
    /// # Errors
    ///
    /// When the broker does not start or no message is acknowledged.
    pub async fn start(name: &str, kafka: Kafka) -> Result<Self> {
        let broker = Broker::on_kafka(kafka).await?;
        let load = Load { name: name.to_owned(), publishers: 6, pause: Duration::from_millis(10) };
        let audit = Audit::start(vec![broker.mqtt().clone()], load).await?;
        let watched = Self { broker, audit };
        watched.expect_flow("at the start").await?;
        Ok(watched)
    }

    /// Waits until publishes are acknowledged again.
    ///
    /// # Errors
    ///
    /// When that takes too long, with the broker's warnings; `when` says after or during what.
    pub async fn expect_flow(&self, when: &str) -> Result<()> {
        let started = Instant::now();
        let flows = self.audit.wait_for_progress(MESSAGES, RECOVERY_MAX).await;
        let replaced = self.broker.metric("tidemill_log_producers_replaced_total").await.unwrap_or(f64::NAN);
        println!("{when}: {MESSAGES} messages within {:?}, {replaced} producers replaced", started.elapsed());
        flows.with_context(|| format!("{when}; the broker's last warnings:\n{}", self.broker.warnings()))
    }

    /// What is acknowledged by now may be lost: somebody has deleted it.
    pub fn forgive(&self) {
        self.audit.forgive();
    }

    /// Ends the publishers and compares what was acknowledged with what arrived.
    ///
    /// # Errors
    ///
    /// When something is lost or arrived in another order.
    pub async fn finish(self) -> Result<()> {
        let started = Instant::now();
        let verdict = self.audit.finish(QUIET).await;
        let verdict =
            verdict.with_context(|| format!("the broker's last warnings:\n{}", self.broker.warnings()))?;
        let (acknowledged, repeated) = (verdict.acknowledged, verdict.repeated);
        println!(
            "at the end: {acknowledged} acknowledged, {repeated} repeated, the last after {:?}",
            started.elapsed()
        );
        Ok(())
    }
}
