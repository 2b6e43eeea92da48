//! The serde implementations that cannot be derived, mostly because they validate a value from a peer.
//!
//! Only the peer protocol uses serde with core types. The names of serialized fields and variants are part of it.

use crate::member::MemberId;
use crate::packet::Will;
use crate::state::will;
use crate::topic::{SharedFilter, SubscriptionTarget, TopicFilter};
use bytes::Bytes;
use bytestring::ByteString;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Serializes a type as the result of `write`. `read` parses that result, which is deserialized as `$form`.
macro_rules! serialize_as {
    ($type:ty, $form:ty, $write:expr, $read:expr) => {
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                $write(self).serialize(serializer)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                $read(<$form>::deserialize(deserializer)?).map_err(Error::custom)
            }
        }
    };
}

serialize_as!(MemberId, &str, MemberId::as_str, |name| Ok::<_, std::convert::Infallible>(MemberId::new(
    name
)));
serialize_as!(TopicFilter, &str, TopicFilter::as_str, TopicFilter::parse);
serialize_as!(SubscriptionTarget, ByteString, ToString::to_string, |text| SubscriptionTarget::parse(&text));
serialize_as!(SharedFilter, ByteString, ToString::to_string, |text| {
    SharedFilter::parse(&text).ok_or("the shared subscription is invalid")
});
serialize_as!(Will, Bytes, will::encode, will::decode);

pub(crate) fn client_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ByteString, D::Error> {
    let client_id = ByteString::deserialize(deserializer)?;
    if client_id.is_empty() { Err(Error::custom("the client ID is empty")) } else { Ok(client_id) }
}

/// A duration as 32 bits of milliseconds, so that adding it to a time cannot overflow.
pub mod milliseconds {
    use serde::{Deserialize, Deserializer, Serializer};
    use std::time::Duration;

    /// # Errors
    ///
    /// Those of `serializer`.
    pub fn serialize<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u32(duration.as_millis().try_into().unwrap_or(u32::MAX))
    }

    /// # Errors
    ///
    /// Those of `deserializer`.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        Ok(Duration::from_millis(u32::deserialize(deserializer)?.into()))
    }
}

pub(crate) mod optional_arc {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::sync::Arc;

    pub(crate) fn serialize<S: Serializer>(
        value: &Option<Arc<impl Serialize>>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        value.as_deref().serialize(serializer)
    }

    pub(crate) fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Arc<T>>, D::Error> {
        Ok(Option::<T>::deserialize(deserializer)?.map(Arc::new))
    }
}

/// The deliveries from memory that a session has in flight.
pub(crate) mod live_deliveries {
    use crate::message::Message;
    use crate::packet::{PacketId, QoS};
    use crate::session::delivery::{OutgoingDelivery, Source};
    use bytes::Bytes;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::sync::Arc;

    /// Bytes of messages after which further deliveries are left out, as if their host had died. All else that is in
    /// flight is small, and exactly once depends on it.
    const BYTES_MAX: usize = 16 << 20;

    #[derive(Serialize, Deserialize)]
    struct LiveDelivery {
        /// In the versioned message encoding.
        message: Bytes,
        qos: QoS,
        retain: bool,
        identifiers: Vec<u32>,
        sent_as: Option<PacketId>,
    }

    pub(crate) fn serialize<S: Serializer>(
        all: &[OutgoingDelivery],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let mut bytes = 0;
        let within_limit = all.iter().take_while(|delivery| {
            bytes += delivery.message.bytes();
            bytes <= BYTES_MAX
        });
        let deliveries = within_limit.map(|delivery| LiveDelivery {
            message: delivery.message.encode(),
            qos: delivery.qos,
            retain: delivery.retain,
            identifiers: delivery.identifiers.as_deref().unwrap_or(&[]).to_vec(),
            sent_as: delivery.sent_as,
        });
        Vec::from_iter(deliveries).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<OutgoingDelivery>, D::Error> {
        let read = |LiveDelivery { message, qos, retain, identifiers, sent_as }| {
            let message = Arc::new(Message::decode(message).map_err(D::Error::custom)?);
            let identifiers = (!identifiers.is_empty()).then(|| identifiers.into());
            let (source, is_repeated) = (Source::Live, sent_as.is_some());
            Ok(OutgoingDelivery { message, qos, retain, identifiers, source, sent_as, is_repeated })
        };
        Vec::deserialize(deserializer)?.into_iter().map(read).collect()
    }
}
