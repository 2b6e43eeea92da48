//! `tidemill bench`: runs the load generator against MQTT listeners.

mod report;
mod servers;

use crate::Context;
use crate::error::{Error, Exit, Result};
use crate::format::parse_duration;
use crate::interrupt::CLEANUP_MAX;
use clap::value_parser;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_load::client::{Client, Denied, Server};
use tidemill_load::pair::{Pace, Pair, Plan};
use tidemill_load::totals::Totals;
use tokio::task::JoinSet;

const PARALLEL_CONNECTS: usize = 16;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tidemill bench
  tidemill bench mqtt://broker:1883 --pairs 100 --rate 10000 --persistent --duration 1m
  tidemill bench mqtts://broker:8883 --username load --password-file load.password")]
pub(crate) struct Args {
    #[command(flatten)]
    servers: servers::Servers,
    /// Number of publishers. Each has its own topic and subscriber
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(1..=25_000))]
    pairs: u32,
    /// Messages per second of all publishers together
    #[arg(long, default_value_t = 1_000, value_parser = value_parser!(u32).range(1..=10_000_000))]
    rate: u32,
    /// Publish as fast as possible, with this many messages in flight for each pair
    #[arg(long, conflicts_with = "rate", value_parser = value_parser!(u64).range(1..=10_000))]
    window: Option<u64>,
    /// QoS of the messages and subscriptions
    #[arg(long, short, default_value_t = 1, value_parser = value_parser!(u8).range(0..=2))]
    qos: u8,
    /// Use persistent sessions, so that messages at QoS 1 and 2 are stored
    #[arg(long)]
    persistent: bool,
    /// Payload size
    #[arg(long, value_name = "BYTES", default_value_t = 64, value_parser = value_parser!(u32).range(16..=16 << 20))]
    size: u32,
    /// How long to publish
    #[arg(long, default_value = "10s", value_parser = parse_duration)]
    duration: Duration,
    /// Latency above which a message counts as late
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_duration)]
    late: Duration,
    /// How long to wait for outstanding messages when nothing arrives
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    wait: Duration,
    /// Start of the topics and client IDs
    #[arg(long, default_value = "bench", value_parser = parse_prefix)]
    prefix: String,
}

fn parse_prefix(text: &str) -> Result<String, String> {
    let is_valid = text.len() <= 1_000 && !text.starts_with('$') && !text.contains(['+', '#']);
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected at most 1000 bytes, without wildcards or a leading $".into())
}

impl Args {
    fn plans(&self, servers: &[Server]) -> Vec<Plan> {
        let run = format!("{:08x}", RandomState::new().hash_one(0) >> 32);
        let plan = |number: u32| {
            let client = |role, index: u32, persistent| Client {
                server: servers[index as usize % servers.len()].clone(),
                id: format!("{}-{run}-{role}{number}", self.prefix),
                persistent,
            };
            Plan {
                publisher: client('p', number, self.persistent && self.qos == 2),
                subscriber: client('s', number + 1, self.persistent),
                topic: format!("{}/{run}/{number}", self.prefix),
                qos: self.qos,
                subscription_qos: self.qos,
                pace: self
                    .window
                    .map_or(Pace::Every(Duration::from_secs(self.pairs.into()) / self.rate), Pace::Window),
                offset: Duration::from_secs(number.into()) / self.rate,
                payload_bytes: self.size as usize,
                duration: self.duration,
                wait: self.wait,
                stop: Default::default(),
            }
        };
        (0..self.pairs).map(plan).collect()
    }
}

pub(crate) async fn run(args: Args, context: &Context) -> Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If the limit stays too low, a connection fails with that cause.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let (servers, _forwards) = context.interrupt.cancels(args.servers.resolve(context)).await?;
    let (plans, mut pairs) = (args.plans(&servers), Vec::new());
    let mut result = Err(Exit::Interrupted.into());
    let work = async {
        let connected = context.interrupt.cancels(connect(&plans, &mut pairs, context)).await;
        let count = pairs.len();
        result = match connected {
            Ok(()) => measure(&args, &plans, pairs, context).await,
            Err(error) => Err(error),
        };
        let started = &plans[..plans.len().min(count + PARALLEL_CONNECTS)];
        delete_sessions(started, &servers).await.err().filter(|_| count > 0).map(|error| format!("{error:#}"))
    };
    let before_exit = async {
        context.interrupt.received().await;
        tokio::time::sleep(CLEANUP_MAX.saturating_sub(Duration::from_secs(1))).await;
    };
    let failure = tokio::select! {
        failure = Box::pin(work) => failure,
        () = before_exit, if args.persistent => Some("the time limit after Ctrl-C is reached".to_owned()),
    };
    if let Some(cause) = failure {
        context.out.warn(&format!("cannot delete the sessions that start with {:?}: {cause}", args.prefix));
    }
    result
}

