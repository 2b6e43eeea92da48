//! `make bench`: measures Tidemill and its baselines on this machine. A slow result is not an error, but a lost,
//! duplicated or reordered message is. docs/performance.md#run-the-benchmarks describes the benchmarks.

mod backlog;
mod backup;
mod boot;
mod bridge;
mod broker_kind;
mod chart;
mod cluster;
mod competitors;
mod doors;
mod drain;
mod fan_in;
mod fan_out;
mod fleet;
mod idle;
mod kafka;
mod live_routes;
mod many;
mod offline;
mod on_kafka;
mod pages;
mod pair;
mod pairs;
mod pipeline;
mod rate_search;
mod replicated;
mod report;
mod route;
mod scale;
mod scripts;
mod standalone;
mod stores;
mod streams;
mod table;
mod takeover;
mod targets;
mod threads;
mod trie;

use crate::broker_kind::BrokerKind;
use crate::kafka::Kafka;
use crate::report::Report;
use crate::table::{Column, TIDEMILL};
use anyhow::{Context, Result, ensure};
use clap::Parser;
use std::path::PathBuf;
use std::time::Duration;
use tidemill_e2e::usage;

/// The broker's allocator, so that the rows without a broker are comparable.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The name prefixes of the benchmarks that need a Kubernetes API server.
const WITH_API_SERVER: [&str; 3] = ["cluster", "store", scale::ROW];

/// Runs the benchmarks, prints Markdown tables and writes a data file.
#[derive(Parser)]
struct Arguments {
    /// Run the benchmarks whose name contains one of these texts. `$` matches the end of a name. If a name begins with
    /// "cluster", "store" or "scale", the text must also begin with that word.
    #[arg(long, value_name = "TEXT", num_args = 1..)]
    only: Vec<String>,
    /// Also run the backup, bridge, store and script benchmarks.
    #[arg(long, conflicts_with = "only")]
    all: bool,
    /// List the selected benchmarks and their requirements, and exit.
    #[arg(long)]
    list: bool,
    /// The number of runs [default: 3, fewer for long benchmarks].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    runs: Option<u32>,
    /// The duration of the traffic in each run [default: 2, 5 for persistent sessions on Kafka, 30 for sustained QoS 2].
    #[arg(long)]
    seconds: Option<f64>,
    /// The data file. It is replaced after each benchmark.
    #[arg(long, value_name = "FILE", default_value = "target/bench.json")]
    data: PathBuf,
    /// Messages that one session misses and then drains.
    #[arg(long, default_value_t = 500_000)]
    drain: u64,
    /// Stored messages of the long backlog and of the takeover; the short backlog has a hundredth of them.
    #[arg(long, default_value_t = 5_000_000)]
    backlog: u64,
    /// The backlogs of the backup benchmarks, in GB.
    #[arg(long, num_args = 1.., default_values_t = [1, 10])]
    backup_gb: Vec<u64>,
    /// The directory for online backups. The default is on the disk of the store.
    #[arg(long)]
    backup_directory: Option<std::path::PathBuf>,
    /// Another build of the broker, which gets an additional column.
    #[arg(long, value_name = "FILE")]
    beside: Option<PathBuf>,
    /// An existing Kafka cluster. By default, the benchmarks start their own.
    #[arg(long, value_name = "HOST:PORT")]
    kafka: Option<String>,
    #[command(flatten)]
    streams: streams::Sizes,
    #[command(flatten)]
    bridges: bridge::BridgeSizes,
    #[command(flatten)]
    scale: scale::Sizes,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(clap::Subcommand)]
enum Command {
    /// The clients of one broker in the benchmark "scale", which starts these processes itself.
    #[command(hide = true)]
    ScaleLoad(scale::load::Plan),
    /// Copy the results of newer data files into a data file, and keep its other results.
    Merge {
        data: PathBuf,
        #[arg(required = true)]
        newer: Vec<PathBuf>,
    },
    /// Generate the tables and charts of Markdown pages from a data file.
    Render {
        data: PathBuf,
        #[arg(required = true)]
        pages: Vec<PathBuf>,
    },
}

