//! Text and JSON from the bytes of a file.

use serde::de::DeserializeOwned;

/// A file is not what it should be.
#[derive(Debug, thiserror::Error)]
#[error("{place}: {reason}")]
pub struct Malformed {
    place: String,
    reason: String,
}

impl Malformed {
    pub(crate) fn at(place: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { place: place.into(), reason: reason.into() }
    }

    pub(crate) fn at_line(line: impl std::fmt::Display, reason: impl Into<String>) -> Self {
        Self::at(format!("line {line}"), reason)
    }
}

pub(crate) fn decode(bytes: &[u8]) -> Result<String, Malformed> {
    if bytes.starts_with(&[0x1F, 0x8B]) {
        let reason = "gzip files, such as the backups of EMQX 5, are not supported; provide a text file";
        return Err(Malformed::at_line(1, reason));
    }
    let text = tidemill_contract::text::decode(bytes)
        .map_err(|error| Malformed::at_line(error.line, error.reason))?;
    if text.trim().is_empty() { Err(Malformed::at_line(1, "the file is empty")) } else { Ok(text) }
}

pub(crate) fn parse_json<T: DeserializeOwned>(text: &str) -> Result<T, Malformed> {
    serde_json::from_str(text).map_err(|error| {
        let message = error.to_string();
        let message = message.rsplit_once(" at line ").map_or(&*message, |(message, _)| message);
        // Before "expected", serde quotes the value that it has found, which may be a password.
        let reason = match message.rsplit_once(", expected ") {
            Some((_, "u32" | "i64")) => "expected a whole number".to_owned(),
            Some((_, expected)) => format!("expected {expected}"),
            None if error.is_data() => message.to_owned(),
            None => format!("invalid JSON: {message}"),
        };
        Malformed::at(format!("line {}, column {}", error.line(), error.column()), reason)
    })
}
