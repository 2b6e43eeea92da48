//! The brokers that a benchmark compares.

use crate::competitors::Competitor;
use crate::table::{OTHER_BUILD, TIDEMILL};
use anyhow::{Context, Result};
use std::path::PathBuf;
use tidemill_e2e::subject::Subject;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BrokerKind {
    /// This build, standalone, with its embedded log.
    Tidemill,
    Competitor(Competitor),
    /// Another build of Tidemill, run in the same way.
    OtherBuild(PathBuf),
}

impl BrokerKind {
    /// The heading of its column.
    #[must_use]
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Tidemill => TIDEMILL,
            Self::Competitor(competitor) => competitor.name(),
            Self::OtherBuild(_) => OTHER_BUILD,
        }
    }

    pub(crate) fn program(&self) -> Result<PathBuf> {
        match self {
            Self::Tidemill => tidemill_e2e::environment::binary("tidemill-broker"),
            Self::OtherBuild(program) => Ok(program.clone()),
            Self::Competitor(competitor) => competitor.program().context("the broker is not installed"),
        }
    }

    /// Starts a broker without data. A competitor ignores `settings`.
    ///
    /// # Errors
    ///
    /// As [`Subject::start`].
    pub(crate) async fn start(&self, settings: &[String]) -> Result<Subject> {
        match self {
            Self::Tidemill => Subject::start(settings).await,
            Self::OtherBuild(program) => Subject::start_program(program, settings).await,
            Self::Competitor(competitor) => {
                Subject::start_command(None, |directory, port| competitor.command(directory, port)).await
            }
        }
        .with_context(|| format!("start {}", self.name()))
    }
}
