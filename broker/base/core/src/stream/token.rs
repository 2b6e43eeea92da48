//! The token `last`, which contains a reader's position in each partition.

use super::field::{Field, fields, variants};
use super::timestamp::Timestamp;
use crate::partition::Offset;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const TEXT_BYTES_MAX: usize = 4_096;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Position {
    /// Of the partition; random, so that a stream which was made again has another.
    pub identity: u32,
    /// The first that was not read.
    pub offset: Offset,
    /// No message from there on is older, and none before is younger. 0 if it is not known.
    pub ms: u64,
}

/// Where reading begins in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    Earliest,
    Latest,
    After(Timestamp),
    At(Position),
    /// Behind damage that begins at `from`. A consumer gives up what is between.
    Behind {
        from: Offset,
        position: Position,
    },
}

fields!(Position { identity, offset, ms });
variants!(Start { 1 => Earliest, 2 => Latest, 3 => After(timestamp), 4 => At(position), 5 => Behind { from, position } });

/// One start for each partition. As text: base64url of these and their CRC-32C.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token(pub Vec<Start>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error(
        "last must be earliest, latest, a time such as 2026-12-24T18:00:00Z, a timestamp, or a valid token"
    )]
    Damaged,
    #[error("last is a token from a newer release; use a time instead")]
    TooNew,
    #[error(
        "last is a token from another stream, or from a deleted stream with the same name; use a time instead"
    )]
    Foreign,
}

impl Token {
    #[must_use]
    pub fn to_text(&self) -> String {
        let bytes = self.0.to_bytes();
        URL_SAFE_NO_PAD.encode([&bytes[..], &crc32c::crc32c(&bytes).to_le_bytes()].concat())
    }

    /// # Errors
    ///
    /// [`TokenError`] is for the reader.
    pub fn parse(text: &str, partitions: u16) -> Result<Self, TokenError> {
        let all = (text.len() <= TEXT_BYTES_MAX)
            .then(|| URL_SAFE_NO_PAD.decode(text).ok())
            .flatten()
            .unwrap_or_default();
        let whole = all
            .split_last_chunk()
            .filter(|(bytes, sum)| !bytes.is_empty() && crc32c::crc32c(bytes).to_le_bytes() == **sum);
        let (bytes, _) = whole.ok_or(TokenError::Damaged)?;
        let mut starts = Vec::from_bytes(Bytes::copy_from_slice(bytes)).map_err(|_| TokenError::TooNew)?;
        if starts.len() > partitions.into() {
            return Err(TokenError::Foreign);
        }
        starts.resize(partitions.into(), Start::Earliest);
        Ok(Self(starts))
    }
}
