//! Runs real brokers with clients and faults on a simulated system, and checks what the clients saw.
//! `docs/contributing/simulator.md` explains its use.

#![cfg(target_os = "linux")]

mod batch;
mod brokers;
mod checker;
mod client;
mod faults;
mod files;
mod history;
mod kafka;
mod kubernetes;
mod logging;
mod requests;
mod routes;
mod run;
mod scenario;
mod server;
mod workload;

use clap::Parser;
use std::path::PathBuf;
use std::process::ExitCode;

/// Simulates clusters of brokers. The seed selects the cluster, the clients, the faults and the order of threads.
#[derive(Debug, Parser)]
struct Options {
    /// Run only this seed, and print its trace hash.
    #[arg(long, conflicts_with_all = ["first_seed", "seeds", "seconds"])]
    seed: Option<u64>,
    /// The first seed of a batch. By default it is random.
    #[arg(long)]
    first_seed: Option<u64>,
    /// Stop after this many seeds.
    #[arg(long)]
    seeds: Option<u64>,
    /// Start no seed after this many seconds. The default is 60, unless --seeds is given.
    #[arg(long)]
    seconds: Option<u64>,
    /// Run each seed twice, and fail if the trace hashes differ.
    #[arg(long)]
    twice: bool,
    /// Continue after a seed has failed.
    #[arg(long)]
    keep_going: bool,
    /// The number of seeds that run at a time. The default is the number of cores.
    #[arg(long)]
    jobs: Option<usize>,
    #[command(flatten)]
    selection: scenario::Selection,
    /// Run the seed in this process, with its files in this directory.
    #[arg(long, hide = true, requires = "seed")]
    directory: Option<PathBuf>,
}

/// # Errors
///
/// If a process or a file cannot be created.
pub fn main() -> anyhow::Result<ExitCode> {
    let options = Options::parse();
    tidemill_simulated_system::disable_address_randomization();
    let has_passed = match (options.seed, &options.directory) {
        (Some(seed), Some(directory)) => return run::simulate(seed, &options.selection, directory),
        (Some(seed), None) => batch::run_one(seed, &options)?,
        (None, _) => batch::run_many(&options)?,
    };
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
