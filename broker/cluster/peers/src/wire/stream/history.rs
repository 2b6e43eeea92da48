//! The bodies that need the capability `stream-history`.

use super::{ReadStart, StreamPage, StreamPosition};
use crate::wire::routes::Digest;
use crate::wire::{WireError, narrow, required};
use tidemill_core::stream::call::{ConsumerStatus, History};
use tidemill_core::stream::timestamp::Timestamp;

#[derive(Clone, PartialEq, prost::Message)]
pub struct StreamHistory {
    #[prost(message, optional, tag = "1")]
    pub page: Option<StreamPage>,
    #[prost(message, optional, tag = "2")]
    pub end: Option<StreamPosition>,
    #[prost(message, optional, tag = "3")]
    pub scanned_to: Option<Digest>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ConsumerRange {
    #[prost(string, tag = "1")]
    pub from: String,
    #[prost(uint64, tag = "2")]
    pub limit: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ConsumerReset {
    #[prost(string, tag = "1")]
    pub consumer: String,
    #[prost(message, optional, tag = "2")]
    pub start: Option<ReadStart>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct StreamConsumers {
    #[prost(message, repeated, tag = "1")]
    pub consumers: Vec<StreamConsumer>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct StreamConsumer {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    #[prost(uint64, tag = "3")]
    pub lag: u64,
    #[prost(uint64, tag = "4")]
    pub unfinished: u64,
    #[prost(uint32, tag = "5")]
    pub attempt_max: u32,
    #[prost(uint64, tag = "6")]
    pub used_ms: u64,
}

impl From<&History> for StreamHistory {
    fn from(History { page, end, scanned_to }: &History) -> Self {
        Self { page: Some(page.into()), end: Some((*end).into()), scanned_to: Some(scanned_to.0.into()) }
    }
}

impl TryFrom<StreamHistory> for History {
    type Error = WireError;

    fn try_from(history: StreamHistory) -> Result<Self, WireError> {
        Ok(Self {
            page: required(history.page, "page")?.try_into()?,
            end: required(history.end, "end")?.into(),
            scanned_to: Timestamp(required(history.scanned_to, "scanned_to")?.into()),
        })
    }
}

impl From<&ConsumerStatus> for StreamConsumer {
    fn from(status: &ConsumerStatus) -> Self {
        let ConsumerStatus { ref name, offset, lag, unfinished, attempt_max, used_ms } = *status;
        Self { name: name.to_string(), offset, lag, unfinished, attempt_max: attempt_max.into(), used_ms }
    }
}

impl TryFrom<StreamConsumer> for ConsumerStatus {
    type Error = WireError;

    fn try_from(consumer: StreamConsumer) -> Result<Self, WireError> {
        let StreamConsumer { name, offset, lag, unfinished, attempt_max, used_ms } = consumer;
        let attempt_max = narrow(attempt_max, "attempt_max")?;
        Ok(Self { name: name.into(), offset, lag, unfinished, attempt_max, used_ms })
    }
}
