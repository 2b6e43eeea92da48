//! The errors of the client.

use crate::messages::Named;

const MESSAGE_CHARS_MAX: usize = 160;

/// A call failed. A write may have taken effect anyway.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The error of the [`crate::Connector`].
    #[error("{0}")]
    Connect(Box<dyn std::error::Error + Send + Sync>),
    #[error("the connection to {address} failed: {error}")]
    Io { address: String, error: std::io::Error },
    #[error("{address} sent an invalid HBase response: {reason}")]
    Protocol { address: String, reason: String },
    /// A Java exception. `class` does not include the package.
    #[error("HBase returned {class}: {message}")]
    Server { class: String, message: String },
    /// A region or the master has no server at the moment.
    #[error("{0}")]
    Unavailable(String),
}

impl Error {
    /// Whether the server returned an exception of this class.
    #[must_use]
    pub fn is(&self, exception: &str) -> bool {
        matches!(self, Self::Server { class, .. } if class == exception)
    }

    pub(crate) fn protocol(address: &str, reason: impl ToString) -> Self {
        Self::Protocol { address: address.to_owned(), reason: reason.to_string() }
    }

    /// Fails with the first line of the stack trace, if there is an exception.
    pub(crate) fn check(exception: Option<Named>) -> Result<(), Self> {
        let Some(Named { name, value }) = exception else { return Ok(()) };
        let trace = String::from_utf8_lossy(&value);
        let line = trace.lines().next().unwrap_or_default().trim_start_matches(&format!("{name}: "));
        let class = name.rsplit('.').next().unwrap_or_default().to_owned();
        Err(Self::Server { class, message: line.chars().take(MESSAGE_CHARS_MAX).collect() })
    }
}
