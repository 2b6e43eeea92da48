//! One send: appends, publishes to subscribers, and asks the owners for the timestamps.

use super::stream::Asking;
use crate::buffer_sink::BufferSink;
use crate::capture::Capture;
use crate::capture::{Intake, UniqueId};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::message::PublishMetadata;
use tidemill_core::packet::QoS;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::stream::call::{Appended, Refusal, Reply, Request};
use tidemill_core::stream::repeats::content_id;
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_server::mailbox::WriteBatch;
use tidemill_server::router::{PublishDone, PublishEnd, Publisher, RouteCache};
use tidemill_server::stream_service::{Outgoing, StreamError};
use tidemill_store::AppendError;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

const ROOM_WAIT: Duration = Duration::from_secs(5);
const COMMIT_WAIT: Duration = Duration::from_secs(15);
const TIMESTAMPS_WAIT: Duration = Duration::from_secs(5);

/// The appends and publishes of one send.
#[derive(Debug, Default)]
struct Batch {
    state: Mutex<State>,
    done: Notify,
}

#[derive(Debug, Default)]
struct State {
    remaining: usize,
    offsets: Vec<Offset>,
    failure: Option<AppendError>,
}

impl PublishEnd for Batch {
    fn ended(&self, outcome: Result<(), AppendError>) {
        let mut state = self.state.lock();
        state.remaining = state.remaining.saturating_sub(1);
        state.failure = state.failure.take().or(outcome.err());
        if state.remaining == 0 || state.failure.is_some() {
            self.done.notify_one();
        }
    }
}

pub(super) async fn send(
    asking: &Asking<'_>,
    messages: Vec<Outgoing>,
) -> Result<Option<Vec<Timestamp>>, StreamError> {
    let unavailable = |reason: &str| asking.error(Refusal::Unavailable(reason.into()));
    let (mut cache, deadline) = (RouteCache::new(Publisher::Sender), Instant::now() + ROOM_WAIT);
    while let Some(back_pressure) = back_pressure(asking, &messages, &mut cache)? {
        timeout_at(deadline, back_pressure)
            .await
            .map_err(|_| unavailable("the message log or a bridge is congested; nothing was stored"))?;
    }
    let batch = Arc::new(Batch::default());
    let places = publish(asking, &messages, &mut cache, &batch);
    // The next request reuses this memory while it is still in the CPU cache.
    drop(messages);
    let is_done = timeout(COMMIT_WAIT, batch.done.notified()).await.is_ok();
    let State { offsets, failure, .. } = std::mem::take(&mut *batch.state.lock());
    let unknown = |cause: &str| {
        unavailable(&format!(
            "{cause}; the messages may have been stored, so retry with the same Idempotency-Key"
        ))
    };
    match failure {
        Some(error) => Err(unknown(&error.to_string())),
        None if !is_done => Err(unknown("the message log or a bridge timed out")),
        None if !asking.parts.validity.is_valid() || asking.stream.capture.intake() == Intake::Deleted => {
            Err(unknown("this broker has lost its lease"))
        }
        None => {
            let records = places
                .into_iter()
                .zip(offsets)
                .map(|((partition, record), offset)| (partition, Appended { offset, ..record }));
            Ok(timeout(TIMESTAMPS_WAIT, timestamps(asking, records.collect())).await.ok().flatten())
        }
    }
}

