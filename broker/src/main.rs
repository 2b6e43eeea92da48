//! The binary: command line, logs, signals.

use anyhow::Context;
use clap::{Args, Parser, Subcommand};
use futures::{StreamExt, stream};
use std::io::{IsTerminal, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use tidemill_broker::access_command::{CheckAcl, Passwd};
use tidemill_broker::assembly::ConfigSource;
use tidemill_broker::bridge_command::{self, CheckBridge};
use tidemill_broker::config_file::{self, Environment, Overrides};
use tidemill_broker::kafka_command::CheckKafka;
use tidemill_broker::log_command::{self, DumpOptions, Payloads};
use tidemill_broker::process::{self, Signals};
use tidemill_broker::{assembly, import_command, log_filter};
use tidemill_contract::tls_error::readable;
use tidemill_runtime::data_directory::create_only_private_files;
use tidemill_store::logs::{LogId, StreamName};
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::filter::LevelFilter;

/// rustls warns of each odd handshake, with which anybody could fill the log. The clients of archives report each retry.
const USUAL_LINES: &str = "info,rustls=off,fjall=warn,lsm_tree=warn,object_store=warn,hdfs_native=error";

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The Tidemill MQTT broker.
#[derive(Debug, Parser)]
#[command(name = "tidemill-broker", version = env!("VERSION_AND_COMMIT"), args_conflicts_with_subcommands = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    serve: Serve,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the broker (the default).
    Serve(Serve),
    /// Set a user's password in a password file. Prompts for the password, or reads it from standard input.
    Passwd(Passwd),
    /// Show which ACL rule allows or denies a request. Exits with 0 if the request is allowed, 1 if it is
    /// denied, and 2 if the rules cannot be used.
    CheckAcl {
        #[command(flatten)]
        question: CheckAcl,
        /// The broker's config file.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Set a config key, such as acl.files=rules.yaml. Can be repeated.
        #[arg(long, value_name = "KEY=VALUE")]
        set: Vec<String>,
    },
    /// Show how a bridge maps a message or a Kafka record. Exits with 1 if no route gives a result, if the
    /// result is a dead letter, or if --connect fails.
    CheckBridge(CheckBridge),
    /// Test whether the configured Kafka supports everything that the store needs. Writes only to temporary
    /// topics. Exits with 1 if a check fails.
    CheckKafka(CheckKafka),
    /// Validate a config file and the certificate, password, user and ACL files that it references.
    CheckConfig {
        /// The config file.
        file: PathBuf,
    },
    /// Export a stopped broker or cluster, verify a backup, or import one into an empty store.
    #[command(subcommand)]
    Backup(tidemill_broker::backup_command::BackupCommand),
    /// Convert the users, ACLs or configuration of another MQTT broker.
    Import(tidemill_import::Import),
    /// Inspect the embedded log of a stopped broker. Exits with 0 if the log is intact, 1 if it is corrupt,
    /// and 2 if it cannot be inspected.
    #[command(subcommand)]
    Log(LogCommand),
}

#[derive(Debug, Subcommand)]
enum LogCommand {
    /// Verify the message log and report corruption.
    Check {
        /// Data directory.
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
        /// Also exit with status 1 if a log has no segments.
        #[arg(long)]
        strict: bool,
    },
    /// Print one line for each record.
    Dump(Dump),
}

#[derive(Debug, Args)]
struct Dump {
    /// Data directory.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Dump the log of this stream instead of the session log. Use the name that `log check` prints.
    #[arg(long, value_parser = StreamName::parse)]
    stream: Option<StreamName>,
    /// Print only the records of this partition.
    #[arg(long, value_name = "N")]
    partition: Option<u16>,
    /// Start at this offset.
    #[arg(long, value_name = "OFFSET", default_value_t = 0)]
    from: u64,
    /// Maximum number of records to print.
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Also print payloads. Non-printable bytes are escaped.
    #[arg(long)]
    payload: bool,
}

#[derive(Debug, Args)]
struct Serve {
    /// YAML config file. Flags override its values.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Listener URL, such as mqtt://127.0.0.1:1883, ws://[::]:8083 or http://[::]:8085. Replaces the
    /// listeners in the config file. Can be repeated.
    #[arg(long, value_name = "URL")]
    listen: Vec<String>,
    /// Address of the admin port.
    #[arg(long, value_name = "ADDR")]
    admin: Option<String>,
    /// Data directory.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Allow clients without credentials, including on non-loopback listeners.
    #[arg(long)]
    allow_anonymous: bool,
    /// Set a config key, such as limits.connections=1000. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

fn main() -> ExitCode {
    tidemill_broker::memory::avoid_huge_pages();
    // Early, because everything that speaks TLS asks for it.
    let is_installed = rustls::crypto::ring::default_provider().install_default().is_ok();
    debug_assert!(is_installed, "nothing else installs a provider");
    end_process_on_panic();
    let command_line = CommandLine::parse();
    let outcome = match command_line.command {
        Some(Command::CheckConfig { file }) => check_config(&file),
        Some(Command::CheckBridge(check)) => check.run(&mut std::io::stdout()),
        Some(Command::CheckKafka(check)) => check.run(),
        Some(Command::Passwd(passwd)) => passwd.run().map_err(Into::into),
        Some(Command::CheckAcl { question, config, set }) => return check_acl(&question, config, set),
        Some(Command::Import(import)) => import_command::run(&import, &mut std::io::stdout()),
        Some(Command::Backup(command)) => {
            log_warnings();
            create_only_private_files();
            command.run()
        }
        Some(Command::Log(command)) => return look_at_log(command),
        Some(Command::Serve(serve)) => run(serve),
        None => run(command_line.serve),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            complain(&error);
            ExitCode::FAILURE
        }
    }
}

