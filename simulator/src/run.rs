//! Runs one seed.

use crate::checker::{self, Conditions};
use crate::client::behavior::{Behavior, read_retained};
use crate::faults::{self, Fault, Injector};
use crate::files::Files;
use crate::history::Recorder;
use crate::kafka::Kafka;
use crate::kubernetes::Kubernetes;
use crate::requests::Requests;
use crate::scenario::{Scenario, Selection};
use crate::server::single_threaded_runtime;
use crate::{brokers, logging};
use anyhow::Result;
use fastrand::Rng;
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use tidemill_simulated_system::{self as system, Settings};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep, timeout_at};

/// The address of all clients.
pub(crate) const CLIENTS: Ipv4Addr = Ipv4Addr::new(127, 0, 4, 1);
/// After the last fault has ended, the cluster has this long to deliver everything.
const RECOVERY_TIME: Duration = Duration::from_secs(90);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) scenario: String,
    pub(crate) trace: u64,
    pub(crate) simulated: Duration,
    pub(crate) cpu: Duration,
    pub(crate) messages: usize,
    pub(crate) deliveries: usize,
    pub(crate) fetched_records: usize,
    pub(crate) faults: Vec<Fault>,
    pub(crate) failure: Option<String>,
}

/// Prints the report as JSON.
pub(crate) fn simulate(seed: u64, selection: &Selection, directory: &Path) -> Result<ExitCode> {
    let _ = rustls::crypto::ring::default_provider().install_default();
    logging::start()?;
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print_panic(panic);
        std::process::abort();
    }));
    let mut random = Rng::with_seed(seed);
    let scenario = Scenario::new(&mut random, selection);
    let settings = Settings {
        seed: random.u64(..),
        address: CLIENTS,
        latency: scenario.latency,
        scheduling_delay: scenario.scheduling_delay,
        socket_bytes: scenario.socket_bytes,
        swap_statics: tidemill_runtime::clock::swap_state,
    };
    let report = system::run(settings, || {
        LocalSet::new().block_on(&single_threaded_runtime(), run(&scenario, directory, random))
    })?;
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime).try_into()?;
    println!("{}", serde_json::to_string(&Report { cpu, ..report })?);
    Ok(ExitCode::SUCCESS)
}

async fn run(scenario: &Scenario, directory: &Path, mut random: Rng) -> Result<Report> {
    let (recorder, kubernetes) = (Recorder::default(), Kubernetes::start());
    kubernetes.watch_owners(recorder.clone());
    let kafka = Kafka::start(scenario.commit_time);
    let brokers = brokers::start(scenario, &Files::create(directory)?, &kubernetes, &recorder, &mut random)?;
    let active_until = Instant::now() + scenario.active_time;
    let requests = Requests::default();
    let clients = scenario.clients + usize::from(scenario.has_bridge);
    for id in 0..clients {
        spawn_local(Behavior::new(id, scenario, &recorder, &requests, active_until, random.fork()).run());
    }
    let mut injector = Injector { brokers, kafka, kubernetes, recorder: recorder.clone(), requests, random };
    let _ = timeout_at(active_until, injector.run(scenario)).await;

    let conditions = Conditions::of(scenario);
    let deadline = active_until + faults::LONGEST + RECOVERY_TIME;
    let mut violation = wait_for_recovery(&recorder, conditions, deadline).await;
    if violation.is_none() {
        for broker in 0..scenario.deployment.brokers() {
            spawn_local(read_retained(clients + broker, broker, recorder.clone()));
        }
        let conditions = Conditions { final_readers: scenario.deployment.brokers(), ..conditions };
        violation = wait_for_recovery(&recorder, conditions, deadline).await;
    }
    let history = recorder.history();
    // A cache that is smaller than one fetch cannot keep what Kafka sends.
    let reads = scenario.memory_budget.is_none().then(|| injector.kafka.fetched_records());
    let violation = violation.or(reads.and_then(|reads| checker::check_reads(&history, reads).err()));
    let violation = violation.or(checker::check_reports(crate::logging::has_reported_loss()).err());
    Ok(Report {
        scenario: scenario.to_string(),
        trace: system::trace_hash(),
        simulated: system::now(),
        cpu: Duration::ZERO,
        messages: history.messages.len(),
        deliveries: history.deliveries.len(),
        fetched_records: injector.kafka.fetched_records(),
        faults: history.faults.iter().map(|(fault, _)| *fault).collect(),
        failure: violation.map(|violation| format!("{}\nScenario: {scenario}", violation.explain(&history))),
    })
}

/// A message is lost only if it has not arrived by `deadline`.
async fn wait_for_recovery(
    recorder: &Recorder,
    conditions: Conditions,
    deadline: Instant,
) -> Option<checker::Violation> {
    loop {
        sleep(CHECK_INTERVAL).await;
        let mut history = recorder.history();
        history.link_timeouts = logging::link_timeouts();
        let violation = checker::check(&history, conditions).err();
        if violation.is_none() || Instant::now() > deadline {
            return violation;
        }
    }
}
