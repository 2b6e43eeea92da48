//! The operator's binary.

use anyhow::Context;
use clap::{Parser, Subcommand};
use kube::runtime::events::{Recorder, Reporter};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidemill_contract::config::Config;
use tidemill_operator::admin::{Readiness, listen, router};
use tidemill_operator::api_client;
use tidemill_operator::clients::kafka::KafkaObserver;
use tidemill_operator::controller::platform::Platform;
use tidemill_operator::controller::{self, Scope, reconcile};
use tidemill_operator::leases::{History, create_leases, leases_of};
use tidemill_operator::metrics::Metrics;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::info;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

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
    Run {
        /// Watch only this namespace. Can be repeated. Default: all namespaces.
        #[arg(long = "watch-namespace", value_name = "NS")]
        watch_namespaces: Vec<String>,
        /// Broker image for new clusters that do not set spec.image.
        #[arg(
            long,
            value_name = "IMAGE",
            default_value = concat!("tidemill/broker:", env!("CARGO_PKG_VERSION"))
        )]
        broker_image: String,
        /// Allow an additional volume type in spec.pod.volumes, such as csi. Can be repeated. The types configMap,
        /// secret, emptyDir and downwardAPI are always allowed.
        #[arg(long = "extra-volume-type", value_name = "TYPE")]
        extra_volume_types: Vec<String>,
        /// Listen address for /healthz, /readyz and /metrics.
        #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:8080")]
        admin: SocketAddr,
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
        Command::Run { watch_namespaces, broker_image, extra_volume_types, admin } => {
            start_logging()?;
            runtime.block_on(run(watch_namespaces, broker_image, extra_volume_types, admin))
        }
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

async fn run(
    watch_namespaces: Vec<String>,
    broker_image: String,
    extra_volume_types: Vec<String>,
    admin: SocketAddr,
) -> anyhow::Result<()> {
    let scopes: Vec<_> = match watch_namespaces.is_empty() {
        true => vec![Scope::AllNamespaces],
        false => watch_namespaces.into_iter().map(Scope::Namespace).collect(),
    };
    let client = api_client::create().await?;
    let platform = Platform::detect(&client).await.context("cannot query the Kubernetes API server")?;
    let metrics = Arc::new(Metrics::new()?);
    let readiness = Arc::new(Readiness::waiting_for(scopes.len()));
    let reporter =
        Reporter { controller: "tidemill-operator".to_owned(), instance: std::env::var("POD_NAME").ok() };
    let context = Arc::new(reconcile::Context {
        recorder: Recorder::new(client.clone(), reporter),
        client,
        kafka: KafkaObserver::default(),
        default_image: broker_image,
        extra_volume_types,
        platform,
        hashing: tokio::sync::Semaphore::new(1),
        metrics: metrics.clone(),
    });
    let listener = listen(admin).with_context(|| format!("cannot listen on {admin}"))?;
    let admin = listener.local_addr()?;
    let (stop, stopping) = watch::channel(false);
    info!(version = env!("CARGO_PKG_VERSION"), %admin, ?scopes, ?platform, "operator started");
    let mut tasks = JoinSet::new();
    for scope in scopes {
        tasks.spawn(controller::run(scope, context.clone(), readiness.clone(), stopped(stopping.clone())));
    }
    let server = axum::serve(listener, router(metrics, readiness)).with_graceful_shutdown(stopped(stopping));
    tasks.spawn(async move {
        if let Err(error) = server.await {
            tracing::error!(%error, "admin port failed");
        }
    });
    let ended = tokio::select! {
        signal = termination() => { signal?; None }
        ended = tasks.join_next() => ended,
    };
    info!("operator stopping");
    stop.send_replace(true);
    match ended {
        // A task that ends by itself or panics ends the process, because nobody would notice half an operator.
        Some(ended) => {
            ended?;
            anyhow::bail!("an operator task exited unexpectedly");
        }
        None => {
            while let Some(ended) = tasks.join_next().await {
                ended?;
            }
            Ok(())
        }
    }
}

async fn stopped(mut stopping: watch::Receiver<bool>) {
    // An error means that the sender is dropped, which also ends the operator.
    let _ = stopping.wait_for(|stop| *stop).await;
}

async fn termination() -> anyhow::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}

async fn make_leases(file: &Path, members: &[String], history: History) -> anyhow::Result<()> {
    let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let config: Config =
        serde_saphyr::from_str(&text).with_context(|| format!("invalid config file {}", file.display()))?;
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