impl Arguments {
    fn builds(&self) -> Vec<BrokerKind> {
        std::iter::once(BrokerKind::Tidemill).chain(self.beside.clone().map(BrokerKind::OtherBuild)).collect()
    }

    fn duration(&self, default_secs: u64) -> Duration {
        self.seconds.map_or(Duration::from_secs(default_secs), Duration::from_secs_f64)
    }

    /// The names of the benchmarks to run.
    fn selection(&self) -> Result<Vec<&'static str>> {
        let mut names = standalone::ROWS.map(|row| row.name).to_vec();
        names.extend(on_kafka::ROWS.map(|row| row.name));
        names.extend(replicated::ROWS.map(|row| row.name));
        names.extend(doors::ROWS.map(|row| row.name));
        names.extend(streams::ROWS.map(|row| row.name));
        names.extend(cluster::ROWS.map(|row| row.name));
        if self.all || !self.only.is_empty() {
            names.extend(bridge::ROWS.map(|row| row.name));
            names.extend(stores::ROWS.map(|row| row.name));
            names.push(fleet::ROW);
            names.extend(backup::ROWS.map(|row| row.name));
            names.extend(scripts::ROWS.map(|(name, _)| name));
        }
        if !self.only.is_empty() {
            names.push(scale::ROW);
            names.retain(|name| self.only.iter().any(|text| selects(text, name)));
        }
        for text in &self.only {
            ensure!(
                names.iter().any(|name| selects(text, name)),
                "--only {text:?} selects no benchmark; see --all --list"
            );
        }
        Ok(names)
    }

    async fn kafka(&self) -> Result<Kafka> {
        Kafka::start(self.kafka.as_deref(), 1).await
    }
}

fn selects(text: &str, name: &str) -> bool {
    format!("{name}$").contains(text)
        && WITH_API_SERVER.iter().all(|prefix| text.starts_with(prefix) || !name.starts_with(prefix))
}

