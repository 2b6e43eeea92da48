//! Splits frames of the control lane into parts. What such a frame holds is bounded by a session or by a broker, not by
//! the largest packet, so one that is larger than a part travels in several. They follow each other on the lane; only
//! urgent frames, which are small, come in between.

use super::{Body, Frame, WireError, required};
use bytes::{Bytes, BytesMut};
use prost::Message;

/// Bytes of a frame in one part; far below the smallest bound that a peer may have.
pub const PART_BYTES: usize = 32 * 1024;
/// Largest frame that is reassembled; far above what the connections of one broker need.
const WHOLE_BYTES_MAX: usize = 1 << 30;

/// A part of a large frame on the control lane. The contents together are one Frame without its length.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Part {
    #[prost(bytes = "bytes", tag = "1")]
    pub content: Bytes,
    #[prost(bool, tag = "2")]
    pub more: bool,
}

impl Frame {
    /// Encodes the frame in parts, in order.
    #[must_use]
    pub fn to_parts(&self) -> Vec<Bytes> {
        let mut rest = Bytes::from(self.encode_to_vec());
        let mut parts = Vec::with_capacity(rest.len() / PART_BYTES + 1);
        while !rest.is_empty() {
            let content = rest.split_to(rest.len().min(PART_BYTES));
            let part = Body::Part(Part { content, more: !rest.is_empty() });
            let (sender_epoch, data_sequence) = (self.sender_epoch, self.data_sequence);
            parts.push(Self { sender_epoch, data_sequence, body: Some(part) }.to_wire());
        }
        parts
    }
}

/// Reassembles the frames of one lane.
#[derive(Debug, Default)]
pub struct Assembly(BytesMut);

impl Assembly {
    /// Takes the next part; returns the content of the frame when this was the last one.
    ///
    /// # Errors
    ///
    /// [`WireError`] when the whole is too large or is no frame; the link must be closed.
    pub fn add(&mut self, part: &Part) -> Result<Option<Body>, WireError> {
        let bytes = self.0.len() + part.content.len();
        if bytes > WHOLE_BYTES_MAX {
            return Err(WireError::TooLarge { bytes, bytes_max: WHOLE_BYTES_MAX });
        }
        self.0.extend_from_slice(&part.content);
        if part.more {
            return Ok(None);
        }
        let frame = Frame::decode(std::mem::take(&mut self.0).freeze())?;
        required(frame.body, "body").map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::request::Request;
    use crate::wire::take_frame;

    #[test]
    fn a_frame_of_any_size_travels_in_frames_that_every_link_takes() {
        for bytes in [0, PART_BYTES, 10 * PART_BYTES, 10_000_000] {
            let request = Request { id: 7, method: "m".into(), group: 3, body: vec![5; bytes].into() };
            let frame = Frame { sender_epoch: 4, data_sequence: 0, body: Some(Body::Request(request)) };
            let mut assembly = Assembly::default();
            let mut whole = None;

            for part in frame.to_parts() {
                assert!(part.len() < 2 * PART_BYTES);
                assert_eq!(whole, None, "the last part is the last one");
                let read = take_frame(&mut BytesMut::from(&part[..]), 2 * PART_BYTES).unwrap().unwrap().0;
                assert_eq!(read.sender_epoch, 4);
                let Some(Body::Part(part)) = read.body else { panic!("{read:?}") };
                whole = assembly.add(&part).unwrap();
            }

            assert_eq!(whole, frame.body);
        }
    }
}
