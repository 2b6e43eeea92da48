//! The latency of unrelated traffic while the target of a direct bridge is frozen.

use super::broker::BridgeBroker;
use super::consumer::PlainConsumer;
use super::publishers::Publishers;
use super::topic::Topic;
use super::{BRIDGED_TOPIC, Comparison, PUBLISHERS, Run, TIMEOUT};
use crate::pair::{self, Plan};
use crate::pairs::{PAIRS, pace};
use crate::table::Figure;
use anyhow::Result;
use std::cell::Cell;
use std::time::Duration;
use tidemill_e2e::kafka::KafkaCluster;
use tidemill_e2e::latencies::Latencies;
use tidemill_e2e::wait::until;
use tokio::task::JoinSet;

const WARM_UP_MESSAGES: usize = PUBLISHERS as usize;
const UNRELATED_PER_SECOND: u32 = 5_000;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn compare(run: Run, kafka: &KafkaCluster) -> Result<Comparison> {
    let (messages, mut backlog) = (run.messages(10), 0);
    let measure = async |is_frozen: bool| {
        let topic = Topic::new(&kafka.bootstrap_servers())?;
        topic.create().await?;
        let broker = BridgeBroker::start(&[topic.outbound_bridge()]).await?;
        let mut publishers = Publishers::connect(broker.process.mqtt(), PUBLISHERS).await?;
        publishers.send_all(BRIDGED_TOPIC, WARM_UP_MESSAGES, TIMEOUT).await?;
        if !is_frozen {
            PlainConsumer::start(&topic)?.verify(WARM_UP_MESSAGES)?;
            return unrelated_p99_micros(&broker, run.duration).await;
        }
        kafka.freeze(1)?;
        let measuring = async {
            backlog = stable_backlog(&broker).await?;
            unrelated_p99_micros(&broker, run.duration).await
        };
        let (sent, (p99, thawed)) =
            tokio::join!(publishers.send_all(BRIDGED_TOPIC, messages, run.duration + TIMEOUT), async {
                (measuring.await, kafka.thaw(1))
            });
        thawed.and(sent)?;
        PlainConsumer::start(&topic)?.allow_duplicates().verify(WARM_UP_MESSAGES + messages)?;
        p99
    };
    let target = "p99 / undisturbed (target: at most 1.2)";
    let mut comparison = Comparison::with_ratio("unrelated p99, µs", run.both(measure).await?, target);
    comparison.bridge.push(Figure::new("messages in the backlog", backlog as f64));
    Ok(comparison)
}

/// Waits until the backlog has stopped growing, and returns its size.
async fn stable_backlog(broker: &BridgeBroker) -> Result<u64> {
    let previous = Cell::new(0);
    let check = || async {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let backlog = broker.backlog().await?;
        Ok((previous.replace(backlog) == backlog && backlog > 0).then_some(backlog))
    };
    until("a stable backlog", TIMEOUT, check).await
}

async fn unrelated_p99_micros(broker: &BridgeBroker, duration: Duration) -> Result<f64> {
    let (endpoint, pace) = (broker.process.mqtt(), pace(UNRELATED_PER_SECOND));
    let plan =
        Plan { endpoint: endpoint.clone(), qos: 1, persistent: false, pace, payload_bytes: 64, duration };
    let pairs: JoinSet<_> =
        (0..PAIRS).map(|number| pair::run(plan.clone(), endpoint.clone(), number)).collect();
    let mut latencies = Vec::new();
    for tally in pairs.join_all().await {
        latencies.extend(tally?.latencies_micros);
    }
    Ok(Latencies::new(latencies).micros(99))
}
