//! The benchmarks of one broker with the embedded log, compared with other MQTT brokers.

use crate::Arguments;
use crate::broker_kind::BrokerKind;
use crate::competitors::Competitor;
use crate::pair::{Pace, Plan};
use crate::table::{Column, Figure, TIDEMILL, rotation};
use crate::{boot, drain, fan_in, fan_out, idle, many, offline, pairs, route, trie};
use anyhow::{Result, bail, ensure};
use std::time::{Duration, Instant};
use tidemill_e2e::subject::Subject;
use tidemill_e2e::usage;

const SESSIONS_AWAY: u32 = 100_000;
const IDLE_CONNECTIONS: u32 = 5_000;
const MANY: u32 = 1_000_000;
const MIB: f64 = 1024.0 * 1024.0;
const COMPETITOR_MIB_MAX: f64 = 4096.0;
/// The limit for one run, in addition to the duration of its traffic.
const COMPETITOR_TIMEOUT: Duration = Duration::from_secs(150);
pub(crate) const CONNECTION_BYTES: &str = "bytes per connection";
pub(crate) const PEAK_MEMORY: &str = "peak memory, MiB";
pub(crate) const CPU: &str = "broker CPU µs per message";

pub(crate) struct Row {
    pub(crate) name: &'static str,
    load: Load,
}

enum Load {
    /// 50 pairs, each with `window` messages in flight.
    Saturated {
        qos: u8,
        persistent: bool,
        window: u64,
    },
    /// 50 pairs that send `per_second` messages in total.
    Paced {
        qos: u8,
        persistent: bool,
        per_second: u32,
    },
    /// 50 saturated pairs with persistent sessions at QoS 2, for long enough to reach the peak memory.
    Sustained,
    /// 50 publishers that send `per_second` messages in total to one persistent session.
    FanIn {
        per_second: u32,
    },
    /// A persistent session returns to its backlog while live pairs run.
    Drain,
    /// Start with stored messages: the long backlog divided by `divisor`.
    Boot {
        divisor: u64,
    },
    /// Persistent sessions whose clients are away.
    Offline,
    /// 2 publishers, 100 subscribers each, 100 messages per second and publisher.
    FanOut,
    Idle,
    Subscriptions,
    Retained,
    /// No broker: only the trie of the core, and the routes of a publisher.
    Match,
}

impl Row {
    /// The competitors keep messages in memory, so the benchmarks of the log exclude them.
    pub(crate) fn has_competitors(&self) -> bool {
        !matches!(self.load, Load::Boot { .. } | Load::Sustained | Load::Match)
    }
}

pub(crate) const ROWS: [Row; 19] = [
    Row { name: "50 pairs, QoS 0", load: Load::Saturated { qos: 0, persistent: false, window: 100 } },
    Row { name: "50 pairs, QoS 1", load: Load::Saturated { qos: 1, persistent: false, window: 20 } },
    Row { name: "50 pairs, QoS 2", load: Load::Saturated { qos: 2, persistent: false, window: 20 } },
    Row {
        name: "50 pairs, QoS 1, persistent",
        load: Load::Saturated { qos: 1, persistent: true, window: 20 },
    },
    Row { name: "20,000/s, QoS 0", load: Load::Paced { qos: 0, persistent: false, per_second: 20_000 } },
    Row { name: "20,000/s, QoS 1", load: Load::Paced { qos: 1, persistent: false, per_second: 20_000 } },
    Row { name: "1,000/s, QoS 1", load: Load::Paced { qos: 1, persistent: false, per_second: 1_000 } },
    Row {
        name: "1,000/s, QoS 1, persistent",
        load: Load::Paced { qos: 1, persistent: true, per_second: 1_000 },
    },
    Row { name: "fan-in 20,000/s to one persistent session", load: Load::FanIn { per_second: 20_000 } },
    Row { name: "drain of a persistent session", load: Load::Drain },
    Row { name: "start with a short backlog", load: Load::Boot { divisor: 100 } },
    Row { name: "start with a long backlog", load: Load::Boot { divisor: 1 } },
    Row { name: "100,000 sessions away", load: Load::Offline },
    Row { name: "fan-out 2 to 200, 20,000/s", load: Load::FanOut },
    Row { name: "5,000 idle connections", load: Load::Idle },
    Row { name: "1,000,000 subscriptions", load: Load::Subscriptions },
    Row { name: "1,000,000 retained messages", load: Load::Retained },
    Row { name: "trie of 1,000,000 filters", load: Load::Match },
    Row { name: "sustained QoS 2, persistent", load: Load::Sustained },
];

