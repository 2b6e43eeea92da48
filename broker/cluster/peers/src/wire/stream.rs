//! The body of a stream response. A page is protobuf, so that its messages share the memory of the body.

use super::{WireError, decode, encode, from_halves, narrow, required};
use bytes::Bytes;
use prost::Message as _;
use std::sync::Arc;
use tidemill_cluster_api::StreamResult;
use tidemill_core::message::Message;
use tidemill_core::record::halves;
use tidemill_core::stream::call::{Offer, Page, Reply};
use tidemill_core::stream::entry::Entry;
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::stream::token::Position;

#[derive(prost::Message)]
struct StreamResponse {
    /// The page of a [`Reply::Page`] or a [`Reply::History`].
    #[prost(message, optional, tag = "1")]
    page: Option<StreamPage>,
    /// The encoded [`StreamResult`] without its page. It is empty for a [`Reply::Page`].
    #[prost(bytes = "bytes", tag = "2")]
    result: Bytes,
}

pub(crate) fn encode_response(result: &StreamResult) -> Bytes {
    let (page, result) = match result {
        Ok(Reply::Page(page)) => (Some(page), Bytes::new()),
        Ok(Reply::History(history)) => (Some(&history.page), encode(result)),
        Ok(_) | Err(_) => (None, encode(result)),
    };
    StreamResponse { page: page.map(StreamPage::new), result }.encode_to_vec().into()
}

pub(crate) fn decode_response(body: Bytes) -> Result<StreamResult, WireError> {
    let StreamResponse { page, result } = StreamResponse::decode(body)?;
    if result.is_empty() {
        return Ok(Ok(Reply::Page(required(page, "page")?.read()?)));
    }
    let mut result: StreamResult = decode(&result)?;
    if let Ok(Reply::History(history)) = &mut result {
        history.page = required(page, "page")?.read()?;
    }
    Ok(result)
}

/// A [`Page`].
#[derive(prost::Message)]
struct StreamPage {
    #[prost(message, repeated, tag = "1")]
    offers: Vec<StreamOffer>,
    #[prost(uint32, tag = "2")]
    identity: u32,
    #[prost(uint64, tag = "3")]
    offset: u64,
    #[prost(uint64, tag = "4")]
    position_ms: u64,
    #[prost(uint64, tag = "5")]
    delivered_ms: u64,
    #[prost(uint64, tag = "6")]
    version: u64,
    #[prost(uint64, optional, tag = "7")]
    due_in_ms: Option<u64>,
    #[prost(uint64, optional, tag = "8")]
    missed_until_ms: Option<u64>,
    #[prost(bool, tag = "9")]
    has_more: bool,
    #[prost(bool, tag = "10")]
    is_repositioned: bool,
    #[prost(bool, tag = "11")]
    is_blocked: bool,
    #[prost(bool, tag = "12")]
    is_start_ignored: bool,
}

#[derive(prost::Message)]
struct StreamOffer {
    #[prost(uint64, tag = "1")]
    offset: u64,
    #[prost(fixed64, tag = "2")]
    timestamp_high: u64,
    #[prost(fixed64, tag = "3")]
    timestamp_low: u64,
    /// In the versioned message encoding.
    #[prost(bytes = "bytes", tag = "4")]
    message: Bytes,
    #[prost(uint32, tag = "5")]
    attempt: u32,
}

impl StreamPage {
    fn new(page: &Page) -> Self {
        let offers = page.offers.iter().map(|Offer { entry, attempt }| {
            let (timestamp_high, timestamp_low) = halves(entry.timestamp.0);
            let (message, attempt) = (Message::encode(&entry.message), (*attempt).into());
            StreamOffer { offset: entry.offset, timestamp_high, timestamp_low, message, attempt }
        });
        Self {
            offers: offers.collect(),
            identity: page.position.identity,
            offset: page.position.offset,
            position_ms: page.position.ms,
            delivered_ms: page.delivered_ms,
            version: page.version,
            due_in_ms: page.due_in_ms,
            missed_until_ms: page.missed_until_ms,
            has_more: page.has_more,
            is_repositioned: page.is_repositioned,
            is_blocked: page.is_blocked,
            is_start_ignored: page.is_start_ignored,
        }
    }

    fn read(self) -> Result<Page, WireError> {
        let offers = self.offers.into_iter().map(|offer| {
            let timestamp = Timestamp(from_halves(offer.timestamp_high, offer.timestamp_low));
            let message = Arc::new(Message::decode(offer.message)?);
            let attempt = narrow(offer.attempt, "attempt")?;
            Ok(Offer { entry: Entry { offset: offer.offset, timestamp, message }, attempt })
        });
        Ok(Page {
            offers: offers.collect::<Result<_, WireError>>()?,
            position: Position { identity: self.identity, offset: self.offset, ms: self.position_ms },
            delivered_ms: self.delivered_ms,
            version: self.version,
            due_in_ms: self.due_in_ms,
            missed_until_ms: self.missed_until_ms,
            has_more: self.has_more,
            is_repositioned: self.is_repositioned,
            is_blocked: self.is_blocked,
            is_start_ignored: self.is_start_ignored,
        })
    }
}
