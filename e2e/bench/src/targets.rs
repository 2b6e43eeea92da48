//! The performance targets. Each one is calculated from the medians of one benchmark.

use crate::on_kafka::{CLEAN_CPU, CPU, IDLE_CPU, KAFKA_CPU, ONE_BROKER, P99};
use crate::replicated::{ACK_P99, CONNECT, HIGHEST_RATE, NATIVE, QOS_1, QOS_2, SUBSCRIBE};
use crate::report::Report;
use crate::standalone::{self, CONNECTION_BYTES, PEAK_MEMORY};
use crate::streams::APPENDED;
use crate::table::{Column, LIBRDKAFKA, OTHER_BUILD, TIDEMILL, number};
use Limit::{AtLeast, AtMost};

struct Target {
    rows: &'static [&'static str],
    name: &'static str,
    value: fn(&[Column]) -> Option<f64>,
    limit: Limit,
}

enum Limit {
    AtMost(f64),
    AtLeast(f64),
}

const FIXED_RATES: &[&str] = &["1,000/s, QoS 1, on Kafka", "5,000/s, QoS 1, on Kafka"];
const DELAYED_RATES: &[&str] = &["delayed Kafka, 1,000/s", "delayed Kafka, 5,000/s"];
const OPERATIONS: &[&str] = &["delayed Kafka, operations"];

const TARGETS: &[Target] = &[
    Target {
        rows: DELAYED_RATES,
        name: "PUBACK p99 / native producer alone",
        value: |row| ratio(row, NATIVE, ACK_P99),
        limit: AtMost(2.0),
    },
    Target {
        rows: DELAYED_RATES,
        name: "PUBACK p99 / librdkafka alone",
        value: |row| ratio(row, LIBRDKAFKA, ACK_P99),
        limit: AtMost(0.5),
    },
    Target {
        rows: &["cluster, delayed Kafka, 1,000/s", "cluster, delayed Kafka, 5,000/s"],
        name: "Latency p99 / other build",
        value: |row| ratio(row, OTHER_BUILD, P99),
        limit: AtMost(0.25),
    },
    Target {
        rows: &["cluster, three Kafka nodes, highest rate"],
        name: "Rate / other build",
        value: |row| ratio(row, OTHER_BUILD, HIGHEST_RATE).filter(|ratio| ratio.is_finite()),
        limit: AtLeast(10.0),
    },
    Target {
        rows: OPERATIONS,
        name: "CONNECT / QoS 1 exchange",
        value: |row| Some(own(row, CONNECT)? / own(row, QOS_1)?),
        limit: AtMost(1.5),
    },
    Target {
        rows: OPERATIONS,
        name: "SUBSCRIBE / QoS 1 exchange",
        value: |row| Some(own(row, SUBSCRIBE)? / own(row, QOS_1)?),
        limit: AtMost(2.0),
    },
    Target {
        rows: OPERATIONS,
        name: "QoS 2 exchange / QoS 1 exchange",
        value: |row| Some(own(row, QOS_2)? / own(row, QOS_1)?),
        limit: AtMost(6.0),
    },
    Target {
        rows: &["cluster, one Kafka node, QoS 2"],
        name: "Latency p50 of QoS 2 / QoS 1",
        value: |row| Some(own(row, QOS_2)? / own(row, QOS_1)?),
        limit: AtMost(10.0),
    },
    Target {
        rows: &["cluster, delayed Kafka, 10,000 sessions"],
        name: "Time / other build",
        value: |row| ratio(row, OTHER_BUILD, crate::fleet::CONNECTED),
        limit: AtMost(0.33),
    },
    Target {
        rows: &["delayed Kafka, direct bridge"],
        name: "PUBACK p99 / other build",
        value: |row| ratio(row, OTHER_BUILD, ACK_P99),
        limit: AtMost(0.33),
    },
    Target {
        rows: &["1,000/s, QoS 1, persistent"],
        name: "CPU at 1,000/s / other build",
        value: |row| ratio(row, OTHER_BUILD, standalone::CPU),
        limit: AtMost(0.6),
    },
    Target {
        rows: &["cluster, 50 pairs, QoS 0"],
        name: "CPU across two brokers / within one",
        value: |row| Some(1.0 / own(row, crate::cluster::EFFICIENCY)?),
        limit: AtMost(2.5),
    },
    Target {
        rows: &["one Kafka node, CPU"],
        name: "CPU at 1,000/s / other build",
        value: |row| ratio(row, OTHER_BUILD, CPU),
        limit: AtMost(0.6),
    },
    Target {
        rows: &["one Kafka node, CPU"],
        name: "CPU at rest, % of a core",
        value: |row| own(row, IDLE_CPU[1]),
        limit: AtMost(0.5),
    },
    Target {
        rows: FIXED_RATES,
        name: "(CPU - CPU with clean sessions) / librdkafka alone",
        value: |row| Some((own(row, CPU)? - own(row, CLEAN_CPU)?) / median(row, LIBRDKAFKA, CPU)?),
        limit: AtMost(1.0),
    },
    Target {
        rows: FIXED_RATES,
        name: "Latency p99 - librdkafka alone, ms",
        value: |row| Some(own(row, P99)? - median(row, LIBRDKAFKA, P99)?),
        limit: AtMost(2.0),
    },
    Target {
        rows: FIXED_RATES,
        name: "Kafka CPU / librdkafka alone",
        value: |row| ratio(row, LIBRDKAFKA, KAFKA_CPU),
        limit: AtMost(1.2),
    },
    Target {
        rows: &["cluster, persistent, 1,000/s", "cluster, persistent, 5,000/s"],
        name: "CPU of three brokers / one broker",
        value: |row| ratio(row, ONE_BROKER, CPU),
        limit: AtMost(1.5),
    },
    Target {
        rows: &["idle on Kafka"],
        name: "CPU with 16 partition groups, % of a core",
        value: |row| Some(own(row, IDLE_CPU[0])?.max(own(row, IDLE_CPU[1])?)),
        limit: AtMost(0.5),
    },
    Target {
        rows: &["50 pairs, QoS 1, on Kafka"],
        name: "CPU / librdkafka alone",
        value: |row| ratio(row, LIBRDKAFKA, CPU),
        limit: AtMost(1.5),
    },
    Target {
        rows: &["stream on Kafka"],
        name: "Append throughput / librdkafka alone",
        value: |row| ratio(row, LIBRDKAFKA, APPENDED),
        limit: AtLeast(0.67),
    },
    Target {
        rows: &["50 pairs, QoS 1"],
        name: "CPU / other build",
        value: |row| ratio(row, OTHER_BUILD, standalone::CPU),
        limit: AtMost(0.75),
    },
    Target {
        rows: &["50 pairs, QoS 0", "50 pairs, QoS 2"],
        name: "CPU / other build",
        value: |row| ratio(row, OTHER_BUILD, standalone::CPU),
        limit: AtMost(1.0),
    },
    Target {
        rows: &["5,000 idle connections"],
        name: "Memory per connection, KB",
        value: |row| Some(own(row, CONNECTION_BYTES)? / 1e3),
        limit: AtMost(2.0),
    },
    Target {
        rows: &["sustained QoS 2, persistent"],
        name: "Peak memory, MiB",
        value: |row| own(row, PEAK_MEMORY),
        limit: AtMost(100.0),
    },
];