/// All runs of one row, alternating between the brokers. Only a failure of this build is an error.
pub(crate) async fn measure(row: &Row, arguments: &Arguments) -> Result<Vec<Column>> {
    let runs = arguments.runs.unwrap_or(match row.load {
        Load::Saturated { .. } | Load::Paced { .. } | Load::FanIn { .. } | Load::Drain | Load::FanOut => 3,
        Load::Idle => 2,
        Load::Boot { .. } | Load::Sustained | Load::Offline | Load::Subscriptions | Load::Retained => 1,
        Load::Match => return Ok(vec![Column::new(TIDEMILL, &[matches()?])]),
    });
    let mut brokers = arguments.builds();
    if row.has_competitors() {
        let installed = Competitor::ALL.into_iter().filter(|competitor| competitor.program().is_some());
        brokers.extend(installed.map(BrokerKind::Competitor));
    }
    let mut columns: Vec<_> = brokers.iter().map(|kind| Column::new(kind.name(), &[])).collect();
    for index in (0..runs).flat_map(|run| rotation(run, brokers.len())) {
        let (kind, column) = (&brokers[index], &mut columns[index]);
        if column.failure.is_none() {
            match start_and_run(&row.load, kind, arguments).await {
                Ok(figures) => column.add(&figures),
                Err(error) if *kind == BrokerKind::Tidemill => return Err(error),
                Err(error) => column.failure = Some(format!("{error:#}")),
            }
        }
    }
    Ok(columns)
}

async fn start_and_run(load: &Load, kind: &BrokerKind, arguments: &Arguments) -> Result<Vec<Figure>> {
    let mut subject = kind.start(&[]).await?;
    let limits = enforce_limits(subject.pid()?, COMPETITOR_TIMEOUT + 2 * arguments.duration(2));
    tokio::select! {
        figures = run(load, &mut subject, arguments) => figures,
        Err(error) = limits, if matches!(kind, BrokerKind::Competitor(_)) => Err(error),
    }
}

/// Fails when the process exits, or exceeds its time or memory limit.
async fn enforce_limits(pid: u32, timeout: Duration) -> Result<()> {
    let started = Instant::now();
    while started.elapsed() < timeout {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let Ok(bytes) = usage::resident_bytes(pid) else { bail!("the broker exited") };
        ensure!(bytes / MIB < COMPETITOR_MIB_MAX, "the broker used more than {COMPETITOR_MIB_MAX} MiB");
    }
    bail!("the run did not finish within {} s", timeout.as_secs())
}

async fn run(load: &Load, subject: &mut Subject, arguments: &Arguments) -> Result<Vec<Figure>> {
    let duration = arguments.duration(2);
    match *load {
        Load::Saturated { qos, persistent, window } => {
            saturated(subject, plan(subject, qos, persistent, Pace::Window(window), duration)).await
        }
        Load::Paced { qos, persistent, per_second } => {
            let plan = plan(subject, qos, persistent, pairs::pace(per_second), duration);
            paced(subject, plan).await
        }
        Load::FanIn { per_second } => fan_in_of(subject, per_second, duration).await,
        Load::Drain => drain_of(subject, arguments.drain, duration).await,
        Load::Boot { divisor } => boot_of(subject, arguments.backlog / divisor).await,
        Load::Offline => {
            Ok(vec![Figure::new("bytes per session", offline::run(subject, SESSIONS_AWAY).await?)])
        }
        Load::FanOut => fan_out_of(subject, duration).await,
        Load::Idle => {
            let cost = idle::run(subject, IDLE_CONNECTIONS).await?;
            Ok(vec![
                Figure::new(CONNECTION_BYTES, cost.held_bytes),
                Figure::new("bytes per connection, 3 s after they left", cost.left_bytes),
            ])
        }
        Load::Subscriptions => {
            let cost = many::subscriptions(subject, MANY, 200_000).await?;
            Ok(vec![
                Figure::new("bytes each beyond the filter", cost.bytes_beyond_filter),
                Figure::new("broker CPU µs per PUBLISH to a new topic", cost.new_topic_micros),
                Figure::new("broker CPU µs per PUBLISH to the same topic", cost.same_topic_micros),
            ])
        }
        Load::Retained => {
            let cost = many::retained(subject, MANY, 200).await?;
            Ok(vec![
                Figure::new("bytes each beyond topic and payload", cost.bytes_beyond_message),
                Figure::new("broker CPU µs to keep one", cost.keep_micros),
                Figure::new("broker CPU µs to find ten by `a/+/b`", cost.search_micros),
                Figure::new("ms until the ten are there", cost.search_millis),
            ])
        }
        Load::Match => matches(),
        Load::Sustained => {
            let mut figures =
                saturated(subject, plan(subject, 2, true, Pace::Window(20), arguments.duration(30))).await?;
            figures.push(Figure::new(PEAK_MEMORY, usage::peak_bytes(subject.pid()?)? / MIB));
            Ok(figures)
        }
    }
}

