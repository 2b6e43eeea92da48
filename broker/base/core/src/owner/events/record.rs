//! Stores the last event of a client until its `disconnected` event is published.
//!
//! The record has the form of a will of the connection (0, 0), which no owner grants. Release 0.2.0 therefore opens the
//! state, and deletes the record. Its payload has the version, the connection, the time, a flag and the reason.

use super::{ClientEvent, LeftWill};
use crate::attach::{ClientIdentity, ConnectionEpoch, QueueId, SessionNumber};
use crate::binary::{FormatError, Reader, Writer};
use crate::member::OwnerEpoch;
use crate::packet::{QoS, Will, WillAuthor};
use crate::partition::QueueKind;
use crate::state::key::StateKey;
use crate::state::will::StoredWill;
use crate::topic::TopicName;
use bytes::Bytes;
use bytestring::ByteString;

/// The connection in the key of a record.
pub const RECORD_CONNECTION: ConnectionEpoch = ConnectionEpoch { owner: OwnerEpoch(0), counter: 0 };
const VERSION: u8 = 1;

pub(super) fn key(name: ByteString) -> StateKey {
    StateKey::Will {
        session: QueueId { kind: QueueKind::Session, name, number: SessionNumber(0) },
        connection: RECORD_CONNECTION,
    }
}

pub(super) fn encode(event: &ClientEvent, is_published: bool) -> Bytes {
    let mut payload = Writer::versioned(VERSION, 48);
    for number in
        [event.connection.owner.0.into(), event.connection.counter.into(), event.time_ms, is_published.into()]
    {
        payload.number(number);
    }
    payload.text(event.reason.as_deref().unwrap_or_default());
    let ClientIdentity { username: user, address } = ClientIdentity::clone(&event.identity);
    let will = Will {
        topic: TopicName::parse(ByteString::from_static("$tidemill/client"))
            .expect("the constant is a topic name"),
        payload: payload.finish(),
        qos: QoS::AtMostOnce,
        retain: false,
        delay_secs: 0,
        properties: None,
        author: Some(Box::new(WillAuthor { user, address, listener: ByteString::new(), skips_acl: false })),
    };
    StoredWill { session_expiry_secs: 0, will }.encode()
}

/// Returns the event, and whether it was published. A later version can append fields.
pub(super) fn decode(left: LeftWill) -> Result<(ClientEvent, bool), FormatError> {
    let Will { payload, author, .. } = left.stored.will;
    let (username, address) = author.map(|author| (author.user, author.address)).unwrap_or_default();
    let mut reader = Reader::new(payload);
    reader.u8("event version")?;
    let connection = ConnectionEpoch {
        owner: OwnerEpoch(reader.number_u32("event owner")?),
        counter: reader.number_u32("event counter")?,
    };
    let (time_ms, is_published) = (reader.number("event time")?, reader.number("event flag")? == 1);
    let reason = Some(reader.text("event reason")?).filter(|reason| !reason.is_empty());
    Ok((
        ClientEvent { connection, identity: ClientIdentity { username, address }.into(), time_ms, reason },
        is_published,
    ))
}
