//! `tidemill-broker backup export`, `verify` and `import`.

use crate::assembly::backup::with_store;
use crate::config_file::{self, Environment, Overrides};
use anyhow::{Context, Result, ensure};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tidemill_backup::{Import, Progress, Repository, Store, export_final, is_imported};
use tidemill_contract::admin::backups::Backup;
use tidemill_contract::config::{self, Config, Durability};
use tidemill_contract::streams::Catalog;
use tidemill_core::format::OlderFormat;
use tidemill_metrics::Metrics;
use tidemill_reload::Reloads;
use tidemill_streams::service::Streams;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// An import into the wrong store must not migrate it.
const IMPORT_TARGET: OlderFormat = OlderFormat::Reject {
    remedy: "import into a new data directory, topic prefix, key prefix, schema or table",
};

#[derive(Debug, clap::Subcommand)]
pub enum BackupCommand {
    /// Export the store of a stopped broker or cluster. For a running one, use `tidemill backup create`.
    Export(ExportArgs),
    /// Check the size and the checksum of every file of a backup.
    Verify {
        /// A backup, or a location that contains one.
        url: String,
        #[command(flatten)]
        access: Access,
    },
    /// Import a backup into an empty store of any kind, with any number of partitions.
    Import(ImportArgs),
}

#[derive(Debug, clap::Args)]
pub struct ExportArgs {
    /// A directory, or a URL with s3://, gs://, az:// or hdfs://. The backup is a new directory in it.
    #[arg(long, value_name = "URL")]
    to: String,
    /// Succeed without an export if the location has a backup.
    #[arg(long)]
    if_needed: bool,
    #[command(flatten)]
    broker: BrokerArgs,
    #[command(flatten)]
    access: Access,
}

#[derive(Debug, clap::Args)]
pub struct ImportArgs {
    /// A backup, or a location that contains one.
    #[arg(long, value_name = "URL")]
    from: String,
    /// Check the backup against the config. Does not open the store.
    #[arg(long)]
    dry_run: bool,
    /// Allow a config with bridges. They send their buffered messages when the broker starts.
    #[arg(long)]
    bridges: bool,
    /// Succeed without an import if an import from this URL into the store has finished.
    #[arg(long, conflicts_with = "dry_run")]
    if_needed: bool,
    #[command(flatten)]
    broker: BrokerArgs,
    #[command(flatten)]
    access: Access,
}

