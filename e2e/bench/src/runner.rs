//! Runs a row of the table. Its systems receive the load in turn.

use crate::competitors::{Competitor, enforce_limits};
use crate::servers::{Backends, Brokers, Program, Run, Setup, Store};
use crate::table::{Column, Figures, OTHER_BUILD, TIDEMILL, rotation};
use anyhow::{Context, Result};
use futures::future::LocalBoxFuture;
use std::collections::HashMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tidemill_e2e::environment::binary;
use tidemill_e2e::site::Site;
use tokio::sync::OnceCell;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The number of runs [default: 3, or the number that the benchmark has].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    runs: Option<u32>,
    /// The duration of the traffic in each run [default: 2, 5 for persistent sessions on Kafka, 30 for sustained QoS 2].
    #[arg(long)]
    pub(crate) seconds: Option<f64>,
    /// Divide the numbers of messages, sessions and connections by this factor. The results are not comparable.
    #[arg(long, value_name = "FACTOR", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    shrink: u64,
    /// Another build of the broker, which gets an additional column.
    #[arg(long, value_name = "FILE")]
    pub(crate) beside: Option<PathBuf>,
    /// An existing Kafka cluster for the benchmarks with one Kafka node. By default, they start their own.
    #[arg(long, value_name = "HOST:PORT")]
    kafka: Option<String>,
}

/// One run of a benchmark on one system. Every async function with this signature is a load.
pub(crate) trait Load {
    fn run<'a>(&'a self, run: &'a Run) -> LocalBoxFuture<'a, Result<Figures>>;
}

impl<F: AsyncFn(&Run) -> Result<Figures>> Load for F {
    fn run<'a>(&'a self, run: &'a Run) -> LocalBoxFuture<'a, Result<Figures>> {
        Box::pin(self(run))
    }
}

/// The option that selects a benchmark. `--only` can select any of them.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Tier {
    Default,
    All,
    Only,
}

pub(crate) struct Workload {
    pub(crate) name: &'static str,
    pub(crate) tier: Tier,
    runs: u32,
    systems: Vec<System>,
}

/// A column of the results.
#[derive(Clone)]
struct System {
    name: &'static str,
    setup: Setup,
    load: Rc<dyn Load>,
    /// `None` is this build.
    program: Option<Program>,
}

/// A benchmark with one column and three runs.
pub(crate) fn row(name: &'static str, setup: Setup, load: impl Load + 'static) -> Workload {
    Workload { name, tier: Tier::Default, runs: 3, systems: Vec::new() }.on(TIDEMILL, setup, load)
}

impl Workload {
    pub(crate) fn runs(self, runs: u32) -> Self {
        Self { runs, ..self }
    }

    pub(crate) fn tier(self, tier: Tier) -> Self {
        Self { tier, ..self }
    }

    /// Renames the first column.
    pub(crate) fn named(mut self, name: &'static str) -> Self {
        self.systems[0].name = name;
        self
    }

    /// Adds a column with the same setup.
    pub(crate) fn beside(self, name: &'static str, load: impl Load + 'static) -> Self {
        let setup = self.systems[0].setup;
        self.on(name, setup, load)
    }

    /// Adds a column with its own setup.
    pub(crate) fn on(mut self, name: &'static str, setup: Setup, load: impl Load + 'static) -> Self {
        self.systems.push(System { name, setup, load: Rc::new(load), program: None });
        self
    }

    /// The Makefile installs the requirements that this text contains.
    pub(crate) fn requirements(&self) -> String {
        let requirement = |text, applies: fn(Setup) -> bool| {
            if self.systems.iter().any(|system| applies(system.setup)) { text } else { "" }
        };
        [
            requirement(" [competitors]", |setup| setup.has_competitors),
            requirement(" [API server]", |setup| setup.brokers > 1),
            requirement(" [databases]", |setup| matches!(setup.store, Store::Database(_))),
        ]
        .concat()
    }
}

pub(crate) struct Runner {
    options: Options,
    /// By column.
    shared_brokers: HashMap<&'static str, Rc<OnceCell<Brokers>>>,
    /// Consecutive runs with the same setup share them.
    backends: Option<Rc<Backends>>,
}

impl Runner {
    pub(crate) fn new(options: Options) -> Self {
        Self { options, shared_brokers: HashMap::new(), backends: None }
    }

    /// A failure of a competitor or of the other build is not an error.
    pub(crate) async fn measure(&mut self, workload: &Workload) -> Result<Vec<Column>> {
        let systems = self.systems(workload);
        let mut columns: Vec<_> = systems.iter().map(|system| Column::new(system.name, &[])).collect();
        for number in 0..self.options.runs.unwrap_or(workload.runs) {
            for index in rotation(number, systems.len()) {
                let (system, column) = (&systems[index], &mut columns[index]);
                if column.failure.is_some() {
                    continue;
                }
                match self.run(system, number).await {
                    Ok(figures) => column.add(&figures),
                    Err(error) if system.program.is_some() => column.failure = Some(format!("{error:#}")),
                    Err(error) => {
                        self.stop_servers();
                        return Err(error).context(system.name);
                    }
                }
            }
        }
        Ok(columns)
    }

    /// Adds the other build and the installed competitors. They receive the load of the first column.
    fn systems(&self, workload: &Workload) -> Vec<System> {
        let (mut systems, first) = (workload.systems.clone(), &workload.systems[0]);
        let other_build = self.options.beside.clone().filter(|_| first.setup.brokers > 0);
        let competitors = Competitor::ALL.into_iter().filter(|competitor| competitor.program().is_some());
        let others = other_build.map(|path| (OTHER_BUILD, Program::Tidemill(path))).into_iter().chain(
            competitors
                .filter(|_| first.setup.has_competitors)
                .map(|one| (one.name(), Program::Competitor(one))),
        );
        systems.splice(
            1..1,
            others.map(|(name, program)| System { name, program: Some(program), ..first.clone() }),
        );
        systems
    }

    async fn run(&mut self, system: &System, number: u32) -> Result<Figures> {
        let setup = system.setup;
        let backends = match self.backends.take().filter(|backends| backends.setup == setup) {
            Some(backends) => backends,
            None => {
                self.stop_servers();
                Rc::new(Backends::start(setup, self.options.kafka.as_deref()).await?)
            }
        };
        let shared = setup.is_shared.then(|| Rc::clone(self.shared_brokers.entry(system.name).or_default()));
        let run = Run {
            number,
            duration: Duration::from_secs_f64(self.options.seconds.unwrap_or(setup.seconds.into())),
            shrink: self.options.shrink,
            program: system
                .program
                .clone()
                .map_or_else(|| binary("tidemill-broker").map(Program::Tidemill), Ok)?,
            brokers: shared.unwrap_or_default(),
            backends: Rc::clone(self.backends.insert(backends)),
            site: Site::create()?,
        };
        let Program::Competitor(_) = run.program else { return system.load.run(&run).await };
        let limits = enforce_limits(run.brokers().await?.pids[0], run.duration);
        tokio::select! {
            figures = system.load.run(&run) => figures,
            Err(error) = limits => Err(error),
        }
    }

    fn stop_servers(&mut self) {
        self.shared_brokers.clear();
        self.backends = None;
    }
}
