//! The data file: the setup and all results of one `make bench`.

use crate::competitors::Competitor;
use crate::table::{Column, Detail, Line, OTHER_BUILD, TIDEMILL, markdown};
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;
use tidemill_e2e::environment::{binary, kafka_jars};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    #[serde(skip)]
    file: PathBuf,
    #[serde(flatten)]
    setup: Setup,
    pub(crate) rows: Vec<Row>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Setup {
    commit: String,
    /// The directory of the broker binary, which Cargo names after the profile.
    profile: String,
    date: String,
    cpu: String,
    cores: usize,
    arguments: Vec<String>,
    versions: BTreeMap<String, String>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Row {
    pub(crate) name: String,
    pub(crate) elapsed_secs: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<String>,
    /// Set if the results were merged from a later run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) setup: Option<Setup>,
    pub(crate) columns: Vec<Column>,
}

impl Report {
    pub(crate) fn create(file: &Path, other_build: Option<&Path>) -> Result<Self> {
        let broker = binary("tidemill-broker")?;
        let known = |text: Option<String>| text.unwrap_or_else(|| "unknown".to_owned());
        let cpus = std::fs::read_to_string("/proc/cpuinfo")?;
        let cpu = cpus.lines().find_map(|line| Some(line.strip_prefix("model name")?.split_once(": ")?.1));
        let describe = ["-C", env!("CARGO_MANIFEST_DIR"), "describe", "--always", "--dirty", "--exclude=*"];
        // The data file is published, so it omits absolute paths.
        let public = |argument: String| if argument.starts_with('/') { "FILE".to_owned() } else { argument };
        let setup = Setup {
            commit: known(first_line("git", &describe)),
            profile: known(broker.parent().and_then(Path::file_name).map(|name| name.display().to_string())),
            date: known(first_line("date", &["-u", "+%F"])),
            cpu: known(cpu.map(str::to_owned)),
            cores: std::thread::available_parallelism()?.get(),
            arguments: std::env::args().skip(1).map(public).collect(),
            versions: versions(&broker, other_build),
        };
        let report = Self { file: file.to_owned(), setup, rows: Vec::new() };
        file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        report.save()?;
        Ok(report)
    }

    pub(crate) fn load(file: &Path) -> Result<Self> {
        let read = || anyhow::Ok(serde_json::from_slice::<Self>(&std::fs::read(file)?)?);
        Ok(Self {
            file: file.to_owned(),
            ..read().with_context(|| format!("cannot read {}", file.display()))?
        })
    }

    /// Replaces or adds the rows of `newer`, including failed ones.
    pub(crate) fn merge(&mut self, newer: Self) {
        for mut row in newer.rows {
            row.setup.get_or_insert_with(|| newer.setup.clone());
            match self.rows.iter_mut().find(|known| known.name == row.name) {
                Some(known) => *known = row,
                None => self.rows.push(row),
            }
        }
    }

    pub(crate) fn save(&self) -> Result<()> {
        std::fs::write(&self.file, serde_json::to_string_pretty(self)? + "\n")
            .with_context(|| format!("cannot write {}", self.file.display()))
    }

    /// Runs a benchmark, and prints and saves its results or its failure. Fails only if the file cannot be written.
    pub(crate) async fn record(
        &mut self,
        name: &str,
        measure: impl AsyncFnOnce() -> Result<Vec<Column>>,
    ) -> Result<()> {
        let (started, mut row) = (Instant::now(), Row { name: name.to_owned(), ..Row::default() });
        match Box::pin(measure()).await {
            Ok(columns) => {
                println!("{}", markdown(&Line::all(name, &columns), Detail::Full));
                row.columns = columns;
            }
            Err(error) => {
                eprintln!("{name:?} failed: {error:#}\n");
                row.failure = Some(format!("{error:#}"));
            }
        }
        self.rows.push(Row { elapsed_secs: started.elapsed().as_secs(), ..row });
        self.save()
    }

    /// The results of a benchmark, unless it failed or did not run.
    pub(crate) fn columns(&self, name: &str) -> Option<&[Column]> {
        self.rows.iter().find(|row| row.name == name && row.failure.is_none()).map(|row| &row.columns[..])
    }

    /// A Markdown list. Commits and the version of the other build are only in the data file.
    pub(crate) fn setup(&self) -> String {
        let Setup { profile, date, cpu, cores, versions, .. } = &self.setup;
        let last = self.rows.iter().filter_map(|row| Some(&row.setup.as_ref()?.date)).max();
        let date =
            last.filter(|last| *last > date).map_or_else(|| date.clone(), |last| format!("{date} to {last}"));
        let versions: Vec<_> = versions
            .iter()
            .filter(|(name, _)| name.as_str() != OTHER_BUILD)
            .map(|(name, version)| format!("{name} {}", version.split(' ').next().unwrap_or_default()))
            .collect();
        format!(
            "- Recorded: {date}, Cargo profile `{profile}`\n\
             - Hardware: {cores} cores of {cpu}, shared by all servers and the load generator\n\
             - Versions: {}\n",
            versions.join(", ")
        )
    }
}

fn versions(broker: &Path, other_build: Option<&Path>) -> BTreeMap<String, String> {
    // The version starts at the first digit of the output.
    let version = |program: &Path, option| {
        let line = first_line(program, &[option])?;
        Some(line[line.find(|character: char| character.is_ascii_digit())?..].to_owned())
    };
    let number = |program: Option<PathBuf>, option| {
        version(&program?, option)?.split([' ', '-']).next().map(str::to_owned)
    };
    let mut versions = vec![
        (TIDEMILL, version(broker, "--version")),
        (OTHER_BUILD, other_build.and_then(|program| version(program, "--version"))),
        ("Kafka", kafka_version()),
        ("librdkafka", Some(rdkafka::util::get_rdkafka_version().1)),
        ("Java", number(Some("java".into()), "--version")),
        ("Linux", number(Some("uname".into()), "-r")),
        ("Valkey", number(std::env::var_os("TIDEMILL_E2E_VALKEY").map(PathBuf::from), "--version")),
    ];
    for competitor in Competitor::ALL {
        let option = if competitor == Competitor::Mosquitto { "-h" } else { "--version" };
        versions.push((competitor.name(), number(competitor.program(), option)));
    }
    versions.into_iter().filter_map(|(name, version)| Some((name.to_owned(), version?))).collect()
}

fn kafka_version() -> Option<String> {
    std::fs::read_dir(kafka_jars().ok()?).ok()?.flatten().find_map(|jar| {
        Some(jar.file_name().to_str()?.strip_prefix("kafka-clients-")?.strip_suffix(".jar")?.to_owned())
    })
}

fn first_line(program: impl AsRef<OsStr>, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    String::from_utf8_lossy(&output.stdout).lines().next().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_rows_keep_the_setup_of_their_run() {
        let report = |date: &str, names: [&str; 2]| Report {
            setup: Setup { date: date.to_owned(), ..Setup::default() },
            rows: names.map(|name| Row { name: name.to_owned(), ..Row::default() }).into(),
            ..Report::default()
        };
        let mut merged = report("2026-01-01", ["a", "b"]);

        merged.merge(report("2026-01-02", ["b", "c"]));

        let rows: Vec<_> = merged.rows.iter().map(|row| (row.name.as_str(), row.setup.is_some())).collect();
        assert_eq!(rows, [("a", false), ("b", true), ("c", true)]);
        assert!(merged.setup().contains("2026-01-01 to 2026-01-02"));
    }
}
