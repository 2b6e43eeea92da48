//! Runs each seed in its own process, and sums up the results.

use crate::Options;
use crate::faults::Fault;
use crate::files::Files;
use crate::run::Report;
use anyhow::{Context, Result};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A batch of this many seeds fails if a kind of fault never occurs. The rarest occurs in about 4% of the seeds.
const SEEDS_FOR_ALL_FAULTS: u64 = 300;
/// Only one thread runs at a time, so one arena suffices. Freed memory stays in the process.
const FAST_MALLOC: &str = "glibc.malloc.arena_max=1:glibc.malloc.tcache_count=256:glibc.malloc.mxfast=0:\
    glibc.malloc.top_pad=16777216:glibc.malloc.mmap_threshold=33554432:glibc.malloc.trim_threshold=268435456";

#[derive(Default)]
struct Totals {
    seeds: u64,
    simulated: Duration,
    cpu: Duration,
    messages: usize,
    deliveries: usize,
    faults: BTreeMap<Fault, usize>,
    failed: Vec<u64>,
}

pub(crate) fn run_one(seed: u64, options: &Options) -> Result<bool> {
    let report = run_seed(seed, options, Stdio::inherit)?;
    println!("{}", report.scenario);
    print_failure(seed, options, &report);
    let Report { messages, deliveries, fetched_records, simulated, .. } = report;
    println!(
        "{messages} messages, {deliveries} deliveries and {fetched_records} fetched records in {simulated:.0?}"
    );
    println!("trace {:016x}", report.trace);
    Ok(report.failure.is_none())
}

pub(crate) fn run_many(options: &Options) -> Result<bool> {
    let first = options.first_seed.unwrap_or_else(|| fastrand::u32(..).into());
    let seconds = options.seconds.or(options.seeds.is_none().then_some(60));
    let deadline = seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let (started, totals) = (AtomicU64::new(0), Mutex::new(Totals::default()));
    let work = |job| {
        tidemill_simulated_system::pin_to_cpu(job);
        loop {
            let number = started.fetch_add(1, Ordering::Relaxed);
            if options.seeds.is_some_and(|seeds| number >= seeds)
                || deadline.is_some_and(|deadline| Instant::now() > deadline)
                || !(options.keep_going || totals.lock().failed.is_empty())
            {
                return anyhow::Ok(());
            }
            let report = run_seed(first + number, options, Stdio::piped)?;
            print_failure(first + number, options, &report);
            totals.lock().add(first + number, report);
        }
    };
    let jobs = options.jobs.unwrap_or(std::thread::available_parallelism()?.get());
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..jobs).map(|job| scope.spawn(move || work(job))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("a job does not panic"))
    })?;
    Ok(totals.into_inner().print(first, options.selection.arguments().is_empty()))
}

fn run_seed(seed: u64, options: &Options, log: fn() -> Stdio) -> Result<Report> {
    let mut report = run_process(seed, options, log())?;
    if options.twice && run_process(seed, options, Stdio::null())?.trace != report.trace {
        report.failure = Some("two runs have different trace hashes".to_owned());
    }
    Ok(report)
}

fn run_process(seed: u64, options: &Options, log: Stdio) -> Result<Report> {
    let directory = tempfile::tempdir()?;
    let output = Command::new(std::env::current_exe()?)
        .args(["--seed", &seed.to_string(), "--directory"])
        .arg(directory.path())
        .args(options.selection.arguments())
        .env_clear()
        .envs(std::env::vars_os().filter(|(name, _)| name == "TIDEMILL_LOG" || name == "RUST_BACKTRACE"))
        .env("KUBECONFIG", Files::kubeconfig(directory.path()))
        .env("TOKIO_WORKER_THREADS", "2")
        .env("GLIBC_TUNABLES", FAST_MALLOC)
        .stderr(log)
        .output()
        .context("cannot start a simulation")?;
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
        let log = String::from_utf8_lossy(&output.stderr);
        Report {
            failure: Some(format!("{log}the simulation ended with {}", output.status)),
            ..Report::default()
        }
    }))
}

fn print_failure(seed: u64, options: &Options, report: &Report) {
    if let Some(failure) = &report.failure {
        let arguments = options.selection.arguments().join(" ");
        let arguments = if arguments.is_empty() { arguments } else { format!(" ARGS='{arguments}'") };
        println!("seed {seed} failed: {failure}\nTo repeat it: make simulate SEED={seed}{arguments}\n");
    }
}

impl Totals {
    fn add(&mut self, seed: u64, report: Report) {
        self.failed.extend(report.failure.map(|_| seed));
        self.seeds += 1;
        self.simulated += report.simulated;
        self.cpu += report.cpu;
        self.messages += report.messages;
        self.deliveries += report.deliveries;
        for fault in report.faults {
            *self.faults.entry(fault).or_default() += 1;
        }
    }

    /// Returns whether the batch has passed.
    fn print(self, first: u64, has_all_faults: bool) -> bool {
        let Self { seeds, simulated, cpu, messages, deliveries, faults, failed } = self;
        println!("{seeds} seeds from {first}, with {messages} messages and {deliveries} deliveries");
        let speed = simulated.div_duration_f64(cpu);
        println!(
            "{} simulated seconds in {cpu:.0?} of CPU time, {speed:.1} per CPU second",
            simulated.as_secs()
        );
        for fault in Fault::ALL {
            println!("{:>7} {fault}", faults.get(&fault).unwrap_or(&0));
        }
        let lacks_faults = has_all_faults && seeds >= SEEDS_FOR_ALL_FAULTS && faults.len() < Fault::ALL.len();
        if lacks_faults {
            println!("a kind of fault never occurred");
        }
        if !failed.is_empty() {
            println!("failed seeds: {failed:?}");
        }
        failed.is_empty() && !lacks_faults
    }
}
