//! Reads and checks small values that several frames have.

use super::{WireError, narrow};
use tidemill_core::packet::{PacketId, QoS};
use tidemill_core::topic::TopicFilter;

pub(super) fn qos(number: u32) -> Result<QoS, WireError> {
    u8::try_from(number)
        .ok()
        .and_then(QoS::from_number)
        .ok_or(WireError::Value { field: "qos", value: number.into() })
}

pub(super) fn retained_filter(text: String) -> Result<TopicFilter, WireError> {
    TopicFilter::parse(text).map_err(|error| WireError::Topic { field: "retained", error })
}

pub(super) fn packet_id(number: u32) -> Result<PacketId, WireError> {
    let unknown = WireError::Value { field: "packet_id", value: number.into() };
    PacketId::new(narrow(number, "packet_id")?).ok_or(unknown)
}
