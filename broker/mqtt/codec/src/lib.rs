//! Decodes and encodes the packets of MQTT 3.1, 3.1.1 and 5.0.
//!
//! A connection decodes with a [`Codec`], which refuses packets that a client may not send. Every writer to a client
//! has a copy of its [`Encoder`]. This crate encodes and decodes PUBLISH and short acknowledgements itself. All other
//! packets go through `rmqtt-codec`, after checks that it does not make.

mod burst;
mod client;
mod codec;
mod decode;
mod encode;
mod error;
mod will_expiry;
mod wire;

pub use burst::{PLAIN_ACK_BYTES, PlainPublish};
pub use client::{ClientCodec, ServerPacket};
pub use codec::{Codec, DecodeLimits, SHARED_PAYLOAD_BYTES_MIN};
pub use encode::{Encoder, PublishParts};
pub use error::{DecodeError, EncodeError};
