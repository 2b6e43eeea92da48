//! Converts stream requests and results to and from their protobuf bodies.

use super::history::{ConsumerRange, ConsumerReset, StreamConsumers};
use super::{
    AppendedRecord, AppendedRecords, CorruptRange, Corruption, DeliveryId, DeliveryIds, PartitionStatus,
    ReadConsumer, ReadQuery, ReadStart, SettleAction, Settlement, Settlements, StartKind, StreamCatalog,
    StreamEntry, StreamOperation, StreamOutcome, StreamPage, StreamPosition, StreamRequest, StreamResponse,
    StreamTimestamps, WakeKeys,
};
use crate::wire::method::Method;
use crate::wire::request::Empty;
use crate::wire::routes::Digest;
use crate::wire::{WireError, narrow, required};
use bytes::Bytes;
use prost::Message as _;
use std::sync::Arc;
use tidemill_cluster_api::StreamResult;
use tidemill_core::message::Message;
use tidemill_core::partition::Partition;
use tidemill_core::stream::call::{
    Appended, Offer, Page, PeerCall, Query, Refusal, Reply, Request, Standing, Taker,
};
use tidemill_core::stream::entry::Entry;
use tidemill_core::stream::key::Address;
use tidemill_core::stream::receipt::{Receipt, Verdict};
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::stream::token::{Position, Start};
use tidemill_core::stream::wake::WakeKey;
use tidemill_core::topic::TopicFilter;

pub(crate) fn encode_request(call: &PeerCall) -> (Method, Bytes) {
    match call {
        PeerCall::Owner { address, request } => {
            let request = StreamRequest {
                stream: address.stream.to_string(),
                partition: address.partition.0.into(),
                operation: Some(request.into()),
            };
            (Method::STREAM_PARTITION, request.encode_to_vec().into())
        }
        PeerCall::News { catalog, full } => {
            let catalog = StreamCatalog { catalog: catalog.clone(), full: full.clone() };
            (Method::STREAM_CATALOG, catalog.encode_to_vec().into())
        }
    }
}

pub(crate) fn decode_request(method: Method, body: &[u8]) -> Result<PeerCall, WireError> {
    if method == Method::STREAM_CATALOG {
        let StreamCatalog { catalog, full } = StreamCatalog::decode(body)?;
        return Ok(PeerCall::News { catalog, full });
    }
    let StreamRequest { stream, partition, operation } = StreamRequest::decode(body)?;
    let request = required(operation, "operation")?.try_into()?;
    let address = Address { stream: stream.into(), partition: Partition(narrow(partition, "partition")?) };
    Ok(PeerCall::Owner { address, request })
}

pub(crate) fn encode_response(result: &StreamResult) -> Bytes {
    let outcome = match result {
        Ok(Reply::Done) => StreamOutcome::Done(Empty {}),
        Ok(Reply::Page(page)) => StreamOutcome::Page(page.into()),
        Ok(Reply::Ignored(ids)) => {
            StreamOutcome::Ignored(DeliveryIds { ids: ids.iter().copied().map(DeliveryId::from).collect() })
        }
        Ok(Reply::Timestamps(timestamps)) => {
            let timestamps = timestamps.iter().map(|timestamp| Digest::from(timestamp.0)).collect();
            StreamOutcome::Timestamps(StreamTimestamps { timestamps })
        }
        Ok(Reply::Standing(standing)) => StreamOutcome::Status(standing.into()),
        Ok(Reply::Changed(changed)) => StreamOutcome::Changed(*changed),
        Ok(Reply::History(history)) => StreamOutcome::History(history.into()),
        Ok(Reply::Consumers(consumers)) => StreamOutcome::Consumers(StreamConsumers {
            consumers: consumers.iter().map(Into::into).collect(),
        }),
        Ok(Reply::Woken { version, keys }) => {
            StreamOutcome::Woken(WakeKeys { version: *version, keys: keys.iter().map(|key| key.0).collect() })
        }
        Err(Refusal::NotOwner) => StreamOutcome::NotOwner(Empty {}),
        Err(Refusal::Unavailable(reason)) => StreamOutcome::Unavailable(reason.clone()),
        Err(Refusal::Foreign) => StreamOutcome::ForeignPosition(Empty {}),
        Err(Refusal::TooManyConsumers) => StreamOutcome::TooManyConsumers(Empty {}),
        Err(Refusal::Damaged { reason, behind }) => {
            StreamOutcome::Corrupt(Corruption { reason: reason.clone(), resume: Some((*behind).into()) })
        }
    };
    StreamResponse { outcome: Some(outcome) }.encode_to_vec().into()
}

