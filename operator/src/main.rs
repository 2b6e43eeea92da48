//! The operator's binary.

use anyhow::Context;
use clap::{Args, Parser, Subcommand};
use futures::FutureExt;
use kube::Client;
use kube::runtime::events::{Recorder, Reporter};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::input_file;
use tidemill_contract::tls_error::readable;
use tidemill_contract::yaml::parse_config;
use tidemill_operator::admin::{Readiness, listen, router};
use tidemill_operator::api_client;
use tidemill_operator::clients::aws_identity::IdentityGrant;
use tidemill_operator::clients::kafka::KafkaObserver;
use tidemill_operator::controller::platform::Platform;
use tidemill_operator::controller::{self, Scope, reconcile};
use tidemill_operator::election::Election;
use tidemill_operator::installation;
use tidemill_operator::leases::{History, create_leases, leases_of};
use tidemill_operator::metrics::Metrics;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{info, warn};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Time for running reconciles after SIGTERM. The leader election Lease is valid for at least 5 s more.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
const DETECT_PAUSE: Duration = Duration::from_secs(2);

/// The Tidemill operator for Kubernetes. It reconciles MqttCluster and MqttUser resources.
#[derive(Debug, Parser)]
#[command(version = env!("VERSION_AND_COMMIT"))]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the operator until it receives SIGTERM or SIGINT.
    Run(RunArguments),
    /// Check that the CustomResourceDefinitions are installed and that an operator is the leader.
    Check {
        /// Check only this namespace. Can be repeated. Default: all namespaces.
        #[arg(long = "watch-namespace", value_name = "NS")]
        watch_namespaces: Vec<String>,
        /// Name of the operator's Lease.
        #[arg(long, value_name = "NAME")]
        leader_election_lease: String,
    },
    /// Print the CustomResourceDefinitions as YAML.
    Crds,
    /// Create the Kubernetes Leases for a cluster that runs without an MqttCluster resource.
    Leases {
        /// Path of the brokers' config file.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// Comma-separated member names of all brokers.
        #[arg(long, value_name = "A,B,C", value_delimiter = ',', required = true)]
        members: Vec<String>,
        /// Let brokers claim the partition groups immediately. Use this only if no broker of the cluster has ever run.
        #[arg(long)]
        new_cluster: bool,
    },
}

#[derive(Debug, Args)]
struct RunArguments {
    /// Watch only this namespace. Can be repeated. Default: all namespaces.
    #[arg(long = "watch-namespace", value_name = "NS")]
    watch_namespaces: Vec<String>,
    /// Reconcile only the clusters whose label tidemill.dev/operator-class has this value. Default: the clusters
    /// without that label.
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    class: Option<String>,
    /// Broker image for new clusters that do not set spec.image.
    #[arg(long, value_name = "IMAGE", default_value = concat!("localhost/tidemill-broker:", env!("CARGO_PKG_VERSION")))]
    broker_image: String,
    /// Allow an additional volume type in spec.pod.volumes, such as csi. Can be repeated. The types configMap,
    /// secret, emptyDir and downwardAPI are always allowed.
    #[arg(long = "extra-volume-type", value_name = "TYPE")]
    extra_volume_types: Vec<String>,
    /// Use the operator's own AWS identity for these MSK bootstrap servers, for clusters in the namespace NS. Can be
    /// repeated.
    #[arg(long, value_name = "NS=SERVERS")]
    aws_identity_for: Vec<IdentityGrant>,
    /// Reconcile only while this process holds the Lease NAME in its own namespace. Default: no leader election.
    #[arg(long, value_name = "NAME")]
    leader_election_lease: Option<String>,
    /// Listen address for /healthz, /readyz and /metrics.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:8080")]
    admin: SocketAddr,
}

fn main() -> anyhow::Result<()> {
    // Chosen here, because rustls has no default as soon as a dependency enables a second provider.
    rustls::crypto::ring::default_provider()
        .install_default()
        .map_err(|_| anyhow::anyhow!("another TLS provider is already installed"))?;
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    match arguments.command {
        Command::Crds => {
            print!("{}---\n{}", tidemill_crds::mqtt_cluster_yaml(), tidemill_crds::mqtt_user_yaml());
            Ok(())
        }
        Command::Run(arguments) => {
            start_logging()?;
            let outcome = runtime.block_on(run(arguments));
            // A blocking call to Kafka must not delay the exit.
            runtime.shutdown_background();
            outcome
        }
        Command::Check { watch_namespaces, leader_election_lease } => runtime.block_on(async {
            let scopes = Scope::of_namespaces(&watch_namespaces);
            installation::check(&api_client::create().await?, &scopes, &leader_election_lease).await?;
            println!("the CustomResourceDefinitions are installed, and an operator is the leader");
            Ok(())
        }),
        Command::Leases { config, members, new_cluster } => {
            let history = if new_cluster { History::New } else { History::Unknown };
            runtime.block_on(make_leases(&config, &members, history))
        }
    }
}

/// Writes plain lines to a terminal and JSON lines to anything else.
fn start_logging() -> anyhow::Result<()> {
    use std::io::IsTerminal;
    let directives = std::env::var("TIDEMILL_LOG").unwrap_or_else(|_| "info".to_owned());
    let filter = tracing_subscriber::EnvFilter::builder()
        .parse(&directives)
        .context("TIDEMILL_LOG is not a valid log filter")?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // Whoever reads the log can go away, and by default each line would then be a panic that nobody can read.
        .log_internal_errors(false);
    if std::io::stderr().is_terminal() {
        builder.init();
    } else {
        builder.json().flatten_event(true).init();
    }
    Ok(())
}

