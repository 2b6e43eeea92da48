//! The results of a benchmark, and their Markdown table.

use serde::{Deserialize, Serialize};
use std::time::Instant;

pub(crate) const TIDEMILL: &str = "Tidemill";
pub(crate) const OTHER_BUILD: &str = "Other build";
pub(crate) const MOSQUITTO: &str = "Mosquitto";
pub(crate) const MIB: f64 = 1024.0 * 1024.0;

/// A name with its unit, and a value.
pub(crate) type Figure = (&'static str, f64);
/// The results of one run. A name that occurs several times counts as several runs.
pub(crate) type Figures = Vec<Figure>;

/// Per second.
pub(crate) fn rate(count: u64, started: Instant) -> f64 {
    count as f64 / started.elapsed().as_secs_f64()
}

pub(crate) fn millis_since(started: Instant) -> f64 {
    started.elapsed().as_secs_f64() * 1e3
}

/// The order of `count` systems in a run. Each run starts with the next one, because a later system has warmer caches.
pub(crate) fn rotation(run: u32, count: usize) -> impl Iterator<Item = usize> {
    (0..count).map(move |index| (index + run as usize) % count)
}

/// The results of one system in one benchmark.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// Why the system did not complete the benchmark. The results of its earlier runs are then ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<String>,
    pub(crate) measurements: Vec<Measurement>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Measurement {
    pub(crate) name: String,
    pub(crate) runs: Vec<f64>,
}

impl Column {
    #[must_use]
    pub(crate) fn new(name: &str, runs: &[Figures]) -> Self {
        let mut column = Self { name: name.to_owned(), failure: None, measurements: Vec::new() };
        column.add(&runs.concat());
        column
    }

    /// Skips values that are not finite, because JSON cannot represent them.
    pub(crate) fn add(&mut self, figures: &[Figure]) {
        for &(name, value) in figures.iter().filter(|(_, value)| value.is_finite()) {
            match self.measurements.iter_mut().find(|measurement| measurement.name == name) {
                Some(measurement) => measurement.runs.push(value),
                None => self.measurements.push(Measurement { name: name.to_owned(), runs: vec![value] }),
            }
        }
    }

    #[must_use]
    pub(crate) fn spread(&self, name: &str) -> Option<Spread> {
        let measurement = self.measurements.iter().find(|measurement| measurement.name == name);
        let mut values = measurement.filter(|_| self.failure.is_none())?.runs.clone();
        values.sort_by(f64::total_cmp);
        let (min, max, runs) = (*values.first()?, *values.last()?, values.len());
        Some(Spread { median: values[(runs - 1) / 2].midpoint(values[runs / 2]), min, max, runs })
    }
}

pub(crate) struct Spread {
    median: f64,
    min: f64,
    max: f64,
    runs: usize,
}

/// One measurement of several systems, with its labels.
pub(crate) struct Line<'a> {
    pub(crate) workload: &'a str,
    pub(crate) label: &'a str,
    pub(crate) measurement: &'a str,
    pub(crate) columns: Vec<&'a Column>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Median,
    /// Adds the range, the number of runs and the ratio to the first column.
    Full,
}

impl<'a> Line<'a> {
    /// One line for each measurement of the first column.
    #[must_use]
    pub(crate) fn all(workload: &'a str, columns: &'a [Column]) -> Vec<Self> {
        let names =
            columns.iter().take(1).flat_map(|column| &column.measurements).map(|each| each.name.as_str());
        names
            .map(|name| Self { workload, label: name, measurement: name, columns: columns.iter().collect() })
            .collect()
    }

    fn cell(&self, system: &str, detail: Detail) -> Option<String> {
        let index = self.columns.iter().position(|column| column.name == system)?;
        if self.columns[index].failure.is_some() {
            return Some("failed".to_owned());
        }
        let Spread { median, min, max, runs } = self.columns[index].spread(self.measurement)?;
        let mut cell = number(median);
        if detail == Detail::Full {
            if runs > 1 {
                cell += &format!(" [{}-{}]", number(min), number(max));
            }
            cell += &format!(" ({runs})");
            if let Some(first) =
                self.columns[0].spread(self.measurement).filter(|first| index > 0 && first.median > 0.0)
            {
                cell += &format!(", {:.3}×", median / first.median);
            }
        }
        Some(cell)
    }
}

/// A table with one column for each system, followed by the reasons for the failures.
#[must_use]
pub(crate) fn markdown(lines: &[Line<'_>], detail: Detail) -> String {
    let (mut systems, mut failures) = (Vec::new(), Vec::new());
    for line in lines {
        for Column { name, failure, .. } in &line.columns {
            if !systems.contains(&name.as_str()) && line.cell(name, detail).is_some() {
                systems.push(name.as_str());
            }
            let reason = failure.as_ref().map(|reason| reason.replace(['`', '\n'], " "));
            let note = reason.map(|reason| format!("- {name} failed \"{}\": `{reason}`\n", line.workload));
            failures.extend(note.filter(|note| !failures.contains(note)));
        }
    }
    let mut text = format!(
        "| Workload | Measurement | {} |\n|---|---|{}\n",
        systems.join(" | "),
        "--:|".repeat(systems.len())
    );
    for line in lines {
        let cells: Vec<_> =
            systems.iter().map(|system| line.cell(system, detail).unwrap_or_default()).collect();
        text += &format!("| {} | {} | {} |\n", line.workload, line.label, cells.join(" | "));
    }
    if failures.is_empty() { text } else { format!("{text}\n{}", failures.concat()) }
}

/// Omits insignificant decimals, and separates thousands.
fn number(value: f64) -> String {
    match value.abs() {
        size if size < 10.0 => format!("{value:.2}"),
        size if size < 100.0 => format!("{value:.1}"),
        size => {
            let mut digits = format!("{size:.0}");
            for position in (1..digits.len()).rev().skip(2).step_by(3) {
                digits.insert(position, ',');
            }
            if value < 0.0 { format!("-{digits}") } else { digits }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_shows_median_least_and_most_of_its_runs_and_the_ratio_of_the_medians() {
        let runs = |values: [f64; 3]| values.map(|value| vec![("µs", value)]);
        let columns =
            [Column::new("A", &runs([2.0, 1.0, 4.0])), Column::new("B", &runs([20.0, 500_000.0, 30.0]))];

        let text = markdown(&Line::all("pairs", &columns), Detail::Full);

        assert_eq!(
            text.lines().last(),
            Some("| pairs | µs | 2.00 [1.00-4.00] (3) | 30.0 [20.0-500,000] (3), 15.000× |")
        );
    }

    #[test]
    fn a_figure_that_only_one_broker_has_stands_alone() {
        let columns = [Column::new("A", &[vec![("ns", 123.4)]]), Column::new("B", &[])];

        let text = markdown(&Line::all("trie", &columns), Detail::Full);

        assert_eq!(text.lines().last(), Some("| trie | ns | 123 (1) |"));
    }
}
