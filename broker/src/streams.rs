//! Signatures.
#![allow(unused, clippy::missing_errors_doc, reason = "signatures")]

pub mod calls;

use calls::*;
use tidemill_contract::streams::Stream;
use tidemill_core::stream::receipt::{Receipt, Verdict};
use tidemill_core::stream::timestamp::Timestamp;

/// All futures are Send, work on any runtime, have their own time limits and may be dropped.
#[derive(Debug, Default)]
pub struct Streams {}

impl Streams {
    #[must_use]
    pub fn definitions(&self) -> Vec<Stream> {
        Vec::new()
    }
    #[must_use]
    pub fn definition(&self, name: &str) -> Option<Stream> {
        None
    }
    pub async fn status(&self, name: &str) -> Result<StreamStatus, StreamError> {
        todo!()
    }
    /// Makes or changes a stream; true if it is new.
    pub async fn define(&self, stream: Stream) -> Result<bool, StreamError> {
        todo!()
    }
    pub async fn delete(&self, name: &str) -> Result<(), StreamError> {
        todo!()
    }
    /// Stores the messages and publishes them to subscribers. Topics must match the stream. `None`: stored, but no owner told the timestamps in time.
    pub async fn send(
        &self,
        name: &str,
        messages: Vec<Outgoing>,
    ) -> Result<Option<Vec<Timestamp>>, StreamError> {
        todo!()
    }
    /// Dropped while it waits, it has taken nothing; dropped while it takes, that counts as offered.
    pub async fn receive(&self, name: &str, request: Receive) -> Result<Received, StreamError> {
        todo!()
    }
    /// Completes when it is stored. Returns the ids whose verdict did not count. An empty list keeps nothing alive.
    pub async fn settle(
        &self,
        name: &str,
        consumer: &str,
        verdicts: Vec<(Receipt, Verdict)>,
    ) -> Result<Vec<Receipt>, StreamError> {
        todo!()
    }
    /// All that the consumer has out is due at once.
    pub async fn reclaim(&self, name: &str, consumer: &str) -> Result<(), StreamError> {
        todo!()
    }
    /// Deletes the consumer, if it is there.
    pub async fn forget(&self, name: &str, consumer: &str) -> Result<(), StreamError> {
        todo!()
    }
}