fn matches() -> Result<Vec<Figure>> {
    let cost = trie::run(MANY, 200_000)?;
    let repeated = route::run(MANY, 10_000_000)?;
    Ok(vec![
        Figure::new("ns per match of a new topic, one filter found", cost.hit_nanos),
        Figure::new("ns per match of a new topic, none found", cost.miss_nanos),
        Figure::new("ns per look-up of one topic again and again", repeated.one_nanos),
        Figure::new("ns per look-up of a hundred topics in turn", repeated.hundred_nanos),
    ])
}

fn plan(subject: &Subject, qos: u8, persistent: bool, pace: Pace, duration: Duration) -> Plan {
    Plan { endpoint: subject.endpoint().clone(), qos, persistent, pace, payload_bytes: 64, duration }
}

async fn saturated(subject: &Subject, plan: Plan) -> Result<Vec<Figure>> {
    let seconds = plan.duration.as_secs_f64();
    let outcome = pairs::run(subject, plan).await?;
    Ok(vec![
        Figure::new(CPU, outcome.cpu_micros),
        Figure::new("messages per second", outcome.received / seconds),
    ])
}

/// Latencies of pairs at a fixed rate. With persistent sessions also the latency of PUBACK, and how often the broker
/// waited for the disk.
async fn paced(subject: &Subject, plan: Plan) -> Result<Vec<Figure>> {
    const SYNCS: &str = "tidemill_log_syncs_total";
    let persistent = plan.persistent;
    let syncs_before = subject.metric(SYNCS).await?;
    let outcome = pairs::run(subject, plan).await?;
    let mut figures = vec![
        Figure::new(CPU, outcome.cpu_micros),
        Figure::new("latency p50, µs", outcome.latencies.micros(50)),
        Figure::new("latency p99, µs", outcome.latencies.micros(99)),
        Figure::new("latency max, µs", outcome.latencies.micros(100)),
    ];
    if persistent {
        figures.push(Figure::new("PUBACK p50, µs", outcome.acks.micros(50)));
        figures.push(Figure::new("PUBACK p99, µs", outcome.acks.micros(99)));
        if let (Some(before), Some(after)) = (syncs_before, subject.metric(SYNCS).await?) {
            figures.push(Figure::new("syncs of the log per message", (after - before) / outcome.received));
        }
    }
    Ok(figures)
}

async fn fan_in_of(subject: &Subject, per_second: u32, duration: Duration) -> Result<Vec<Figure>> {
    let cost = fan_in::run(subject, per_second, duration).await?;
    Ok(vec![
        Figure::new(CPU, cost.cpu_micros),
        Figure::new("messages per second", cost.per_second),
        Figure::new("latency p50, µs", cost.latencies.micros(50)),
        Figure::new("latency p99, µs", cost.latencies.micros(99)),
    ])
}

async fn drain_of(subject: &Subject, messages: u64, duration: Duration) -> Result<Vec<Figure>> {
    let cost = drain::run(subject, messages, duration).await?;
    Ok(vec![
        Figure::new("messages per second", cost.per_second),
        Figure::new(CPU, cost.cpu_micros),
        Figure::new("live p50 before, µs", cost.before.micros(50)),
        Figure::new("live p99 before, µs", cost.before.micros(99)),
        Figure::new("live p50 meanwhile, µs", cost.meanwhile.micros(50)),
        Figure::new("live p99 meanwhile, µs", cost.meanwhile.micros(99)),
    ])
}

async fn boot_of(subject: &mut Subject, messages: u64) -> Result<Vec<Figure>> {
    let cost = boot::run(subject, messages).await?;
    Ok(vec![
        Figure::new("ms from start to CONNACK", cost.connack_millis),
        Figure::new("ms to the first message of a session", cost.first_message_millis),
        Figure::new(
            "stored bytes per message beyond topic, payload and publisher",
            cost.bytes_beyond_message,
        ),
        Figure::new("bytes written per byte stored", cost.written_per_stored),
        Figure::new("messages stored per second", cost.fill_per_second),
    ])
}

async fn fan_out_of(subject: &Subject, duration: Duration) -> Result<Vec<Figure>> {
    let interval = Duration::from_millis(10);
    let messages = u32::try_from(duration.as_millis() / interval.as_millis())?.max(1);
    let endpoints = vec![subject.endpoint().clone()];
    let plan =
        fan_out::Plan { endpoints, publishers: 2, subscribers: 100, interval, messages, payload_bytes: 64 };
    let cost = fan_out::run(plan, || subject.cpu_micros()).await?;
    Ok(vec![Figure::new("broker CPU µs per delivery", cost)])
}
