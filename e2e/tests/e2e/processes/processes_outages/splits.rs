//! Schedules in which all brokers reach the API server, but not each other.

use super::since;
use anyhow::{Context, Result, ensure};
use std::time::Instant;
use tidemill_e2e::audit::{Audit, Kind};
use tidemill_e2e::broker::Broker;
use tidemill_e2e::outage::{Cluster, DEADLINE, Fault};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until_ok;

struct Split {
    name: &'static str,
    faults: &'static [Fault],
    /// The brokers that must exit.
    losers: &'static [usize],
}

/// Of two brokers with equally many links, the one with the higher name exits.
pub(super) async fn one_link_is_cut(cluster: &mut Cluster, load: Audit) -> Result<()> {
    let name = "The link between brokers 0 and 1 is cut";
    Split { name, faults: &[Fault::LinksCut(&[0], &[1])], losers: &[1] }.play(cluster, load).await
}

/// Each end sees what it would see if the other had been killed.
pub(super) async fn one_link_is_reset(cluster: &mut Cluster, load: Audit) -> Result<()> {
    let name = "The link between brokers 0 and 1 is reset, and new connections are closed";
    Split { name, faults: &[Fault::LinksReset(&[0], &[1])], losers: &[1] }.play(cluster, load).await
}

/// The link can be established, and fails when it carries a message.
pub(super) async fn one_link_loses_large_packets(cluster: &mut Cluster, load: Audit) -> Result<()> {
    let name = "The link between brokers 0 and 1 loses packets above 1,000 bytes";
    let faults = &[Fault::LinksLoseLargePackets(&[0], &[1])];
    Split { name, faults, losers: &[1] }.play(cluster, load).await
}

pub(super) async fn two_brokers_are_cut_from_three(cluster: &mut Cluster, load: Audit) -> Result<()> {
    let name = "Brokers 0 and 1 are cut from brokers 2, 3 and 4";
    let faults = &[Fault::LinksCut(&[0, 1], &[2, 3, 4])];
    Split { name, faults, losers: &[0, 1] }.play(cluster, load).await
}

pub(super) async fn the_larger_side_has_no_kafka(cluster: &mut Cluster, load: Audit) -> Result<()> {
    let name = "Brokers 2, 3 and 4 are cut from Kafka and from brokers 0 and 1";
    let faults = &[Fault::KafkaCut(&[2, 3, 4]), Fault::LinksCut(&[0, 1], &[2, 3, 4])];
    Split { name, faults, losers: &[2, 3, 4] }.play(cluster, load).await
}

impl Split {
    async fn play(&self, cluster: &mut Cluster, load: Audit) -> Result<()> {
        let loser = self.losers[0];
        let winner = (0..).find(|number| !self.losers.contains(number)).context("a winner")?;
        let before = connect_twin(&cluster.processes.brokers[loser]).await?;

        let started = Instant::now();
        for fault in self.faults {
            cluster.inject(*fault).await?;
        }
        for loser in self.losers {
            cluster.restart_after_failure(*loser).await?;
        }
        let exited = since(started);
        load.wait_for_flow().await?;
        let flowing = since(started);
        let during = connect_twin(&cluster.processes.brokers[winner]).await?;
        expect_closed(before).await.context("the connection to the losing side")?;
        // A broker can rejoin over a link that passes small packets.
        if self.faults.iter().any(|fault| matches!(fault, Fault::LinksCut(..) | Fault::LinksReset(..))) {
            for loser in self.losers {
                expect_rejection(&cluster.processes.brokers[*loser]).await?;
            }
        }

        cluster.heal()?;
        let healed = Instant::now();
        cluster.processes.wait_until_ready().await?;
        let rejoined = since(healed);
        let _after = connect_twin(&cluster.processes.brokers[loser]).await?;
        expect_closed(during).await.context("the connection that was taken over")?;

        let losers: Vec<_> = self.losers.iter().map(|loser| format!("broker {loser}")).collect();
        let reaction = format!(
            "Exit of {} after {exited}. All sessions receive after {flowing}. All brokers are ready {rejoined} after the repair.",
            losers.join(", ")
        );
        // The clean QoS 1 subscribers of the winning side may have missed messages.
        load.report().await?.conclude(self.name, &reaction, |home, kind| {
            self.losers.contains(&home) || kind == Kind::CleanQos1
        })
    }
}

/// All these connections have one client ID.
async fn connect_twin(broker: &Broker) -> Result<RawClient> {
    until_ok("a connection", DEADLINE, async || RawClient::log_in(broker.mqtt(), "twin", None).await).await
}

async fn expect_closed(mut client: RawClient) -> Result<()> {
    let error = client.next_delivery().await.err().context("it received a message")?;
    ensure!(error.to_string() != "no message", "it is still open");
    Ok(())
}

/// A restarted broker that cannot reach the others joins, but does not serve.
async fn expect_rejection(broker: &Broker) -> Result<()> {
    let status = broker.wait_for_status("the restarted broker's join", |status| status.epoch > 0).await?;
    ensure!(!status.ready, "a broker is ready without its peers: {status:?}");
    let connected = RawClient::connect(broker.mqtt(), 5, "rejected", true).await;
    ensure!(connected.is_err(), "{} accepts clients without its peers", status.member);
    Ok(())
}
