//! WebSocket frames (RFC 6455 section 5). MQTT is a stream in them, so payload is passed on as it comes: no frame is collected,
//! whatever length it claims.

use bytes::BytesMut;
use std::collections::VecDeque;

const FINAL: u8 = 0x80;
const MASKED: u8 = 0x80;
const CONTROL_BYTES_MAX: u8 = 125;
/// Pings that wait for their pong; older ones get none (section 5.5.3).
const PINGS_MAX: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Opcode {
    Binary = 2,
    Close = 8,
    Ping = 9,
    Pong = 10,
}

/// Nothing more can be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("the client closed its WebSocket")]
    Closed,
    #[error("MQTT requires binary WebSocket frames, but the client sent a text frame")]
    Text,
    #[error("the reason in the WebSocket close frame is not valid UTF-8")]
    CloseReason,
    #[error("malformed WebSocket frame: {0}")]
    Malformed(&'static str),
}

/// Reads the frames of a client.
#[derive(Debug, Default)]
pub struct FrameReader {
    head: [u8; 14],
    head_bytes: usize,
    /// The frame whose payload is being read.
    frame: Option<Frame>,
    /// The last data frame was not the final one of its message.
    is_continued: bool,
    /// Payload of the control frame that is being read.
    control: BytesMut,
    pings: VecDeque<BytesMut>,
    failure: Option<FrameError>,
}

#[derive(Debug)]
struct Frame {
    opcode: Opcode,
    /// Turned so that it begins at the next byte.
    mask: [u8; 4],
    left: u64,
}

impl FrameReader {
    /// Appends the payload in `input` to `output`.
    ///
    /// # Errors
    ///
    /// [`FrameError`]: close the connection after what is in `output`.
    pub fn read(&mut self, input: &[u8], output: &mut BytesMut) -> Result<(), FrameError> {
        self.failure = self.failure.or_else(|| self.read_frames(input, output).err());
        self.failure.map_or(Ok(()), Err)
    }

    pub(super) fn take_ping(&mut self) -> Option<BytesMut> {
        self.pings.pop_front()
    }

    /// Section 7.4.1.
    pub(super) fn closing_status(&self) -> u16 {
        match self.failure {
            None | Some(FrameError::Closed) => 1_000,
            Some(FrameError::Malformed(_)) => 1_002,
            Some(FrameError::Text) => 1_003,
            Some(FrameError::CloseReason) => 1_007,
        }
    }

    fn read_frames(&mut self, mut input: &[u8], output: &mut BytesMut) -> Result<(), FrameError> {
        loop {
            let Some(frame) = &mut self.frame else {
                let Some(byte) = input.split_off_first() else { return Ok(()) };
                self.head[self.head_bytes] = *byte;
                self.head_bytes += 1;
                self.frame = self.take_head()?;
                continue;
            };
            let (payload, rest) =
                input.split_at(input.len().min(usize::try_from(frame.left).unwrap_or(usize::MAX)));
            input = rest;
            frame.unmask(payload, if frame.opcode == Opcode::Binary { output } else { &mut self.control });
            match frame.opcode {
                _ if frame.left > 0 => return Ok(()),
                Opcode::Binary => {}
                Opcode::Close => return Err(read_close(&self.control)),
                Opcode::Pong => self.control.clear(),
                Opcode::Ping => self.pings.push_back(std::mem::take(&mut self.control)),
            }
            if self.pings.len() > PINGS_MAX {
                self.pings.pop_front();
            }
            self.frame = None;
        }
    }

    /// `None` while the head is not complete.
    fn take_head(&mut self) -> Result<Option<Frame>, FrameError> {
        let [first, second, ref rest @ ..] = self.head[..self.head_bytes] else { return Ok(None) };
        if second & MASKED == 0 {
            return Err(FrameError::Malformed("the frame is not masked"));
        }
        let Some((length, mask)) = rest.split_last_chunk() else { return Ok(None) };
        let left = match (second & !MASKED, length.len()) {
            (short @ ..=CONTROL_BYTES_MAX, 0) => u64::from(short),
            (126, 2) | (127, 8) => length.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
            _ => return Ok(None),
        };
        if i64::try_from(left).is_err() {
            return Err(FrameError::Malformed("the most significant bit of the length is set"));
        }
        let opcode = match (first & !FINAL, self.is_continued) {
            (0, true) | (2, false) => Opcode::Binary,
            (1, _) => return Err(FrameError::Text),
            (8, _) => Opcode::Close,
            (9, _) => Opcode::Ping,
            (10, _) => Opcode::Pong,
            _ => return Err(FrameError::Malformed("unknown or unexpected opcode")),
        };
        if opcode == Opcode::Binary {
            self.is_continued = first & FINAL == 0;
        } else if first & FINAL == 0 || left > u64::from(CONTROL_BYTES_MAX) {
            return Err(FrameError::Malformed("a control frame is fragmented or too long"));
        }
        self.head_bytes = 0;
        Ok(Some(Frame { opcode, mask: *mask, left }))
    }
}

impl Frame {
    fn unmask(&mut self, payload: &[u8], output: &mut BytesMut) {
        let (start, mask) = (output.len(), u32::from_ne_bytes(self.mask));
        output.extend_from_slice(payload);
        let (words, rest) = output[start..].as_chunks_mut();
        for word in words {
            *word = (u32::from_ne_bytes(*word) ^ mask).to_ne_bytes();
        }
        rest.iter_mut().zip(self.mask).for_each(|(byte, mask)| *byte ^= mask);
        self.mask.rotate_left(rest.len());
        self.left -= payload.len() as u64;
    }
}

/// Checks the payload of a close frame (sections 5.5.1 and 7.4).
fn read_close(payload: &[u8]) -> FrameError {
    match payload.split_first_chunk().map(|(status, reason)| (u16::from_be_bytes(*status), reason)) {
        None if payload.is_empty() => FrameError::Closed,
        Some((1_000..=1_003 | 1_007..=1_014 | 3_000..=4_999, reason)) => {
            str::from_utf8(reason).map_or(FrameError::CloseReason, |_| FrameError::Closed)
        }
        _ => FrameError::Malformed("the close frame has an invalid status code"),
    }
}

/// Begins a whole message of the broker, and makes room for its payload.
pub(super) fn put_head(opcode: Opcode, payload_bytes: u16, output: &mut Vec<u8>) {
    output.reserve(4 + usize::from(payload_bytes));
    output.push(FINAL | opcode as u8);
    match payload_bytes.to_be_bytes() {
        [0, short @ ..=CONTROL_BYTES_MAX] => output.push(short),
        [high, low] => output.extend([126, high, low]),
    }
}