/// The messages of a page share the memory of `body`.
pub(crate) fn decode_response(body: Bytes) -> Result<StreamResult, WireError> {
    Ok(match required(StreamResponse::decode(body)?.outcome, "outcome")? {
        StreamOutcome::Done(_) => Ok(Reply::Done),
        StreamOutcome::Page(page) => Ok(Reply::Page(page.try_into()?)),
        StreamOutcome::Ignored(DeliveryIds { ids }) => Ok(Reply::Ignored(convert_all(ids)?)),
        StreamOutcome::Timestamps(StreamTimestamps { timestamps }) => {
            Ok(Reply::Timestamps(timestamps.into_iter().map(timestamp).collect()))
        }
        StreamOutcome::Status(status) => Ok(Reply::Standing(status.into())),
        StreamOutcome::Changed(changed) => Ok(Reply::Changed(changed)),
        StreamOutcome::History(history) => Ok(Reply::History(history.try_into()?)),
        StreamOutcome::Consumers(StreamConsumers { consumers }) => {
            Ok(Reply::Consumers(convert_all(consumers)?))
        }
        StreamOutcome::Woken(WakeKeys { version, keys }) => {
            Ok(Reply::Woken { version, keys: keys.into_iter().map(WakeKey).collect() })
        }
        StreamOutcome::NotOwner(_) => Err(Refusal::NotOwner),
        StreamOutcome::Unavailable(reason) => Err(Refusal::Unavailable(reason)),
        StreamOutcome::ForeignPosition(_) => Err(Refusal::Foreign),
        StreamOutcome::TooManyConsumers(_) => Err(Refusal::TooManyConsumers),
        StreamOutcome::Corrupt(Corruption { reason, resume }) => {
            Err(Refusal::Damaged { reason, behind: required(resume, "resume")?.try_into()? })
        }
    })
}

fn convert_all<W, T: TryFrom<W, Error = WireError>>(values: Vec<W>) -> Result<Vec<T>, WireError> {
    values.into_iter().map(T::try_from).collect()
}

fn timestamp(bits: Digest) -> Timestamp {
    Timestamp(bits.into())
}

impl From<&Request> for StreamOperation {
    fn from(request: &Request) -> Self {
        match request {
            Request::Read(query) => Self::Read(query.into()),
            Request::WatchKeys { version } => Self::WatchKeys(*version),
            Request::Settle { consumer, verdicts } => Self::Settle(Settlements {
                consumer: consumer.to_string(),
                settlements: verdicts.iter().copied().map(Settlement::from).collect(),
            }),
            Request::Reclaim { consumer } => Self::ReclaimConsumer(consumer.to_string()),
            Request::Forget { consumer } => Self::DeleteConsumer(consumer.to_string()),
            Request::Timestamps(records) => {
                let records = records.iter().map(|record| AppendedRecord {
                    offset: record.offset,
                    random: record.random,
                    unique_id: record.unique_id.map(Digest::from),
                });
                Self::Timestamps(AppendedRecords { records: records.collect() })
            }
            Request::Standing => Self::Status(Empty {}),
            Request::AcceptLoss => Self::AcceptLoss(Empty {}),
            Request::ConfirmRestore => Self::ConfirmRestore(Empty {}),
            Request::History(query) => Self::History(query.into()),
            Request::Consumers { from, limit } => {
                Self::ListConsumers(ConsumerRange { from: from.to_string(), limit: *limit as u64 })
            }
            Request::Reset { consumer, start } => Self::ResetConsumer(ConsumerReset {
                consumer: consumer.to_string(),
                start: Some((*start).into()),
            }),
            Request::Purge => Self::Purge(Empty {}),
        }
    }
}

impl TryFrom<StreamOperation> for Request {
    type Error = WireError;

