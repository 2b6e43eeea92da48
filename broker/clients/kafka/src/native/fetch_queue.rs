//! The fetch queue of a topic, and its records.

use super::{Owned, native};
use crate::consumer::Consumer;
use parking_lot::Mutex;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use std::collections::BTreeSet;
use std::ffi::{CStr, CString, c_void};
use std::marker::PhantomData;
use std::ptr::{null, null_mut};
use std::sync::Arc;
use tokio::sync::Notify;

/// One fetch queue for the partitions of a topic, so that its memory limit does not depend on their number. Dropping it
/// blocks.
///
/// rust-rdkafka has no such queue. It also omits the partition of an error, and panics if a header name is not UTF-8.
pub struct TopicQueue {
    queue: Owned<native::rd_kafka_queue_t>,
    topic: Owned<native::rd_kafka_topic_t>,
    started: Mutex<BTreeSet<u16>>,
    _arrival: Arc<Notify>,
    /// The last field, because the client must outlive the handles.
    _consumer: Arc<Consumer>,
}

// SAFETY: the queue and topic handles of librdkafka are thread-safe.
unsafe impl Send for TopicQueue {}
// SAFETY: as above.
unsafe impl Sync for TopicQueue {}

/// An event of one partition.
pub enum FetchEvent<'a> {
    Record(FetchedRecord<'a>),
    /// All committed records before this offset were returned.
    End(u64),
    /// The partition does not have the requested offset.
    OutOfRange,
    /// Records may have been skipped. Restart the partition.
    Failed(KafkaError),
}

/// A record in the memory of the client.
pub struct FetchedRecord<'a>(Owned<native::rd_kafka_message_t>, PhantomData<&'a TopicQueue>);

impl TopicQueue {
    pub(crate) fn new(consumer: Arc<Consumer>, topic: &str, arrival: Arc<Notify>) -> KafkaResult<Self> {
        unsafe extern "C" fn notify(_: *mut native::rd_kafka_t, arrival: *mut c_void) {
            // SAFETY: the queue owns the `Notify`, and removes this callback before it drops it.
            unsafe { &*arrival.cast::<Notify>() }.notify_one();
        }
        let (client, name) = (consumer.client().native_ptr(), CString::new(topic)?);
        // SAFETY: the name is copied. The result owns both handles and keeps the client alive.
        unsafe {
            let topic = native::rd_kafka_topic_new(client, name.as_ptr(), null_mut());
            let topic = Owned::new(topic, native::rd_kafka_topic_destroy)?;
            let queue = Owned::new(native::rd_kafka_queue_new(client), native::rd_kafka_queue_destroy)?;
            let argument = Arc::as_ptr(&arrival).cast_mut().cast();
            native::rd_kafka_queue_cb_event_enable(queue.pointer(), Some(notify), argument);
            Ok(Self { queue, topic, started: Mutex::default(), _arrival: arrival, _consumer: consumer })
        }
    }

    /// Starts to fetch a stopped partition.
    ///
    /// # Errors
    ///
    /// If the client rejects the call.
    pub fn start(&self, partition: u16, offset: u64) -> KafkaResult<()> {
        let (topic, queue) = (self.topic.pointer(), self.queue.pointer());
        let offset = offset.try_into().unwrap_or(i64::MAX);
        // SAFETY: both handles are valid. The last error belongs to this thread.
        unsafe {
            if native::rd_kafka_consume_start_queue(topic, partition.into(), offset, queue) != 0 {
                return Err(KafkaError::MessageConsumption(native::rd_kafka_last_error().into()));
            }
        }
        self.started.lock().insert(partition);
        Ok(())
    }

    #[must_use]
    pub fn started(&self) -> BTreeSet<u16> {
        self.started.lock().clone()
    }

    /// Stops partitions and discards their queued events. It waits for a thread of the client, but not for Kafka.
    pub fn stop(&self, partitions: &BTreeSet<u16>) {
        for &partition in partitions.iter().filter(|partition| self.started.lock().remove(partition)) {
            // SAFETY: the handle is valid, and the partition was started.
            unsafe { native::rd_kafka_consume_stop(self.topic.pointer(), partition.into()) };
        }
    }

