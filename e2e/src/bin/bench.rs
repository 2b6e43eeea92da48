//! `make bench`: Tidemill and mosquitto side by side on this machine. Prints figures and asserts nothing about time,
//! but a message that is lost, repeated or out of order ends it with an error. docs/contributing/benchmarks.md explains
//! the rows.

mod bench {
    pub(crate) mod bridge;
    pub(crate) mod scripts;
}

use anyhow::{Context, Result, bail, ensure};
use bench::{bridge, scripts};
use clap::Parser;
use std::path::PathBuf;
use std::time::Duration;
use tidemill_e2e::bench::pair::{Pace, Plan};
use tidemill_e2e::bench::subject::{BrokerKind, Subject};
use tidemill_e2e::bench::table::{Figure, head, lines, order};
use tidemill_e2e::bench::{
    boot, cluster, doors, drain, fan_in, fan_out, idle, many, offline, on_kafka, pairs, process, route,
    scale, stores, streams, trie,
};
use tidemill_e2e::kafka::{KafkaCluster, Reach, Settings};

/// The broker's allocator, so that the rows without a broker are comparable.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures Tidemill and mosquitto in the same run and prints a table in Markdown.
#[derive(Parser)]
struct Arguments {
    /// Only rows whose name contains this; with `$` at its end, whose name ends with it. Rows of a cluster need a
    /// Kubernetes API, and are chosen only by a text that begins with "cluster" or "store". The row "scale" also needs
    /// one, and runs only with `--only scale`.
    #[arg(long, default_value = "")]
    only: String,
    /// Runs of each row; each is on a new process, with the brokers in turn, but those of a cluster share theirs
    /// [default: 3, fewer of the long rows].
    #[arg(long)]
    runs: Option<u32>,
    /// How long a run of traffic lasts.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Messages that one session misses and then drains.
    #[arg(long, default_value_t = 500_000)]
    drain: u64,
    /// Stored messages of the long backlog and of the takeover; the short backlog has a hundredth of them.
    #[arg(long, default_value_t = 5_000_000)]
    backlog: u64,
    /// Another build of the broker, to be measured instead of mosquitto.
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
    child: Option<Child>,
}

#[derive(clap::Subcommand)]
enum Child {
    /// The clients of one broker in the benchmark "scale", which starts these processes itself.
    #[command(hide = true)]
    ScaleLoad(scale::load::Plan),
}

impl Arguments {
    /// Both brokers, in the order of their columns.
    fn brokers(&self) -> [BrokerKind; 2] {
        let other = self.beside.clone().map_or(BrokerKind::Mosquitto, BrokerKind::OtherBuild);
        [BrokerKind::Tidemill, other]
    }

    /// What is measured beside this build under `load`.
    fn other(&self, load: &Load) -> &'static str {
        match self.beside {
            Some(_) => "other build",
            None if load.is_on_kafka() => "librdkafka alone",
            None => "mosquitto",
        }
    }

    fn chooses(&self, row: &str) -> bool {
        let is_allowed =
            |prefix| self.only.is_empty() || self.only.starts_with(prefix) || !row.starts_with(prefix);
        format!("{row}$").contains(&self.only) && is_allowed("cluster") && is_allowed("store")
    }

    async fn kafka(&self) -> Result<Kafka> {
        if let Some(servers) = self.kafka.clone() {
            return Ok(Kafka { servers, _own: None });
        }
        let own = KafkaCluster::start(Settings { reach: Reach::Direct, ..Settings::default() }).await?;
        Ok(Kafka { servers: own.bootstrap_servers(), _own: Some(own) })
    }
}

/// The Kafka of one row.
struct Kafka {
    servers: String,
    _own: Option<KafkaCluster>,
}

const SESSIONS_AWAY: u32 = 100_000;
const IDLE_CONNECTIONS: u32 = 5_000;
const MANY: u32 = 1_000_000;
const CPU: &str = "broker CPU µs per message";