    fn try_from(operation: StreamOperation) -> Result<Self, WireError> {
        Ok(match operation {
            StreamOperation::Read(query) => Self::Read(query.try_into()?),
            StreamOperation::WatchKeys(version) => Self::WatchKeys { version },
            StreamOperation::Settle(Settlements { consumer, settlements }) => {
                Self::Settle { consumer: consumer.into(), verdicts: convert_all(settlements)? }
            }
            StreamOperation::ReclaimConsumer(consumer) => Self::Reclaim { consumer: consumer.into() },
            StreamOperation::DeleteConsumer(consumer) => Self::Forget { consumer: consumer.into() },
            StreamOperation::Timestamps(AppendedRecords { records }) => {
                let records = records.into_iter().map(|record| Appended {
                    offset: record.offset,
                    random: record.random,
                    unique_id: record.unique_id.map(u128::from),
                });
                Self::Timestamps(records.collect())
            }
            StreamOperation::Status(_) => Self::Standing,
            StreamOperation::AcceptLoss(_) => Self::AcceptLoss,
            StreamOperation::ConfirmRestore(_) => Self::ConfirmRestore,
            StreamOperation::History(query) => Self::History(query.try_into()?),
            StreamOperation::ListConsumers(ConsumerRange { from, limit }) => {
                Self::Consumers { from: from.into(), limit: usize::try_from(limit).unwrap_or(usize::MAX) }
            }
            StreamOperation::ResetConsumer(ConsumerReset { consumer, start }) => {
                Self::Reset { consumer: consumer.into(), start: required(start, "start")?.try_into()? }
            }
            StreamOperation::Purge(_) => Self::Purge,
        })
    }
}

impl From<&Query> for ReadQuery {
    fn from(query: &Query) -> Self {
        Self {
            start: Some(query.start.into()),
            messages_max: query.most as u64,
            bytes_max: query.bytes as u64,
            filter: query.filter.as_ref().map(|filter| filter.as_str().to_owned()),
            consumer: query.taker.as_ref().map(|taker| ReadConsumer {
                name: taker.consumer.to_string(),
                visibility_ms: taker.visibility_ms,
                ignores_key_order: taker.is_alone,
            }),
            is_fresh: query.is_fresh,
        }
    }
}

impl TryFrom<ReadQuery> for Query {
    type Error = WireError;

    fn try_from(query: ReadQuery) -> Result<Self, WireError> {
        let filter = query.filter.map(TopicFilter::parse).transpose();
        Ok(Self {
            start: required(query.start, "start")?.try_into()?,
            most: usize::try_from(query.messages_max).unwrap_or(usize::MAX),
            bytes: usize::try_from(query.bytes_max).unwrap_or(usize::MAX),
            filter: filter.map_err(|error| WireError::Topic { field: "filter", error })?,
            taker: query.consumer.map(|consumer| Taker {
                consumer: consumer.name.into(),
                visibility_ms: consumer.visibility_ms,
                is_alone: consumer.ignores_key_order,
            }),
            is_fresh: query.is_fresh,
        })
    }
}

