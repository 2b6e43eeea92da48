//! Writes and reads the frame of a forward by hand, because nearly every frame is one. The bytes are protobuf's.

use super::deliver::Forward;
use bytes::{Buf, BytesMut};
use prost::encoding::{decode_varint, encoded_len_varint};

// The keys of the fields, as varints: their number, and whether a number (0) or a length (2) follows.
const SENDER_EPOCH: [u8; 1] = [1 << 3];
const DATA_SEQUENCE: [u8; 1] = [2 << 3];
const FORWARD: [u8; 2] = [0x80 | (42 % 16) << 3 | 2, 42 / 16];
const SEQUENCE: [u8; 1] = [1 << 3];
const RECORD: [u8; 1] = [2 << 3 | 2];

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
        put_varint(head + size(FORWARD, body) + body, output);
        put(SENDER_EPOCH, self.sender_epoch, output);
        put(DATA_SEQUENCE, self.data_sequence, output);
        put(FORWARD, body, output);
        put(SEQUENCE, self.sequence, output);
        put(RECORD, record, output);
        output.extend_from_slice(self.record);
    }
}

/// A [`PlainForward`] that was received.
#[derive(Debug)]
pub struct ForwardFrame {
    pub sender_epoch: u64,
    pub data_sequence: u64,
    pub forward: Forward,
}

/// Takes the next frame out of `input` if it is a whole [`PlainForward`] of at most `bytes_max`. Anything else is left for
/// [`super::take_frame`].
#[inline]
pub fn take_forward(input: &mut BytesMut, bytes_max: usize) -> Option<ForwardFrame> {
    let mut rest = &input[..];
    let length =
        usize::try_from(decode_varint(&mut rest).ok()?).ok().filter(|length| *length <= bytes_max)?;
    let PlainForward { sender_epoch, data_sequence, sequence, record } = parse(rest.get(..length)?)?;
    let record_bytes = record.len();
    input.advance(input.len() - rest.len() + length - record_bytes);
    let forward = Forward { sequence, record: input.split_to(record_bytes).freeze(), groups: Vec::new() };
    Some(ForwardFrame { sender_epoch, data_sequence, forward })
}

#[inline]
fn parse(mut rest: &[u8]) -> Option<PlainForward<'_>> {
    let sender_epoch = take(SENDER_EPOCH, &mut rest)?;
    let data_sequence = take(DATA_SEQUENCE, &mut rest)?;
    take(FORWARD, &mut rest).filter(|length| *length == rest.len() as u64)?;
    let sequence = take(SEQUENCE, &mut rest)?;
    take(RECORD, &mut rest).filter(|length| *length == rest.len() as u64)?;
    Some(PlainForward { sender_epoch, data_sequence, sequence, record: rest })
}

// Protobuf leaves out a field whose value is 0.

fn size<const N: usize>(key: [u8; N], value: u64) -> u64 {
    if value == 0 { 0 } else { (key.len() + encoded_len_varint(value)) as u64 }
}

#[inline]
fn put<const N: usize>(key: [u8; N], value: u64, output: &mut Vec<u8>) {
    if value != 0 {
        output.extend_from_slice(&key);
        put_varint(value, output);
    }
}

#[inline]
fn put_varint(mut value: u64, output: &mut Vec<u8>) {
    while value >= 0x80 {
        output.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    output.push(value.to_le_bytes()[0]);
}

#[inline]
fn take<const N: usize>(key: [u8; N], input: &mut &[u8]) -> Option<u64> {
    let (found, rest) = input.split_first_chunk()?;
    if *found != key {
        return Some(0);
    }
    *input = rest;
    decode_varint(input).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Body, Frame, take_frame};
    use proptest::prelude::*;
    use prost::Message;

    /// The frame, and how much was taken.
    fn read(bytes: &[u8], bytes_max: usize) -> Option<(Frame, usize)> {
        let mut input = BytesMut::from(bytes);
        let Some(ForwardFrame { sender_epoch, data_sequence, forward }) = take_forward(&mut input, bytes_max)
        else {
            assert_eq!(input, bytes);
            return None;
        };
        Some((
            Frame { sender_epoch, data_sequence, body: Some(Body::Forward(forward)) },
            bytes.len() - input.len(),
        ))
    }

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

            prop_assert_eq!(&written, &frame.to_wire());
            let (length, place) = (frame.encoded_len(), place % written.len());
            prop_assert!(length <= record.len() + OVERHEAD_BYTES_MAX);
            prop_assert_eq!(read(&written.repeat(2), length), Some((frame, written.len())));
            prop_assert_eq!(read(&written, length - 1), None);
            prop_assert_eq!(read(&written[..place], length), None);
            written[place] = byte;
            if let Some(by_hand) = read(&written, length) {
                prop_assert_eq!(Ok(Some(by_hand)), take_frame(&mut written[..].into(), length));
            }
        }
    }
}