#[derive(Debug, clap::Args)]
struct BrokerArgs {
    /// The broker's config file.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The broker's data directory.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Set a config key, such as embedded.partitions=8. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Object store")]
pub struct Access {
    /// The URL of the object store, if it is not that of the cloud provider.
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// The region of an S3 bucket.
    #[arg(long)]
    region: Option<String>,
    /// A file with lines such as AWS_ACCESS_KEY_ID=..., instead of the environment.
    #[arg(long, value_name = "FILE")]
    credentials_file: Option<PathBuf>,
}

impl BackupCommand {
    /// Prints the progress to standard error, and the result to standard output.
    ///
    /// # Errors
    ///
    /// A message for the administrator.
    pub fn run(self) -> Result<()> {
        let (runtime, progress) = (tokio::runtime::Runtime::new()?, Arc::new(Progress::default()));
        progress.begin("Reading the backup location", None);
        let shown = Arc::clone(&progress);
        runtime.spawn(async move {
            loop {
                tokio::time::sleep(PROGRESS_INTERVAL).await;
                drop(writeln!(std::io::stderr(), "{shown}"));
            }
        });
        let result = match self {
            Self::Export(args) => runtime.block_on(args.run(&progress)),
            Self::Import(args) => runtime.block_on(args.run(&progress)),
            Self::Verify { url, access } => runtime.block_on(async {
                let backup = access.open(url, None)?.open().await?;
                backup.verify(&progress).await.map(|()| describe("Verified", &backup.summary()))
            }),
        };
        runtime.shutdown_background();
        writeln!(std::io::stdout(), "{}", result?).context("cannot write to standard output")
    }
}

impl ExportArgs {
    async fn run(self, progress: &Progress) -> Result<String> {
        let (mut config, catalog) = self.broker.load()?;
        let repository = self.access.open(self.to, config.backup.as_ref())?;
        // This also checks the location before the store is opened.
        if let Some(backup) = repository.list(1, "").await?.first().filter(|_| self.if_needed) {
            return Ok(describe("Found", backup));
        }
        let directory = &config.data.directory;
        ensure!(
            config.has_shared_store() || directory.join("partitioning").exists(),
            "{} has no embedded log; check --config and --data",
            directory.display()
        );
        config.kafka.iter_mut().for_each(|kafka| kafka.create_topics = false);
        let export =
            async |store: &Store| export_final(store, &config, &catalog, &repository, progress).await;
        Ok(describe("Exported", &with_store(&config, OlderFormat::Keep, progress, export).await?))
    }
}

impl ImportArgs {
    async fn run(self, progress: &Progress) -> Result<String> {
        let (mut config, catalog) = self.broker.load()?;
        let repository = self.access.open(self.from, config.backup.as_ref())?;
        config.embedded.iter_mut().for_each(|embedded| embedded.durability = Durability::Fsync);
        let url = repository.url();
        if self.if_needed
            && with_store(&config, OlderFormat::Keep, progress, async |store| is_imported(store, &url).await)
                .await?
        {
            return Ok(format!("The import from {url} has already finished"));
        }
        let backup = repository.open().await?;
        let import = Import { backup: &backup, url, config: &config, catalog: &catalog, progress };
        let mut checked = import.check().await?;
        if !self.bridges && !config.bridges.is_empty() {
            checked.unmet.insert("the config has bridges, which would send the restored messages; remove them for a test, or confirm with --bridges (spec.restore.bridges)".to_owned());
        }
        checked.warnings.iter().for_each(|warning| warn(warning));
        // Opening the store creates its directory or tables, which `--if-needed` has already done.
        if !self.dry_run && (self.if_needed || checked.unmet.is_empty()) {
            with_store(&config, IMPORT_TARGET, progress, async |store| import.run(store, &checked).await)
                .await?;
            Streams::save_catalog(&config, &Reloads::new(Metrics::new()?, Arc::default()))?;
            return Ok(describe("Imported", &backup.summary()));
        }
        if config.kafka.as_ref().is_some_and(|kafka| !kafka.create_topics) {
            warn("the Kafka topics must exist before the import, because kafka.createTopics is false");
        }
        checked.require_all()?;
        Ok(describe("Checked", &backup.summary())
            + "\nNothing was written. The import also checks that the store is empty.")
    }
}

impl BrokerArgs {
    fn load(self) -> Result<(Config, Arc<Catalog>)> {
        // No listener opens, and the broker may get this flag on its command line.
        let overrides =
            Overrides { data: self.data, settings: self.set, allow_anonymous: true, ..Overrides::default() };
        let config = config_file::load(self.config.as_deref(), &overrides, &Environment::read())?;
        let catalog = Streams::read_catalog(&config, &Reloads::new(Metrics::new()?, Arc::default()))?;
        Ok((config, catalog))
    }
}

impl Access {
    /// The section `backup` has the defaults for its own bucket.
    fn open(self, url: String, configured: Option<&config::Backup>) -> Result<Repository> {
        let has_bucket = |other: &&config::Backup| other.url.split('/').take(3).eq(url.split('/').take(3));
        let defaults = configured.filter(has_bucket).cloned().unwrap_or_default();
        let settings = config::Backup {
            url,
            endpoint: self.endpoint.or(defaults.endpoint),
            region: self.region.or(defaults.region),
            credentials_file: self.credentials_file.or(defaults.credentials_file),
            ..defaults
        };
        settings.check_location("").context("the backup location is invalid")?;
        Ok(Repository::new(settings.location()))
    }
}

fn describe(verb: &str, backup: &Backup) -> String {
    backup.problems.iter().for_each(|problem| warn(problem));
    format!("{verb} {}\n{}", backup.url, backup.counts)
}

fn warn(warning: &str) {
    drop(writeln!(std::io::stderr(), "warning: {}", warning.replace(char::is_control, "?")));
}
