//! The form and the size of messages in JSON.

use tidemill_server::stream_service::Delivered;

/// The approximate size of the field names, IDs and times of one message.
const FRAME_BYTES: usize = 224;
/// The size of the field names of one user property.
const PROPERTY_BYTES: usize = 24;

/// Returns `None` if the payload is sent in Base64. Binary data can be valid UTF-8, and six times as large in JSON.
pub(super) fn payload_text(payload: &[u8]) -> Option<&str> {
    str::from_utf8(payload).ok().filter(|_| escaped_bytes(payload) <= text_bytes_max(payload))
}

/// Estimates the size of `messages` in a response.
pub(super) fn json_bytes(messages: &[Delivered]) -> usize {
    let of_message = |Delivered { message, .. }: &Delivered| {
        let payload = &message.payload[..];
        let payload_bytes = escaped_bytes(payload).clamp(payload.len() * 4 / 3, text_bytes_max(payload));
        let properties = message.properties.as_deref();
        let pairs = properties.map(|properties| properties.user_properties.as_slice()).unwrap_or_default();
        let texts = [message.topic.as_str(), &message.publisher]
            .into_iter()
            .chain(properties.and_then(|properties| properties.content_type.as_deref()))
            .chain(properties.and_then(|properties| properties.response_topic.as_deref()))
            .chain(pairs.iter().flat_map(|(name, value)| [&**name, &**value]));
        let text_bytes: usize = texts.map(|text| escaped_bytes(text.as_bytes())).sum();
        let correlation = properties.and_then(|properties| properties.correlation_data.as_ref());
        let correlation_bytes = correlation.map_or(0, |data| PROPERTY_BYTES + data.len() * 4 / 3);
        FRAME_BYTES + PROPERTY_BYTES * pairs.len() + text_bytes + payload_bytes + correlation_bytes
    };
    messages.iter().map(of_message).sum()
}

fn text_bytes_max(payload: &[u8]) -> usize {
    2 * payload.len() + 256
}

fn escaped_bytes(text: &[u8]) -> usize {
    // Without branches and with sums that fit into a byte, the compiler can use vector instructions.
    let added = |&byte: &u8| {
        let is_short = (byte == b'"') | (byte == b'\\') | (byte == b'\n') | (byte == b'\r') | (byte == b'\t');
        u8::from(is_short) + 5 * u8::from((byte < b' ') & !is_short)
    };
    text.len() + text.chunks(32).map(|chunk| usize::from(chunk.iter().map(added).sum::<u8>())).sum::<usize>()
}