fn median(row: &[Column], system: &str, measurement: &str) -> Option<f64> {
    Some(row.iter().find(|column| column.name == system)?.spread(measurement)?.median)
}

fn own(row: &[Column], measurement: &str) -> Option<f64> {
    median(row, TIDEMILL, measurement)
}

fn ratio(row: &[Column], baseline: &str, measurement: &str) -> Option<f64> {
    Some(own(row, measurement)? / median(row, baseline, measurement)?)
}

/// A table of the targets whose benchmarks ran. It is empty if there are none.
pub(crate) fn markdown(report: &Report) -> String {
    let mut text = String::new();
    for target in TARGETS {
        for row in report.rows.iter().filter(|row| target.rows.contains(&row.name.as_str())) {
            let value = (target.value)(&row.columns);
            let (limit, is_met) = match target.limit {
                AtMost(limit) => (format!("at most {limit}"), value.map(|value| value <= limit)),
                AtLeast(limit) => (format!("at least {limit}"), value.map(|value| value >= limit)),
            };
            let status = is_met.map_or("not measured", |is_met| if is_met { "met" } else { "missed" });
            let value = value.map(number).unwrap_or_default();
            text += &format!("| {} | {} | {value} | {limit} | {status} |\n", row.name, target.name);
        }
    }
    if !text.is_empty() {
        text.insert_str(0, "| Workload | Measurement | Result | Target | Status |\n|---|---|--:|---|---|\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Row;
    use crate::table::Figure;
    use clap::Parser;

    #[test]
    fn the_default_run_includes_the_benchmark_of_every_target() {
        let selection = crate::Arguments::parse_from(["bench"]).selection().unwrap();

        for row in TARGETS.iter().flat_map(|target| target.rows) {
            assert!(selection.contains(row), "{row}");
        }
    }

    #[test]
    fn a_target_is_met_missed_or_not_measured() {
        let tidemill = vec![Figure::new(CPU, 250.0), Figure::new(CLEAN_CPU, 70.0), Figure::new(P99, 9.0)];
        let baseline = vec![Figure::new(CPU, 200.0), Figure::new(P99, 6.0)];
        let columns = vec![Column::new(TIDEMILL, &[tidemill]), Column::new(LIBRDKAFKA, &[baseline])];
        let mut report = Report::default();
        report.rows.push(Row { name: FIXED_RATES[0].to_owned(), columns, ..Row::default() });

        let text = markdown(&report);

        for cells in ["0.90 | at most 1 | met", "3.00 | at most 2 | missed", "at most 1.2 | not measured"] {
            assert!(text.contains(cells), "{text}");
        }
    }
}
