//! The layout of the compacted topic `<prefix>.retained`. The key is the MQTT topic, and the value is the encoded
//! record. A deletion is a tombstone with the encoded record in a header.

use bytes::Bytes;
use rdkafka::message::{BorrowedMessage, Headers, Message as _};
use std::sync::Arc;
use tidemill_core::message::Message;
use tidemill_core::record::Record;
use tidemill_core::topic::TopicName;
use tidemill_kafka::RECORD_HEADER;

/// The record of a deletion, also of one that somebody made with Kafka's tools. `None` in other topics.
pub(super) fn of_deletion(deletion: &BorrowedMessage<'_>) -> Option<Bytes> {
    let key = deletion.key().filter(|_| deletion.topic().ends_with(".retained"))?;
    let own = deletion
        .headers()
        .and_then(|headers| headers.iter().find(|header| header.key == RECORD_HEADER)?.value);
    if let Some(record) = own {
        return Some(Bytes::copy_from_slice(record));
    }
    let topic = TopicName::parse(std::str::from_utf8(key).ok()?).ok()?;
    Some(Record::outside_log(Arc::new(Message::clearing(topic, 0))).encode())
}