    /// The number of fetched events that were not polled yet.
    #[must_use]
    pub fn backlog(&self) -> usize {
        // SAFETY: the handle is valid.
        unsafe { native::rd_kafka_queue_length(self.queue.pointer()) }
    }

    /// Returns the next event and its partition without waiting.
    #[must_use]
    pub fn poll(&self) -> Option<(u16, FetchEvent<'_>)> {
        loop {
            // SAFETY: the handle is valid. The caller owns the returned message.
            let message = unsafe {
                let message = native::rd_kafka_consume_queue(self.queue.pointer(), 0);
                Owned::new(message, native::rd_kafka_message_destroy).ok()?
            };
            let record = FetchedRecord(message, PhantomData);
            let Ok(partition) = u16::try_from(record.fields().partition) else { continue };
            #[expect(clippy::wildcard_enum_match_arm, reason = "all other codes are failures")]
            let event = match RDKafkaErrorCode::from(record.fields().err) {
                RDKafkaErrorCode::NoError => FetchEvent::Record(record),
                RDKafkaErrorCode::PartitionEOF => FetchEvent::End(record.offset()),
                RDKafkaErrorCode::AutoOffsetReset => FetchEvent::OutOfRange,
                code => FetchEvent::Failed(KafkaError::MessageConsumption(code)),
            };
            return Some((partition, event));
        }
    }
}

impl Drop for TopicQueue {
    fn drop(&mut self) {
        self.stop(&self.started());
        // SAFETY: the handle is valid. The callback runs under the lock that this call takes.
        unsafe { native::rd_kafka_queue_cb_event_enable(self.queue.pointer(), None, null_mut()) };
    }
}

impl FetchedRecord<'_> {
    fn fields(&self) -> &native::rd_kafka_message_t {
        // SAFETY: this value owns the message.
        unsafe { &*self.0.pointer() }
    }

    /// # Safety
    ///
    /// `start` is null, or points to `length` bytes of this message.
    unsafe fn bytes(&self, start: *const c_void, length: usize) -> Option<&[u8]> {
        // SAFETY: guaranteed by the caller.
        (!start.is_null()).then(|| unsafe { std::slice::from_raw_parts(start.cast(), length) })
    }

    #[must_use]
    pub fn offset(&self) -> u64 {
        self.fields().offset.try_into().unwrap_or(0)
    }

    #[must_use]
    pub fn key(&self) -> Option<&[u8]> {
        // SAFETY: the key belongs to the message.
        unsafe { self.bytes(self.fields().key, self.fields().key_len) }
    }

    #[must_use]
    pub fn value(&self) -> Option<&[u8]> {
        // SAFETY: the payload belongs to the message.
        unsafe { self.bytes(self.fields().payload, self.fields().len) }
    }

    #[must_use]
    pub fn timestamp_ms(&self) -> Option<u64> {
        // SAFETY: the message is valid, and the second argument is optional.
        unsafe { native::rd_kafka_message_timestamp(self.0.pointer(), null_mut()) }.try_into().ok()
    }

    #[must_use]
    pub fn leader_epoch(&self) -> Option<u32> {
        // SAFETY: the message is valid.
        unsafe { native::rd_kafka_message_leader_epoch(self.0.pointer()) }.try_into().ok()
    }

    /// Omits a header if its name is not UTF-8 or its value is null.
    #[must_use]
    pub fn headers(&self) -> Vec<(&str, &[u8])> {
        const OK: native::rd_kafka_resp_err_t = native::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR;
        let mut headers = null_mut();
        // SAFETY: the headers belong to the message. Each name ends with a zero byte.
        unsafe {
            if native::rd_kafka_message_headers(self.0.pointer(), &raw mut headers) != OK {
                return Vec::new();
            }
            let header = |index| {
                let (mut name, mut value, mut length) = (null(), null(), 0);
                let code = native::rd_kafka_header_get_all(
                    headers,
                    index,
                    &raw mut name,
                    &raw mut value,
                    &raw mut length,
                );
                if code != OK {
                    return None;
                }
                CStr::from_ptr(name).to_str().ok().zip(self.bytes(value, length))
            };
            (0..native::rd_kafka_header_cnt(headers)).filter_map(header).collect()
        }
    }
}
