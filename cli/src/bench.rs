//! `tidemill bench`: runs the load generator against MQTT listeners.

mod report;
mod servers;

use crate::Context;
use crate::error::{Error, Exit, Result};
use crate::format::parse_duration;
use clap::value_parser;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::hash::{BuildHasher, RandomState};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_load::client::{Client, Server};
use tidemill_load::pair::{Pace, Pair, Plan};
use tidemill_load::totals::Totals;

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
    let connected = context.interrupt.cancels(connect(&plans, &mut pairs, context)).await;
    let count = pairs.len();
    let result = async {
        connected?;
        measure(&args, &plans, pairs, context).await
    }
    .await;
    let clients =
        plans.into_iter().take(count + PARALLEL_CONNECTS).flat_map(|plan| [plan.subscriber, plan.publisher]);
    let deleted = stream::iter(clients)
        .map(Ok)
        .try_for_each_concurrent(PARALLEL_CONNECTS, Client::delete_session)
        .await;
    if let Err(error) = deleted
        && count > 0
    {
        context.out.warn(&format!("cannot delete the sessions that start with {:?}: {error:#}", args.prefix));
    }
    result
}

async fn connect(plans: &[Plan], pairs: &mut Vec<Pair>, context: &Context) -> Result<()> {
    let progress = context.out.progress();
    let mut connecting = stream::iter(plans.iter().cloned()).map(Pair::connect).buffered(PARALLEL_CONNECTS);
    while let Some(pair) = connecting.next().await {
        pairs.push(pair.map_err(|error| {
            Error::new(Exit::Unreachable, format!("{error:#}"))
                .remedy("Check the MQTT address, --username and --password-file. The user needs access to the topics below --prefix.")
        })?);
        progress.set(&format!("connected {} of {} pairs", pairs.len(), plans.len()));
    }
    Ok(())
}

async fn measure(args: &Args, plans: &[Plan], pairs: Vec<Pair>, context: &Context) -> Result<()> {
    let (totals, started) = (Arc::new(Mutex::new(Totals::default())), Instant::now());
    let mut running = pin!(try_join_all(pairs.into_iter().map(|pair| {
        let (totals, late) = (Arc::clone(&totals), args.late);
        let task = tokio::spawn(pair.run(move |observation| totals.lock().add(observation, late)));
        async { task.await? }
    })));
    let (progress, mut ticks) = (context.out.progress(), tokio::time::interval(Duration::from_millis(500)));
    loop {
        tokio::select! {
            result = &mut running => break drop(result?),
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
    report::print(args, &totals, started.elapsed(), &context.out)
}
