//! The bodies of backward reads and of the administration of consumers.

pub use crate::wire::generated::{
    ConsumerRange, ConsumerReset, StreamConsumer, StreamConsumers, StreamHistory,
};

use crate::wire::{WireError, narrow, required};
use tidemill_core::stream::call::{ConsumerStatus, History};
use tidemill_core::stream::timestamp::Timestamp;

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
