//! Errors and exit codes.

use std::io;
use std::path::Path;
use tidemill_contract::tls_error::readable;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The exit codes in docs/reference/commands.md#tidemill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    Failed = 1,
    Usage = 2,
    Unreachable = 3,
    Denied = 4,
    NotFound = 5,
    /// The command worked, and its result is negative.
    Problem = 6,
    Unsupported = 7,
    Incomplete = 8,
    Interrupted = 130,
    /// A shell reports this code for a program that SIGPIPE has terminated.
    ClosedPipe = 141,
}

#[derive(Debug)]
pub(crate) struct Error {
    pub(crate) exit: Exit,
    /// Empty if the output of the command already explains the exit code.
    pub(crate) message: String,
    pub(crate) remedy: Option<String>,
}

impl Error {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: readable(message.into()), remedy: None }
    }

    pub(crate) fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }

    /// Adds the remedy only if the resource does not exist.
    pub(crate) fn if_not_found(self, remedy: &str) -> Self {
        if self.exit == Exit::NotFound && self.remedy.is_none() { self.remedy(remedy) } else { self }
    }

    pub(crate) fn file(option: &str, path: &Path, cause: impl std::fmt::Display) -> Self {
        Self::new(Exit::Usage, format!("cannot use {option} {}: {cause}", path.display()))
    }
}

impl From<Exit> for Error {
    fn from(exit: Exit) -> Self {
        Self::new(exit, "")
    }
}

impl From<anyhow::Error> for Error {
    fn from(error: anyhow::Error) -> Self {
        Self::new(Exit::Failed, format!("{error:#}"))
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::new(Exit::Failed, error.to_string())
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        Self::new(Exit::Unsupported, format!("the response has an unexpected format: {error}")).remedy(
            "Check that the URL is a Tidemill admin API. Use the same release of tidemill as the broker.",
        )
    }
}
