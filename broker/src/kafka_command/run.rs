//! Runs the checks of `check-kafka`, and prints their results.

use super::CheckKafka;
use crate::assembly::storage::kafka::topic_prefix;
use crate::config_file::{self, Environment, Overrides};
use anyhow::{Context as _, ensure};
use std::cell::Cell;
use std::hash::{BuildHasher as _, RandomState};
use std::io::Write as _;
use tidemill_contract::config::Compression;
use tidemill_contract::names::Topics;
use tidemill_kafka::{ClientSettings, FailureLog, Outcome, StoreCheck, TopicCreation};
use tidemill_store_kafka::KafkaSettings;

impl CheckKafka {
    /// Prints one line for each step.
    ///
    /// # Errors
    ///
    /// If the config is invalid or a step fails. With `--strict`, also if a step is skipped.
    pub fn run(self) -> anyhow::Result<()> {
        let environment = Environment::read();
        let overrides = Overrides { settings: self.set, ..Overrides::default() };
        let config = config_file::load(self.config.as_deref(), &overrides, &environment)?;
        let kafka = config.kafka.as_ref().context(
            "the config has no kafka section; use --config FILE or --set kafka.bootstrapServers=HOST:PORT",
        )?;
        let topics = Topics::new(topic_prefix(&config, kafka, &environment));
        let store = KafkaSettings::new(kafka, Some("check"), topics, config.maximum_packet_bytes())?;
        let (failures, skips) = (Cell::new(0), Cell::new(0));
        let check = StoreCheck {
            numbers: store.topic_numbers(),
            // Compression would hide a limit on the record size.
            settings: ClientSettings {
                failures: FailureLog::Caller,
                compression: Compression::None,
                ..store.client
            },
            topics: store.topics,
            creation: if kafka.create_topics { TopicCreation::Create } else { TopicCreation::Check },
            run: RandomState::new().hash_one(std::process::id()) as u32,
            report: &|name, outcome| {
                failures.set(failures.get() + u32::from(matches!(outcome, Outcome::Fail(_))));
                skips.set(skips.get() + u32::from(matches!(outcome, Outcome::Skip(_))));
                // A closed pipe must not prevent the cleanup.
                let _ = writeln!(std::io::stdout(), "{}", line(name, outcome));
            },
        };
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(check.run());
        conclude(failures.get(), skips.get(), self.strict)
    }
}

fn conclude(failures: u32, skips: u32, is_strict: bool) -> anyhow::Result<()> {
    ensure!(failures == 0, "{failures} of the checks failed; see docs/stores/kafka.md#managed-services");
    if skips > 0 {
        let summary = "the result is incomplete, because checks were skipped";
        ensure!(!is_strict, "{summary}; see the SKIP lines");
        // A closed standard error does not change the exit status.
        let _ = writeln!(std::io::stderr(), "{summary}; --strict makes this an error");
    }
    Ok(())
}

fn line(name: &str, outcome: Outcome) -> String {
    let (label, reason) = match outcome {
        Outcome::Pass => return format!("PASS {name}"),
        Outcome::Warn(reason) => ("WARN", reason),
        Outcome::Skip(reason) => ("SKIP", reason),
        Outcome::Fail(reason) => ("FAIL", reason),
    };
    format!("{label} {name}: {}", reason.replace(char::is_control, " "))
}

#[cfg(test)]
mod tests {
    use super::conclude;

    #[test]
    fn a_skipped_check_is_an_error_only_with_strict() {
        assert!(conclude(0, 1, false).is_ok() && conclude(0, 0, true).is_ok());
        assert!(conclude(0, 1, true).is_err() && conclude(1, 0, false).is_err());
    }
}