async fn run(arguments: RunArguments) -> anyhow::Result<()> {
    let mut terminated = std::pin::pin!(termination()?);
    let scopes = Scope::of_namespaces(&arguments.watch_namespaces);
    let client = api_client::create().await?;
    let election = match arguments.leader_election_lease.clone() {
        // With its own connections, so that it does not have to try the dead ones of the reconciles.
        Some(lease) => Some(Election::new(api_client::create().await?, lease, identity()?)),
        None => None,
    };
    let metrics = Arc::new(Metrics::new()?);
    let readiness = Arc::new(Readiness::waiting_for(scopes.len()));
    let listener =
        listen(arguments.admin).with_context(|| format!("cannot listen on {}", arguments.admin))?;
    let admin = listener.local_addr()?;
    let (stop, stopping) = watch::channel(false);
    let mut tasks = JoinSet::new();
    let server = axum::serve(listener, router(metrics.clone(), readiness.clone()))
        .with_graceful_shutdown(stopped(stopping.clone()));
    tasks.spawn(async move {
        if let Err(error) = server.await {
            tracing::error!(%error, "admin port failed");
        }
    });
    let work = async {
        let platform = detect_platform(&client).await;
        info!(version = env!("CARGO_PKG_VERSION"), %admin, ?scopes, ?platform, "operator started");
        let leadership = match &election {
            Some(election) => election.keep(election.acquire(&readiness).await).left_future(),
            None => std::future::pending().right_future(),
        };
        let context = build_context(&arguments, client, platform, metrics).await;
        for scope in scopes {
            let (class, shutdown) = (arguments.class.clone(), stopped(stopping.clone()));
            tasks.spawn(controller::run(scope, class, context.clone(), readiness.clone(), shutdown));
        }
        tokio::select! {
            lost = leadership => anyhow::Error::new(lost),
            // A task that ends by itself or panics ends the process, because nobody would notice half an operator.
            ended = tasks.join_next() => match ended {
                Some(Err(panic)) => anyhow::Error::new(panic),
                Some(Ok(())) | None => anyhow::anyhow!("an operator task exited unexpectedly"),
            },
        }
    };
    tokio::select! {
        () = &mut terminated => {}
        failure = Box::pin(work) => return Err(failure),
    }
    info!("operator stopping");
    stop.send_replace(true);
    let finished = async { while tasks.join_next().await.is_some() {} };
    // Every write of a reconcile is idempotent, so the next leader repeats one that is cancelled here.
    let _ = tokio::time::timeout(STOP_TIMEOUT, finished).await;
    tasks.shutdown().await;
    if let Some(election) = &election {
        election.release().await;
    }
    Ok(())
}

async fn build_context(
    arguments: &RunArguments,
    client: Client,
    platform: Platform,
    metrics: Arc<Metrics>,
) -> Arc<reconcile::Context> {
    let reporter =
        Reporter { controller: "tidemill-operator".to_owned(), instance: std::env::var("POD_NAME").ok() };
    Arc::new(reconcile::Context {
        recorder: Recorder::new(client.clone(), reporter),
        client,
        kafka: KafkaObserver::new(arguments.aws_identity_for.clone())
            .with_api_authorities(api_client::authorities().await),
        default_image: arguments.broker_image.clone(),
        extra_volume_types: arguments.extra_volume_types.clone(),
        platform,
        hashing: tokio::sync::Semaphore::new(1),
        user_secrets: Default::default(),
        metrics,
    })
}

/// Waits for the API server. Exiting instead would add the kubelet's back-off of up to 5 minutes to an outage.
async fn detect_platform(client: &Client) -> Platform {
    loop {
        match Platform::detect(client).await {
            Ok(platform) => return platform,
            Err(error) => warn!(error = readable(error), "cannot query the Kubernetes API server; retrying"),
        }
        tokio::time::sleep(DETECT_PAUSE).await;
    }
}

/// The name of this process in the leader election. A restarted container keeps it, and need not wait for the Lease.
fn identity() -> anyhow::Result<String> {
    if let Some(pod) = std::env::var("POD_NAME").ok().filter(|pod| !pod.is_empty()) {
        return Ok(pod);
    }
    let random = ring::rand::generate(&ring::rand::SystemRandom::new())
        .map_err(|_| anyhow::anyhow!("cannot get random numbers from the operating system"))?;
    Ok(format!("process-{:016x}", u64::from_le_bytes(random.expose())))
}

async fn stopped(mut stopping: watch::Receiver<bool>) {
    // An error means that the sender is dropped, which also ends the operator.
    let _ = stopping.wait_for(|stop| *stop).await;
}

fn termination() -> anyhow::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

async fn make_leases(file: &Path, members: &[String], history: History) -> anyhow::Result<()> {
    let bytes = input_file::read_once(file, input_file::LARGE)
        .with_context(|| format!("cannot read {}", file.display()))?;
    let config = tidemill_contract::text::decode(&bytes)
        .map_err(anyhow::Error::msg)
        .and_then(|text| parse_config(&text).map_err(anyhow::Error::msg))
        .with_context(|| format!("invalid config file {}", file.display()))?;
    config.check().with_context(|| format!("invalid config file {}", file.display()))?;
    let leases = leases_of(&config, members, history)?;
    let client = api_client::create().await?;
    let namespace =
        config.membership.namespace.clone().unwrap_or_else(|| client.default_namespace().to_owned());
    create_leases(&client, &namespace, &leases).await?;
    println!("{} leases of cluster {} exist in namespace {namespace}", leases.len(), config.cluster.0);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_version_line_has_the_name_the_version_and_the_commit() {
        let expected = concat!("tidemill-operator ", env!("VERSION_AND_COMMIT"), "\n");

        assert_eq!(Arguments::command().render_version(), expected);
    }
}