/// If a server fails, its sessions are deleted through another one.
async fn delete_sessions(plans: &[Plan], servers: &[Server]) -> anyhow::Result<()> {
    for (index, own) in servers.iter().enumerate() {
        let mut result = Ok(());
        for server in servers.iter().cycle().skip(index).take(servers.len()) {
            let clients = plans
                .iter()
                .flat_map(|plan| [&plan.subscriber, &plan.publisher])
                .filter(|client| client.server.host == own.host && client.server.port == own.port)
                .map(|client| Ok(Client { server: server.clone(), ..client.clone() }));
            result = stream::iter(clients)
                .try_for_each_concurrent(PARALLEL_CONNECTS, Client::delete_session)
                .await;
            if result.is_ok() {
                break;
            }
        }
        result?;
    }
    Ok(())
}

fn connection_failed(error: &anyhow::Error) -> Error {
    let tls = error
        .downcast_ref::<std::io::Error>()
        .and_then(|error| error.get_ref()?.downcast_ref::<rustls::Error>());
    let (exit, remedy) = match tls {
        Some(rustls::Error::InvalidCertificate(_)) => (
            Exit::Denied,
            "Pass the CA of the listener with --ca-file. Use a host name from its certificate.",
        ),
        Some(rustls::Error::AlertReceived(_)) => (Exit::Denied, "Check --cert-file and --key-file."),
        None if error.is::<Denied>() => (
            Exit::Denied,
            "Check --username and --password-file. The user needs access to the topics below --prefix.",
        ),
        Some(_) | None => (
            Exit::Unreachable,
            "Check the address and the connection limits. A TLS listener requires an mqtts address.",
        ),
    };
    Error::new(exit, format!("{error:#}")).remedy(remedy)
}

async fn connect(plans: &[Plan], pairs: &mut Vec<Pair>, context: &Context) -> Result<()> {
    let progress = context.out.progress();
    let mut connecting = stream::iter(plans.iter().cloned()).map(Pair::connect).buffered(PARALLEL_CONNECTS);
    while let Some(pair) = connecting.next().await {
        pairs.push(pair.map_err(|error| connection_failed(&error))?);
        progress.set(&format!("connected {} of {} pairs", pairs.len(), plans.len()));
    }
    Ok(())
}

async fn measure(args: &Args, plans: &[Plan], pairs: Vec<Pair>, context: &Context) -> Result<()> {
    let (totals, started) = (Arc::new(Mutex::new(Totals::default())), Instant::now());
    // An error aborts the other pairs. Otherwise they would recreate their deleted sessions.
    let mut running = JoinSet::new();
    for pair in pairs {
        let (totals, late) = (Arc::clone(&totals), args.late);
        running.spawn(pair.run(move |observation| totals.lock().add(observation, late)));
    }
    let (progress, mut ticks) = (context.out.progress(), tokio::time::interval(Duration::from_millis(500)));
    loop {
        tokio::select! {
            result = running.join_next() => match result {
                Some(result) => result.map_err(anyhow::Error::from)??,
                None => break,
            },
            () = context.interrupt.received(), if !plans[0].stop.is_cancelled() => {
                plans.iter().for_each(|plan| plan.stop.cancel());
            }
            _ = ticks.tick() => {
                let Totals { published, received, .. } = *totals.lock();
                progress.set(&format!("{} s: {published} published, {received} received", started.elapsed().as_secs()));
            }
        }
    }
    drop(progress);
    let totals = totals.lock().clone();
    report::print(args, &totals, started.elapsed(), plans[0].stop.is_cancelled(), &context.out)
}
