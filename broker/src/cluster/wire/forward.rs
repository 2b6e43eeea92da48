//! Writes and reads the frame of a forward by hand, because nearly every frame is one. The bytes are protobuf's.

use super::deliver::Forward;
use super::{Body, Frame};
use bytes::{Buf, Bytes};
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

// The keys of the fields: their number, and whether a number (0) or a length (2) follows.
const SENDER_EPOCH: u64 = 1 << 3;
const DATA_SEQUENCE: u64 = 2 << 3;
const FORWARD: u64 = 42 << 3 | 2;
const SEQUENCE: u64 = 1 << 3;
const RECORD: u64 = 2 << 3 | 2;

/// The most that the frame adds to its record.
pub const OVERHEAD_BYTES_MAX: usize = 56;

/// The frame of a [`Forward`] that names no groups.
#[derive(Debug, Clone, Copy)]
pub struct PlainForward<'a> {
    pub sender_epoch: u64,
    pub data_sequence: u64,
    pub sequence: u64,
    /// Never empty.
    pub record: &'a [u8],
}

impl PlainForward<'_> {
    /// Appends the frame, length first.
    pub fn write(self, output: &mut Vec<u8>) {
        let record = self.record.len() as u64;
        let body = size(SEQUENCE, self.sequence) + size(RECORD, record) + record;
        let head = size(SENDER_EPOCH, self.sender_epoch) + size(DATA_SEQUENCE, self.data_sequence);
        encode_varint(head + size(FORWARD, body) + body, output);
        put(SENDER_EPOCH, self.sender_epoch, output);
        put(DATA_SEQUENCE, self.data_sequence, output);
        put(FORWARD, body, output);
        put(SEQUENCE, self.sequence, output);
        put(RECORD, record, output);
        output.extend_from_slice(self.record);
    }
}

/// Reads what [`PlainForward::write`] writes after the length, and gives any other frame back.
pub(super) fn read(mut frame: Bytes) -> Result<Frame, Bytes> {
    let Some(PlainForward { sender_epoch, data_sequence, sequence, record }) = parse(&frame) else {
        return Err(frame);
    };
    frame.advance(frame.len() - record.len());
    let forward = Forward { sequence, record: frame, groups: Vec::new() };
    Ok(Frame { sender_epoch, data_sequence, body: Some(Body::Forward(forward)) })
}

fn parse(mut rest: &[u8]) -> Option<PlainForward<'_>> {
    let sender_epoch = take(SENDER_EPOCH, &mut rest)?;
    let data_sequence = take(DATA_SEQUENCE, &mut rest)?;
    take(FORWARD, &mut rest).filter(|length| *length == rest.len() as u64)?;
    let sequence = take(SEQUENCE, &mut rest)?;
    take(RECORD, &mut rest).filter(|length| *length == rest.len() as u64)?;
    Some(PlainForward { sender_epoch, data_sequence, sequence, record: rest })
}

// Protobuf leaves out a field whose value is 0.

fn size(key: u64, value: u64) -> u64 {
    if value == 0 { 0 } else { (encoded_len_varint(key) + encoded_len_varint(value)) as u64 }
}

fn put(key: u64, value: u64, output: &mut Vec<u8>) {
    if value != 0 {
        encode_varint(key, output);
        encode_varint(value, output);
    }
}

fn take(key: u64, input: &mut &[u8]) -> Option<u64> {
    let mut rest = *input;
    if decode_varint(&mut rest).ok()? != key {
        return Some(0);
    }
    *input = rest;
    decode_varint(input).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use prost::Message;

    proptest! {
        #[test]
        fn the_bytes_are_protobufs_and_damaged_ones_are_never_read_otherwise(
            [sender_epoch, data_sequence, sequence] in prop::array::uniform3(prop_oneof![0..3_u64, any::<u64>()]),
            record in prop::collection::vec(any::<u8>(), 1..300),
            (place, byte) in (0..40_usize, any::<u8>()),
        ) {
            let forward = Forward { sequence, record: record.clone().into(), groups: Vec::new() };
            let frame = Frame { sender_epoch, data_sequence, body: Some(Body::Forward(forward)) };
            let mut written = Vec::new();

            PlainForward { sender_epoch, data_sequence, sequence, record: &record }.write(&mut written);

            prop_assert_eq!(written, frame.to_wire());
            let mut bytes = frame.encode_to_vec();
            prop_assert!(bytes.len() <= record.len() + OVERHEAD_BYTES_MAX);
            prop_assert_eq!(read(bytes.clone().into()), Ok(frame));
            let place = place % bytes.len();
            bytes[place] = byte;
            if let Ok(by_hand) = read(bytes.clone().into()) {
                prop_assert_eq!(Ok(by_hand), Frame::decode(&bytes[..]));
            }
        }
    }
}
