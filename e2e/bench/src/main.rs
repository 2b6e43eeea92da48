//! `make bench`: measures Tidemill and its baselines on this machine. A slow result is not an error, but a lost,
//! duplicated or reordered message is. docs/performance.md describes the benchmarks, and [`workloads`] lists them.

mod clients;
mod competitors;
mod cpu;
mod kafka;
mod loads;
mod pages;
mod pairs;
mod report;
mod runner;
mod servers;
mod table;
mod workloads;

use crate::report::Report;
use crate::runner::{Options, Runner, Tier, Workload};
use anyhow::{Context, Result, ensure};
use clap::Parser;
use std::path::PathBuf;

/// The broker's allocator, so that the rows without a broker are comparable.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs the benchmarks, prints Markdown tables and writes a data file.
#[derive(Parser)]
struct Arguments {
    /// Run the benchmarks whose name contains one of these texts. `$` matches the end of a name. If a name begins with
    /// "cluster", "store" or "scale", the text must also begin with that word.
    #[arg(long, value_name = "TEXT", num_args = 1..)]
    only: Vec<String>,
    /// Also run the separate measurements, except "scale".
    #[arg(long, conflicts_with = "only")]
    all: bool,
    /// List the selected benchmarks and their requirements, and exit.
    #[arg(long)]
    list: bool,
    /// The data file. It is replaced after each benchmark.
    #[arg(long, value_name = "FILE", default_value = "target/bench.json")]
    data: PathBuf,
    #[command(flatten)]
    options: Options,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(clap::Subcommand)]
enum Command {
    /// The clients of one broker in the benchmark "scale", which starts these processes itself.
    #[command(hide = true)]
    IdleClients(loads::scale::idle::Plan),
    /// Copy the results of newer data files into a data file, and keep its other results.
    Merge {
        data: PathBuf,
        #[arg(required = true)]
        newer: Vec<PathBuf>,
    },
    /// Generate the tables of Markdown pages from a data file.
    Render {
        data: PathBuf,
        #[arg(required = true)]
        pages: Vec<PathBuf>,
    },
}

impl Arguments {
    fn selection(&self) -> Result<Vec<Workload>> {
        let mut workloads = workloads::all();
        for text in &self.only {
            ensure!(
                workloads.iter().any(|workload| selects(text, workload)),
                "--only {text:?} selects no benchmark; see --all --list"
            );
        }
        workloads.retain(|workload| match self.only[..] {
            [] => workload.tier <= if self.all { Tier::All } else { Tier::Default },
            _ => self.only.iter().any(|text| selects(text, workload)),
        });
        Ok(workloads)
    }
}

/// A benchmark that needs root privileges is selected only by a text that begins with its first word.
fn selects(text: &str, workload: &Workload) -> bool {
    let first_word = workload.name.split(',').next().unwrap_or_default();
    format!("{}$", workload.name).contains(text)
        && (text.starts_with(first_word) || !matches!(first_word, "cluster" | "store" | "scale"))
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    tidemill_e2e::usage::raise_descriptor_limit()?;
    match arguments.command {
        Some(Command::IdleClients(plan)) => loads::scale::idle::serve(plan).await,
        Some(Command::Render { data, pages }) => {
            let report = Report::load(&data)?;
            pages.iter().try_for_each(|page| {
                pages::render(&report, page).with_context(|| format!("cannot render {}", page.display()))
            })
        }
        Some(Command::Merge { data, newer }) => {
            let mut report = Report::load(&data)?;
            for file in newer {
                report.merge(Report::load(&file)?);
            }
            report.save()
        }
        None if arguments.list => {
            arguments.selection()?.iter().for_each(|row| println!("{}{}", row.name, row.requirements()));
            Ok(())
        }
        None => measure(arguments).await,
    }
}

async fn measure(arguments: Arguments) -> Result<()> {
    ensure!(
        arguments.options.seconds.is_none_or(|seconds| (0.5..=600.0).contains(&seconds)),
        "--seconds is between 0.5 and 600"
    );
    let selection = arguments.selection()?;
    let mut report = Report::create(&arguments.data, arguments.options.beside.as_deref())?;
    println!("{}", report.setup());
    let mut runner = Runner::new(arguments.options);
    for workload in selection {
        report.record(workload.name, async || runner.measure(&workload).await).await?;
    }
    println!("Data file: {}", arguments.data.display());
    let failed: Vec<_> =
        report.rows.iter().filter(|row| row.failure.is_some()).map(|row| &row.name).collect();
    ensure!(failed.is_empty(), "these benchmarks failed: {failed:?}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(arguments: &[&str]) -> Result<Vec<&'static str>> {
        let selection = Arguments::parse_from([&["bench"], arguments].concat()).selection()?;
        Ok(selection.iter().map(|workload| workload.name).collect())
    }

    #[test]
    fn only_accepts_several_texts_and_rejects_one_without_a_match() {
        let selection = select(&["--only", "pairs, QoS 1$", "scale", "--only", "idle conn"]).unwrap();

        assert_eq!(selection, ["50 pairs, QoS 1", "5,000 idle connections", "scale"]);
        assert!(select(&["--only", "scale", "misspelled"]).is_err());
    }

    #[test]
    fn every_published_row_has_a_workload() {
        let names = select(&["--all"]).unwrap();
        let pages =
            [include_str!("../../../README.md"), include_str!("../../../docs/performance.md")].concat();

        let markers = pages.split("<!-- bench medians\n").skip(1).filter_map(|text| text.split_once("-->"));
        let rows: Vec<_> = markers
            .flat_map(|(marker, _)| marker.lines())
            .flat_map(|line| line.split(['=', '|']).next())
            .collect();

        assert!(!rows.is_empty());
        for row in rows.into_iter().filter(|row| !row.starts_with("omit:")) {
            assert!(names.contains(&row.trim()), "{row}");
        }
    }
}