/// What the messages have to wait for, as a publisher's would.
fn back_pressure(
    asking: &Asking<'_>,
    messages: &[Outgoing],
    cache: &mut RouteCache,
) -> Result<Option<BoxFuture<'static, ()>>, StreamError> {
    let (router, mut before) = (&asking.parts.router, None);
    for topic in messages.iter().map(|outgoing| &outgoing.message.topic) {
        if before.replace(topic) == Some(topic) {
            continue;
        }
        if !asking.stream.filters.iter().any(|filter| filter.matches(topic)) {
            return Err(asking.invalid(format!(
                "the stream filters ({}) do not match the topic {topic:?}",
                asking.stream.made.definition.filters.join(", ")
            )));
        }
        let streams = router.sinks_of::<Capture>(topic, cache);
        if let Some(full) = streams.iter().find(|stream| stream.intake() == Intake::Full) {
            let reason =
                "the stream is full or its log is unusable; see the stream status for the cause".into();
            return Err(StreamError::Unavailable { stream: full.name().into(), reason });
        }
        let back_pressure = router.back_pressure(QoS::AtLeastOnce, false, || Some(topic.clone()), cache);
        if back_pressure.is_some() {
            return Ok(back_pressure);
        }
    }
    Ok(None)
}

/// Returns where each message goes, but for its offset.
fn publish(
    asking: &Asking<'_>,
    messages: &[Outgoing],
    cache: &mut RouteCache,
    batch: &Arc<Batch>,
) -> Vec<(Partition, Appended)> {
    let (router, own) = (&asking.parts.router, &asking.stream.capture);
    // An append and a publish for each message, and this function.
    *batch.state.lock() =
        State { remaining: 2 * messages.len() + 1, offsets: vec![0; messages.len()], failure: None };
    let id_of = |id: Option<u128>| id.map(|id| UniqueId { id, covers_content: true });
    let records: Vec<_> = messages.iter().map(|one| (&one.message, id_of(one.unique_id))).collect();
    let appends = Arc::clone(batch);
    let places = own.append_batch(&records, move |index, outcome| {
        if let (Ok(Some(offset)), Some(place)) = (&outcome, appends.state.lock().offsets.get_mut(index)) {
            *place = *offset;
        }
        appends.ended(outcome.map(drop));
    });
    let places =
        places.into_iter().zip(messages).map(|((partition, random), Outgoing { message, unique_id })| {
            let unique_id = unique_id.map(|id| content_id(id, message));
            (partition, Appended { offset: 0, random, unique_id })
        });
    let (end, mut writes) = (Arc::clone(batch) as Arc<dyn PublishEnd>, WriteBatch::begin(router.metrics()));
    let (mut topic, mut streams, mut buffers) = (None, Vec::new(), Vec::new());
    for Outgoing { message, unique_id } in messages {
        if topic.replace(&message.topic) != Some(&message.topic) {
            streams = router.sinks_of::<Capture>(&message.topic, cache);
            buffers = router.sinks_of::<BufferSink>(&message.topic, cache);
        }
        for other in streams.iter().filter(|stream| !Arc::ptr_eq(stream, own)) {
            batch.state.lock().remaining += 1;
            let end = Arc::clone(&end);
            other.append(message, id_of(*unique_id), move |outcome| end.ended(outcome.map(drop)));
        }
        for buffer in &buffers {
            batch.state.lock().remaining += 1;
            let end = Arc::clone(&end);
            buffer.append(message, PublishMetadata::default(), id_of(*unique_id), move |outcome| {
                end.ended(outcome)
            });
        }
        router.publish(message, cache, PublishDone::Internal(&end, None), &mut writes);
    }
    writes.finish();
    end.ended(Ok(()));
    places.collect()
}

async fn timestamps(asking: &Asking<'_>, records: Vec<(Partition, Appended)>) -> Option<Vec<Timestamp>> {
    let mut by_partition = BTreeMap::<_, Vec<_>>::new();
    records.iter().for_each(|(partition, record)| by_partition.entry(*partition).or_default().push(*record));
    let asked = by_partition.into_iter().map(|(partition, records)| async move {
        let Ok(Reply::Timestamps(told)) = asking.ask(partition, &Request::Timestamps(records)).await else {
            return None;
        };
        Some((partition, told.into_iter()))
    });
    let mut told: BTreeMap<_, _> = join_all(asked).await.into_iter().flatten().collect();
    records.iter().map(|(partition, _)| told.get_mut(partition)?.next()).collect()
}
