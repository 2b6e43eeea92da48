//! The command `check-kafka`.

#[cfg(feature = "kafka")]
mod run;

use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub struct CheckKafka {
    /// The broker's config file.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set a config key, such as kafka.bootstrapServers=kafka:9092. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Also exit with status 1 if a check is skipped.
    #[arg(long)]
    strict: bool,
}

#[cfg(not(feature = "kafka"))]
impl CheckKafka {
    /// # Errors
    ///
    /// Always, because this build has no Kafka client.
    pub fn run(self) -> anyhow::Result<()> {
        Err(crate::features::Feature::Kafka.missing_for("check-kafka").into())
    }
}
