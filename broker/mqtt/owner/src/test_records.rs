//! Records for the tests of the log searches.

use bytes::Bytes;
use std::sync::Arc;
use tidemill_core::member::{Incarnation, Member, MemberId};
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::partition::Partition;
use tidemill_core::record::{Origin, Record};
use tidemill_core::topic::TopicName;
use tidemill_store::Log;
use tidemill_store::memory::MemoryLog;
use tokio::sync::oneshot;

pub(crate) const PARTITION: Partition = Partition(1);

pub(crate) fn origin() -> Origin {
    Origin {
        member: Member { id: MemberId::new("b"), incarnation: Incarnation(1) },
        producer: 1,
        sequence: 0,
    }
}

pub(crate) fn publish(unique_id: u128) -> Record {
    let topic = TopicName::parse("t").unwrap();
    let message = Arc::new(Message::new(topic, Bytes::new(), QoS::ExactlyOnce, "p".into(), 0));
    Record { mark: false, origin: origin(), unique_id: Some(unique_id), message }
}

pub(crate) async fn append(log: &MemoryLog, record: &Record) {
    let (done, is_done) = oneshot::channel();
    log.append(PARTITION, &mut |_| record.encode(), Box::new(move |result| drop(done.send(result))));
    is_done.await.unwrap().unwrap();
}