struct Row {
    name: &'static str,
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
    /// 50 pairs of persistent sessions whose log is in Kafka, beside Kafka's client library alone.
    OnKafka {
        /// Messages in total; `None`: as fast as 20 in flight per pair allow.
        per_second: Option<u32>,
    },
    /// A new owner opens a group in Kafka with many absent sessions and the long backlog.
    Takeover,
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

impl Load {
    fn is_on_kafka(&self) -> bool {
        matches!(self, Self::OnKafka { .. } | Self::Takeover)
    }
}

const ROWS: [Row; 22] = [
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
    Row { name: "50 pairs, QoS 1, on Kafka", load: Load::OnKafka { per_second: None } },
    Row { name: "5,000/s, QoS 1, on Kafka", load: Load::OnKafka { per_second: Some(5_000) } },
    Row { name: "1,000/s, QoS 1, on Kafka", load: Load::OnKafka { per_second: Some(1_000) } },
    Row { name: "takeover of 100,000 sessions on Kafka", load: Load::Takeover },
];

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    ensure!((0.5..=600.0).contains(&arguments.seconds), "--seconds is between 0.5 and 600");
    process::raise_descriptor_limit()?;
    if let Some(Child::ScaleLoad(plan)) = arguments.child {
        return scale::load::serve(plan).await;
    }
    if arguments.only == scale::ROW {
        let figures = scale::run(arguments.scale, &arguments.kafka().await?.servers).await?;
        println!("{}\n{}", head(None), lines(scale::ROW, &[figures], &[]));
        return Ok(());
    }
    let mut last_head = String::new();
    let mut begin_table = |head: String| {
        if head != last_head {
            println!("\n{head}");
            last_head = head;
        }
    };
    for row in ROWS.iter().filter(|row| arguments.chooses(row.name)) {
        begin_table(head(Some(arguments.other(&row.load))));
        println!("{}", measure(row, &arguments).await.with_context(|| row.name)?);
    }
    for row in doors::ROWS.iter().filter(|row| arguments.chooses(row.name)) {
        begin_table(head(Some("mosquitto")));
        let (runs, duration) = (arguments.runs.unwrap_or(3), Duration::from_secs_f64(arguments.seconds));
        println!("{}", row.measure(runs, duration).await.with_context(|| row.name)?);
    }
    for row in streams::ROWS.iter().filter(|row| arguments.chooses(row.name)) {
        begin_table(head(row.other));
        let kafka = if row.is_on_kafka() { Some(arguments.kafka().await?) } else { None };
        let servers = kafka.as_ref().map(|kafka| kafka.servers.as_str());
        println!("{}", row.measure(arguments.streams, arguments.runs, servers).await.context(row.name)?);
    }
    let mut bridges = bridge::Suite::new(arguments.kafka.clone(), arguments.bridges);
    for row in bridge::ROWS.iter().filter(|row| arguments.chooses(row.name)) {
        begin_table(head(Some(row.baseline)));
        let (runs, duration) = (arguments.runs.unwrap_or(3), Duration::from_secs_f64(arguments.seconds));
        println!("{}", Box::pin(bridges.measure(row, runs, duration)).await.context(row.name)?);
    }
    drop(bridges);
    for row in cluster::ROWS.iter().filter(|row| arguments.chooses(row.name)) {
        begin_table(head(None));
        let (kafka, duration) = (arguments.kafka().await?, Duration::from_secs_f64(arguments.seconds));
        let runs = row.measure(&kafka.servers, arguments.runs, duration).await.with_context(|| row.name)?;
        println!("{}", lines(row.name, &runs, &[]));
    }
    for row in stores::ROWS.iter().filter(|row| arguments.chooses(row.name)) {
        begin_table(head(None));
        let (runs, duration) = (arguments.runs.unwrap_or(3), Duration::from_secs_f64(arguments.seconds));
        println!("{}", lines(row.name, &row.measure(runs, duration).await.context(row.name)?, &[]));
    }
    for (name, file) in scripts::ROWS.into_iter().filter(|(name, _)| arguments.chooses(name)) {
        println!("\n{name}:\n");
        scripts::run(file, arguments.beside.as_deref()).await.context(name)?;
    }
    Ok(())
}

/// All runs of one row, alternating between the brokers.
async fn measure(row: &Row, arguments: &Arguments) -> Result<String> {
    if let Load::Match = row.load {
        return Ok(lines(row.name, &[matches()?], &[]));
    }
    let kafka = if row.load.is_on_kafka() { Some(arguments.kafka().await?) } else { None };
    let servers = kafka.as_ref().map(|kafka| kafka.servers.as_str());
    let runs = arguments.runs.unwrap_or(match row.load {
        Load::Saturated { .. }
        | Load::Paced { .. }
        | Load::OnKafka { .. }
        | Load::FanIn { .. }
        | Load::Drain
        | Load::FanOut => 3,
        Load::Idle => 2,
        Load::Boot { .. }
        | Load::Takeover
        | Load::Offline
        | Load::Subscriptions
        | Load::Retained
        | Load::Match => 1,
    });
    let mut figures = [const { Vec::new() }; 2];
    let brokers = arguments.brokers();
    for number in 0..runs {
        for column in order(number) {
            let kind = &brokers[column];
            // mosquitto keeps messages in memory, so it has no backlog to start with.
            if matches!(row.load, Load::Boot { .. } | Load::Takeover) && *kind == BrokerKind::Mosquitto {
                continue;
            }
            let figure = match (&row.load, servers) {
                (Load::OnKafka { per_second }, Some(servers)) => {
                    on_kafka::pairs(kind, servers, *per_second, Duration::from_secs_f64(arguments.seconds))
                        .await
                }
                (Load::Takeover, Some(servers)) => {
                    on_kafka::takeover(kind, servers, SESSIONS_AWAY, arguments.backlog).await
                }
                (load, _) => run(load, &mut Subject::start(kind, &[]).await?, arguments).await,
            };
            figures[column].push(figure.with_context(|| format!("{kind:?}"))?);
        }
    }
    let [tidemill, other] = figures;
    Ok(lines(row.name, &tidemill, &other))
}

async fn run(load: &Load, subject: &mut Subject, arguments: &Arguments) -> Result<Vec<Figure>> {
    let duration = Duration::from_secs_f64(arguments.seconds);
    match *load {
        Load::Saturated { qos, persistent, window } => {
            let plan = plan(subject, qos, persistent, Pace::Window(window), duration);
            let outcome = pairs::run(subject, plan).await?;
            Ok(vec![
                Figure::new(CPU, outcome.cpu_micros),
                Figure::new("messages per second", outcome.received / duration.as_secs_f64()),
            ])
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
                Figure::new("bytes per connection", cost.held_bytes),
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
        Load::OnKafka { .. } | Load::Takeover => bail!("this row needs a Kafka"),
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
