//! How much memory a retained message takes.

use crate::message::Message;
use crate::packet::PublishProperties;
use crate::topic::TopicName;
use bytestring::ByteString;

/// Average overhead of an allocation.
const ALLOCATION_BYTES: usize = 16;

/// The message in its `Arc`, and the allocations of topic, payload and publisher.
const MESSAGE_BYTES: usize = 2 * size_of::<usize>() + size_of::<Message>() + 3 * ALLOCATION_BYTES;

/// The properties in their box, and the allocations of their three texts.
const PROPERTIES_BYTES: usize = size_of::<PublishProperties>() + 4 * ALLOCATION_BYTES;

const USER_PROPERTY_BYTES: usize = size_of::<(ByteString, ByteString)>() + 2 * ALLOCATION_BYTES;

/// An entry of the index by expiry. Nodes of a B-tree are at least half full, hence twice the size of an entry.
const EXPIRY_BYTES: usize = 2 * size_of::<(u64, TopicName)>();

/// One topic level without its text.
const LEVEL_BYTES: usize = 2 * (size_of::<Box<str>>() + size_of::<super::node::Node>());

/// Memory of a topic level that no other retained topic uses.
pub(super) fn level_bytes(level: &str) -> usize {
    LEVEL_BYTES + level.len()
}

/// The size of a message in the store.
pub(super) trait MessageSize {
    /// Memory that is freed with the message, without the levels of its topic.
    fn retained_bytes(&self) -> usize;
}

impl MessageSize for Message {
    fn retained_bytes(&self) -> usize {
        let properties = self.properties.as_ref().map_or(0, |properties| {
            PROPERTIES_BYTES + properties.user_properties.len() * USER_PROPERTY_BYTES
        });
        let expiry = if self.expires_ms().is_some() { EXPIRY_BYTES } else { 0 };
        MESSAGE_BYTES + self.bytes() + self.publisher.len() + properties + expiry
    }
}