impl From<Start> for ReadStart {
    fn from(start: Start) -> Self {
        let kind = match start {
            Start::Earliest => StartKind::Earliest(Empty {}),
            Start::Latest => StartKind::Latest(Empty {}),
            Start::After(after) => StartKind::AfterTimestamp(after.0.into()),
            Start::At(position) => StartKind::At(position.into()),
            Start::Behind { from, position } => {
                StartKind::AfterCorruption(CorruptRange { first_offset: from, end: Some(position.into()) })
            }
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<ReadStart> for Start {
    type Error = WireError;

    fn try_from(start: ReadStart) -> Result<Self, WireError> {
        Ok(match required(start.kind, "kind")? {
            StartKind::Earliest(_) => Self::Earliest,
            StartKind::Latest(_) => Self::Latest,
            StartKind::AfterTimestamp(after) => Self::After(timestamp(after)),
            StartKind::At(position) => Self::At(position.into()),
            StartKind::AfterCorruption(CorruptRange { first_offset, end }) => {
                Self::Behind { from: first_offset, position: required(end, "end")?.into() }
            }
        })
    }
}

impl From<Position> for StreamPosition {
    fn from(position: Position) -> Self {
        Self { identity: position.identity, offset: position.offset, time_ms: position.ms }
    }
}

impl From<StreamPosition> for Position {
    fn from(position: StreamPosition) -> Self {
        Self { identity: position.identity, offset: position.offset, ms: position.time_ms }
    }
}

impl From<(Receipt, Verdict)> for Settlement {
    fn from((id, verdict): (Receipt, Verdict)) -> Self {
        let action = match verdict {
            Verdict::Ack => SettleAction::Ack(Empty {}),
            Verdict::Retry { delay_ms } => SettleAction::RetryAfterMs(delay_ms),
            Verdict::Extend { by_ms } => SettleAction::ExtendByMs(by_ms),
            Verdict::Release => SettleAction::Release(Empty {}),
        };
        Self { id: Some(id.into()), action: Some(action) }
    }
}

impl TryFrom<Settlement> for (Receipt, Verdict) {
    type Error = WireError;

    fn try_from(settlement: Settlement) -> Result<Self, WireError> {
        let verdict = match required(settlement.action, "action")? {
            SettleAction::Ack(_) => Verdict::Ack,
            SettleAction::RetryAfterMs(delay_ms) => Verdict::Retry { delay_ms },
            SettleAction::ExtendByMs(by_ms) => Verdict::Extend { by_ms },
            SettleAction::Release(_) => Verdict::Release,
        };
        Ok((required(settlement.id, "id")?.try_into()?, verdict))
    }
}

impl From<Receipt> for DeliveryId {
    fn from(id: Receipt) -> Self {
        let Receipt { partition, offset, attempt, identity } = id;
        Self { partition: partition.0.into(), offset, attempt: attempt.into(), identity }
    }
}

impl TryFrom<DeliveryId> for Receipt {
    type Error = WireError;

    fn try_from(id: DeliveryId) -> Result<Self, WireError> {
        Ok(Self {
            partition: Partition(narrow(id.partition, "partition")?),
            offset: id.offset,
            attempt: narrow(id.attempt, "attempt")?,
            identity: id.identity,
        })
    }
}

impl From<&Page> for StreamPage {
    fn from(page: &Page) -> Self {
        let entries = page.offers.iter().map(|Offer { entry, attempt }| StreamEntry {
            offset: entry.offset,
            timestamp: Some(entry.timestamp.0.into()),
            message: Message::encode(&entry.message),
            attempt: (*attempt).into(),
        });
        Self {
            entries: entries.collect(),
            position: Some(page.position.into()),
            delivered_ms: page.delivered_ms,
            version: page.version,
            due_in_ms: page.due_in_ms,
            missed_until_ms: page.missed_until_ms,
            has_more: page.has_more,
            is_repositioned: page.is_repositioned,
            is_blocked: page.is_blocked,
            is_start_ignored: page.is_start_ignored,
        }
    }
}

impl TryFrom<StreamPage> for Page {
    type Error = WireError;

    fn try_from(page: StreamPage) -> Result<Self, WireError> {
        Ok(Self {
            offers: convert_all(page.entries)?,
            position: required(page.position, "position")?.into(),
            delivered_ms: page.delivered_ms,
            version: page.version,
            due_in_ms: page.due_in_ms,
            missed_until_ms: page.missed_until_ms,
            has_more: page.has_more,
            is_repositioned: page.is_repositioned,
            is_blocked: page.is_blocked,
            is_start_ignored: page.is_start_ignored,
        })
    }
}

impl TryFrom<StreamEntry> for Offer {
    type Error = WireError;

    fn try_from(wire: StreamEntry) -> Result<Self, WireError> {
        let entry = Entry {
            offset: wire.offset,
            timestamp: timestamp(required(wire.timestamp, "timestamp")?),
            message: Arc::new(Message::decode(wire.message)?),
        };
        Ok(Self { entry, attempt: narrow(wire.attempt, "attempt")? })
    }
}

impl From<&Standing> for PartitionStatus {
    fn from(standing: &Standing) -> Self {
        Self {
            hot_messages: standing.hot_messages,
            hot_bytes: standing.hot_bytes,
            archived_messages: standing.archived_messages,
            archived_bytes: standing.archived_bytes,
            segments: standing.segments,
            consumers: standing.consumers,
            last_timestamp: standing.last.map(|last| last.0.into()),
            health_issue: standing.trouble.clone(),
        }
    }
}

impl From<PartitionStatus> for Standing {
    fn from(status: PartitionStatus) -> Self {
        Self {
            hot_messages: status.hot_messages,
            hot_bytes: status.hot_bytes,
            archived_messages: status.archived_messages,
            archived_bytes: status.archived_bytes,
            segments: status.segments,
            consumers: status.consumers,
            last: status.last_timestamp.map(timestamp),
            trouble: status.health_issue,
        }
    }
}
