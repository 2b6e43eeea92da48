//! Writes one PUBLISH into the buffer.

use super::Inner;
use super::buffer::SHARED_PAYLOAD_BYTES_MIN;
use bytes::Bytes;
use std::num::NonZeroU16;
use tidemill_codec::{EncodeError, PublishParts};
use tidemill_core::session::aliases::{AliasChoice, TopicAliases};

/// Encodes a PUBLISH with its topic, with a topic alias, or with both to set a new alias.
#[inline(always)]
pub(super) fn write_with_alias(
    inner: &mut Inner,
    parts: &PublishParts<'_>,
    payload: &Bytes,
) -> Result<(), EncodeError> {
    match NonZeroU16::new(inner.topic_alias_maximum) {
        None => write(inner, parts, payload),
        Some(maximum) => write_aliased(inner, maximum, parts, payload),
    }
}

#[inline(never)]
fn write_aliased(
    inner: &mut Inner,
    maximum: NonZeroU16,
    parts: &PublishParts<'_>,
    payload: &Bytes,
) -> Result<(), EncodeError> {
    let aliases = inner.aliases.get_or_insert_with(|| Box::new(TopicAliases::new(maximum)));
    match aliases.choose(parts.topic) {
        AliasChoice::Topic => write(inner, parts, payload),
        AliasChoice::Known(alias) => {
            write(inner, &PublishParts { topic: "", topic_alias: Some(alias), ..*parts }, payload)
        }
        AliasChoice::New(alias) => {
            match write(inner, &PublishParts { topic_alias: Some(alias), ..*parts }, payload) {
                Ok(()) => {
                    if let Some(aliases) = &mut inner.aliases {
                        aliases.confirm(alias, parts.topic);
                    }
                    Ok(())
                }
                // Without the three bytes of the alias it may fit.
                Err(EncodeError::TooLarge { .. }) => write(inner, parts, payload),
                Err(error @ EncodeError::Unrepresentable(_)) => Err(error),
            }
        }
    }
}

#[inline(always)]
fn write(inner: &mut Inner, parts: &PublishParts<'_>, payload: &Bytes) -> Result<(), EncodeError> {
    let encoder = inner.encoder;
    let chunk = inner.buffer.back();
    let outcome = if payload.len() > SHARED_PAYLOAD_BYTES_MIN {
        let outcome = encoder.encode_publish_head(parts, chunk.encode_into(1));
        if outcome.is_ok() {
            chunk.push_shared(payload.clone());
        }
        outcome
    } else {
        encoder.encode_publish(parts, chunk.encode_into(1))
    };
    if outcome.is_err() {
        chunk.uncount(1);
    }
    outcome
}
