//! Counts how often a message was bridged, to end loops.

use crate::Unmappable;
use tidemill_core::message::Message;

/// The name of the user property and of the header.
pub(crate) const HOPS: &str = "tidemill-hops";
const HOPS_MAX: u64 = 8;

/// The count after one more hop. The dead letter of a loop may pass one more bridge.
pub(crate) fn next(message: &Message) -> Result<u64, Unmappable> {
    let properties = message.properties.iter().flat_map(|all| &all.user_properties);
    let counts = properties.filter(|(name, _)| name == HOPS).filter_map(|(_, value)| value.parse().ok());
    let hops = counts.max().unwrap_or(0);
    let limit = HOPS_MAX + u64::from(message.topic.as_str().starts_with("$dead/"));
    if hops < limit { Ok(hops + 1) } else { Err(Unmappable::Loop) }
}

pub(crate) fn set(message: &mut Message, hops: u64) {
    let properties = &mut message.properties.get_or_insert_default().user_properties;
    properties.retain(|(name, _)| name != HOPS);
    properties.push((bytestring::ByteString::from_static(HOPS), hops.to_string().into()));
}