/// For people. If nobody listens, the exit status has to do.
fn complain(error: &anyhow::Error) {
    let _ = writeln!(std::io::stderr(), "tidemill-broker: {}", readable(format_args!("{error:#}")));
}

/// A panic anywhere ends the process: a broker with a dead part is worse than one that restarts.
fn end_process_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
}

fn check_config(file: &std::path::Path) -> anyhow::Result<()> {
    log_warnings();
    let config = config_file::load(Some(file), &Overrides::default(), &Environment::read())?;
    assembly::check_files(&config)?;
    bridge_command::check_clients(&config)?;
    bridge_command::check_buffers(&config)?;
    bridge_command::recommend_buffers(&config);
    bridge_command::warn_about_routes(&config);
    for producer in tidemill_broker::kafka_producers::list(&config) {
        let _ = writeln!(std::io::stderr(), "Kafka producer: {producer}");
    }
    writeln!(std::io::stdout(), "{} is valid", file.display()).context("cannot write to standard output")
}

fn check_acl(question: &CheckAcl, file: Option<PathBuf>, settings: Vec<String>) -> ExitCode {
    log_warnings();
    let config = config_file::load(
        file.as_deref(),
        &Overrides { settings, ..Overrides::default() },
        &Environment::read(),
    );
    match config.map_err(Into::into).and_then(|config| Ok(question.run(&config, &mut std::io::stdout())?)) {
        Ok(is_allowed) => ExitCode::from(u8::from(!is_allowed)),
        Err(error) => {
            complain(&error);
            ExitCode::from(2)
        }
    }
}

/// For commands that read what a broker would warn about.
fn log_warnings() {
    let lines = tracing_subscriber::fmt().without_time().with_target(false).with_ansi(false);
    lines.with_max_level(LevelFilter::WARN).with_writer(std::io::stderr).log_internal_errors(false).init();
}

/// Prints to standard output; what is damaged in a dump goes to standard error.
fn look_at_log(command: LogCommand) -> ExitCode {
    let (mut output, mut errors) = (std::io::stdout().lock(), std::io::stderr().lock());
    let is_strict = matches!(command, LogCommand::Check { strict: true, .. });
    let looked = match command {
        LogCommand::Check { data, .. } => log_command::check(&data, &mut output),
        LogCommand::Dump(Dump { data, stream, partition, from, limit, payload }) => {
            let payloads = if payload { Payloads::Shown } else { Payloads::Hidden };
            let options = DumpOptions { partition, from, limit, payloads };
            log_command::dump(
                &data,
                &stream.map_or(LogId::Cluster, LogId::Stream),
                options,
                &mut output,
                &mut errors,
            )
        }
    };
    match looked {
        Ok(log_command::Verdict::Fine) => ExitCode::SUCCESS,
        Ok(log_command::Verdict::Incomplete) => ExitCode::from(u8::from(is_strict)),
        Ok(log_command::Verdict::Damaged) => ExitCode::from(1),
        Err(error) => {
            drop(errors);
            complain(&error.into());
            ExitCode::from(2)
        }
    }
}

fn run(serve: Serve) -> anyhow::Result<()> {
    start_logging()?;
    create_only_private_files();
    let overrides = Overrides {
        listen: serve.listen,
        admin: serve.admin,
        data: serve.data,
        allow_anonymous: serve.allow_anonymous,
        settings: serve.set,
    };
    let environment = Environment::read();
    let config = config_file::load(serve.config.as_deref(), &overrides, &environment)?;
    let source = serve.config.map(|file| ConfigSource { file, overrides, environment: environment.clone() });
    process::run(&config, &environment, source, listen_for_signals)
}

fn listen_for_signals() -> std::io::Result<Signals> {
    let listen = |kind| {
        let mut signal = signal(kind)?;
        Ok::<_, std::io::Error>(stream::poll_fn(move |context| signal.poll_recv(context)))
    };
    let stops = stream::select(listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?);
    Ok(Signals { stops: stops.boxed(), hangups: listen(SignalKind::hangup())?.boxed() })
}

/// Lines for people on a terminal, JSON elsewhere. `TIDEMILL_LOG` filters; the default is `info`.
fn start_logging() -> anyhow::Result<()> {
    let directives = std::env::var("TIDEMILL_LOG").ok().filter(|directives| !directives.trim().is_empty());
    let filter = log_filter::parse(directives.as_deref().unwrap_or(USUAL_LINES))?;
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // Whoever reads the log can go away, as a container runtime that restarts. By default each line would then be a
        // panic that nobody can read.
        .log_internal_errors(false);
    if std::io::stderr().is_terminal() {
        subscriber.init();
    } else {
        subscriber.json().init();
    }
    Ok(())
}
