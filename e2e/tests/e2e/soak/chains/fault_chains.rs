//! Random chains of overlapping faults under a steady load. Only `make soak` runs this file.
//!
//! `TIDEMILL_CRASH_SEED` decides the faults, and `TIDEMILL_CHAIN_MINUTES` how long they continue.

use anyhow::{Context, Result, ensure};
use std::time::{Duration, Instant};
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::number;
use tidemill_e2e::outage::{Cluster, Fault, Setup, start_load};
use tidemill_e2e::random::Numbers;

/// A split can still lead to a verdict after its repair.
const AFTERMATH: Duration = Duration::from_secs(25);
/// The comparison of resources needs a first and a last third.
const CHAINS_MIN: usize = 3;

#[tokio::test(flavor = "multi_thread")]
async fn random_chains_of_faults_lose_no_message_and_leak_no_memory_or_descriptors() {
    let (seed, minutes) =
        (number("TIDEMILL_CRASH_SEED", 1).unwrap(), number("TIDEMILL_CHAIN_MINUTES", 30).unwrap());
    println!("TIDEMILL_CRASH_SEED={seed} TIDEMILL_CHAIN_MINUTES={minutes}");
    let mut numbers = Numbers::new(seed);
    let mut cluster = Cluster::start(Setup { has_own_kafka: true, ..Setup::default() }).await.unwrap();
    cluster.recover().await.unwrap();

    let (started, mut usages) = (Instant::now(), Vec::new());
    while usages.len() < CHAINS_MIN || started.elapsed().as_secs() / 60 < minutes {
        let chain = choose_chain(&mut numbers);
        let usage =
            play(&mut cluster, &chain).await.with_context(|| format!("chain {}: {chain:?}", usages.len()));
        usages.push(usage.unwrap());
    }

    let third = usages.len() / 3;
    let (first, last) = (Usage::median(&usages[..third]), Usage::median(&usages[usages.len() - third..]));
    println!("the median usage in the first third: {first:?}; in the last third: {last:?}");
    assert!(last.resident_mib <= first.resident_mib * 1.25 + 16.0, "memory grows: {usages:?}");
    assert!(last.descriptors <= first.descriptors + 20, "descriptors leak: {usages:?}");
}

/// One to three faults, each with the time until the next one. No fault targets broker 0 alone, so that its process
/// runs long enough to show a leak.
fn choose_chain(numbers: &mut Numbers) -> Vec<(Fault, Duration)> {
    let (victim, others): (&'static [usize], &'static [usize]) =
        if numbers.once_in(2) { (&[1], &[0, 2]) } else { (&[2], &[0, 1]) };
    let faults = [
        Fault::ApiUnavailable(&[0, 1, 2]),
        Fault::ApiHanging(&[0, 1, 2]),
        Fault::ApiUnavailable(victim),
        Fault::ApiHanging(victim),
        Fault::LinksCut(victim, others),
        Fault::LinksCut(victim, &[0]),
        Fault::LinksLoseLargePackets(victim, others),
        Fault::LinksReset(victim, others),
        Fault::LinksSlow(victim, others),
        Fault::KafkaCut(victim),
        Fault::Frozen(victim[0]),
        Fault::Killed(victim[0]),
        Fault::Terminated(victim[0]),
    ];
    let length = 1 + numbers.below(3);
    (0..length)
        .map(|_| (numbers.one_of(&faults), Duration::from_secs(numbers.one_of(&[1, 3, 8, 20]))))
        .collect()
}

/// Returns the highest usage of a broker after the recovery.
async fn play(cluster: &mut Cluster, chain: &[(Fault, Duration)]) -> Result<Usage> {
    let load = start_load(cluster.processes.endpoints()).await?;
    for (fault, duration) in chain {
        cluster.inject(*fault).await?;
        cluster.supervise(*duration).await?;
    }
    cluster.heal()?;
    cluster.supervise(AFTERMATH).await?;
    cluster.recover().await?;
    let report = load.report().await?;

    // A chain leaves the clients on any broker, so their sockets must not count.
    for broker in &cluster.processes.brokers {
        broker.wait_for_status("a broker without clients", |status| status.connections == 0).await?;
    }
    let usages: Vec<_> = cluster.processes.brokers.iter().map(Usage::of).collect::<Result<_>>()?;
    let first_process = cluster.processes.brokers[0].process_id()?;
    report.conclude(
        &format!("{chain:?}"),
        &format!("{usages:?}; broker 0 is process {first_process}"),
        |_, _| true,
    )?;
    for broker in &cluster.processes.brokers {
        ensure!(!broker.log()?.contains("panicked"), "a broker has panicked:\n{}", broker.warnings());
    }
    Ok(Usage::highest(&usages))
}

#[derive(Debug, Clone, Copy)]
struct Usage {
    resident_mib: f64,
    descriptors: usize,
}

impl Usage {
    fn of(broker: &Broker) -> Result<Self> {
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", broker.process_id()?))?.count();
        Ok(Self { resident_mib: (broker.resident_bytes()? / f64::from(1 << 20)).round(), descriptors })
    }

    /// Single chains can end with more descriptors, which are closed before the next one ends.
    fn median(usages: &[Self]) -> Self {
        let mut sorted = usages.to_vec();
        sorted.sort_by(|one, other| one.resident_mib.total_cmp(&other.resident_mib));
        let resident_mib = sorted[sorted.len() / 2].resident_mib;
        sorted.sort_by_key(|usage| usage.descriptors);
        Self { resident_mib, descriptors: sorted[sorted.len() / 2].descriptors }
    }

    fn highest(usages: &[Self]) -> Self {
        Self {
            resident_mib: usages.iter().map(|usage| usage.resident_mib).fold(0.0, f64::max),
            descriptors: usages.iter().map(|usage| usage.descriptors).max().unwrap_or(0),
        }
    }
}