/// The Makefile installs the requirements that this list contains.
fn list(selection: &[&str]) {
    for name in selection {
        let requirements = [
            (" [competitors]", standalone::ROWS.iter().any(|row| row.name == *name && row.has_competitors())),
            (" [API server]", WITH_API_SERVER.iter().any(|prefix| name.starts_with(prefix))),
            (" [databases]", name.starts_with("store")),
        ];
        println!("{name}{}", requirements.map(|(text, applies)| if applies { text } else { "" }).concat());
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    ensure!(
        arguments.seconds.is_none_or(|seconds| (0.5..=600.0).contains(&seconds)),
        "--seconds is between 0.5 and 600"
    );
    usage::raise_descriptor_limit()?;
    match arguments.command {
        Some(Command::ScaleLoad(plan)) => return scale::load::serve(plan).await,
        Some(Command::Render { data, pages }) => {
            let report = Report::load(&data)?;
            return pages.iter().try_for_each(|page| {
                pages::render(&report, page).with_context(|| format!("cannot render {}", page.display()))
            });
        }
        Some(Command::Merge { data, newer }) => {
            let mut report = Report::load(&data)?;
            for file in newer {
                report.merge(Report::load(&file)?);
            }
            return report.save();
        }
        None => {}
    }
    let selection = arguments.selection()?;
    if arguments.list {
        list(&selection);
        return Ok(());
    }
    let mut report = Report::create(&arguments.data, arguments.beside.as_deref())?;
    println!("{}", report.setup());
    Box::pin(measure(&arguments, &selection, &mut report)).await?;
    for (name, file) in scripts::ROWS.into_iter().filter(|(name, _)| selection.contains(name)) {
        println!("\n{name}:\n");
        scripts::run(file, arguments.beside.as_deref()).await.context(name)?;
    }
    println!("{}\nData file: {}", targets::markdown(&report), arguments.data.display());
    let failed: Vec<_> =
        report.rows.iter().filter(|row| row.failure.is_some()).map(|row| &row.name).collect();
    ensure!(failed.is_empty(), "these benchmarks failed: {failed:?}");
    Ok(())
}

async fn measure(arguments: &Arguments, selection: &[&str], report: &mut Report) -> Result<()> {
    let (runs, duration) = (arguments.runs.unwrap_or(3), arguments.duration(2));
    let one_column = |runs: Vec<_>| vec![Column::new(TIDEMILL, &runs)];
    for row in standalone::ROWS.iter().filter(|row| selection.contains(&row.name)) {
        report.record(row.name, async || standalone::measure(row, arguments).await).await?;
    }
    let options = on_kafka::Options {
        existing_kafka: arguments.kafka.clone(),
        builds: arguments.builds(),
        runs: arguments.runs,
        duration: arguments.duration(5),
        backlog: arguments.backlog,
    };
    let mut suite = on_kafka::Suite::default();
    for row in on_kafka::ROWS.iter().filter(|row| selection.contains(&row.name)) {
        report.record(row.name, async || Box::pin(suite.measure(row, &options)).await).await?;
    }
    drop(suite);
    let mut suite = replicated::Suite::default();
    for row in replicated::ROWS.iter().filter(|row| selection.contains(&row.name)) {
        report.record(row.name, async || Box::pin(suite.measure(row, &options)).await).await?;
    }
    drop(suite);
    for row in doors::ROWS.iter().filter(|row| selection.contains(&row.name)) {
        report.record(row.name, async || row.measure(runs, duration).await).await?;
    }
    for row in streams::ROWS.iter().filter(|row| selection.contains(&row.name)) {
        let measure = async || {
            let kafka = if row.is_on_kafka() { Some(arguments.kafka().await?) } else { None };
            let servers = kafka.as_ref().map(|kafka| kafka.servers.as_str());
            row.measure(arguments.streams, arguments.runs, servers).await
        };
        report.record(row.name, measure).await?;
    }
    for row in cluster::ROWS.iter().filter(|row| selection.contains(&row.name)) {
        let measure = async || {
            row.measure(&arguments.kafka().await?.servers, arguments.runs, duration).await.map(one_column)
        };
        report.record(row.name, measure).await?;
    }
    let mut bridges = bridge::Suite::new(arguments.kafka.clone(), arguments.bridges);
    for row in bridge::ROWS.iter().filter(|row| selection.contains(&row.name)) {
        report.record(row.name, async || Box::pin(bridges.measure(row, runs, duration)).await).await?;
    }
    drop(bridges);
    for row in stores::ROWS.iter().filter(|row| selection.contains(&row.name)) {
        report.record(row.name, async || row.measure(runs, duration).await.map(one_column)).await?;
    }
    for row in backup::ROWS.iter().filter(|row| selection.contains(&row.name)) {
        report.record(row.name, async || Box::pin(row.measure(arguments)).await).await?;
    }
    if selection.contains(&fleet::ROW) {
        report.record(fleet::ROW, async || fleet::measure(arguments.runs.unwrap_or(1)).await).await?;
    }
    if selection.contains(&scale::ROW) {
        let measure = async || {
            Ok(one_column(vec![scale::run(arguments.scale, &arguments.kafka().await?.servers).await?]))
        };
        report.record(scale::ROW, measure).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_accepts_several_texts_and_rejects_one_without_a_match() {
        let select =
            |texts: &[&str]| Arguments::parse_from([&["bench", "--only"], texts].concat()).selection();

        let selection = select(&["pairs, QoS 1$", "scale", "--only", "idle on"]).unwrap();

        assert_eq!(selection, ["50 pairs, QoS 1", "idle on Kafka", "scale"]);
        assert!(select(&["scale", "misspelled"]).is_err());
    }
}
