//! Reads a stream backward, and merges the results of its partitions.

use super::Streams;
use super::receive::merge;
use super::start::parse_last;
use crate::owner::monitor::Count;
use futures::future::try_join_all;
use std::cmp::Reverse;
use tidemill_core::stream::call::{History, Query, Refusal, Reply, Request};
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::stream::token::{Start, Token, TokenError};
use tidemill_core::topic::TopicFilter;
use tidemill_server::stream_service::{ANSWER_BYTES_MAX, Received, StreamError};

#[derive(Debug, Clone)]
pub struct HistoryQuery {
    /// A position in any form that `last` accepts. The default is the end of the stream.
    pub before: Option<String>,
    pub max: usize,
    pub bytes_max: usize,
    pub filter: Option<TopicFilter>,
}

#[derive(Debug)]
pub struct HistoryPage {
    /// The position from which the next older page is read.
    pub before: String,
    /// `last` continues with newer messages. `has_more` refers to older messages.
    pub received: Received,
}

impl Streams {
    /// Returns the newest matching messages before a position.
    ///
    /// # Errors
    ///
    /// See [`StreamError`].
    pub async fn history(&self, name: &str, query: HistoryQuery) -> Result<HistoryPage, StreamError> {
        let asking = &self.asking_for_client(name)?;
        let invalid = |reason: String| asking.invalid(reason.replacen("last ", "before ", 1));
        let before =
            query.before.as_deref().map(str::trim).filter(|text| !text.is_empty()).unwrap_or("latest");
        let mut token = parse_last(before, asking.stream.made.definition.partitions).map_err(invalid)?;
        let bytes_max = query.bytes_max.clamp(1, ANSWER_BYTES_MAX);
        let bytes = bytes_max.min(2 * ANSWER_BYTES_MAX / token.0.len());
        let reads = asking.partitions().zip(token.0.clone()).map(|(partition, mut start)| {
            // The message with this timestamp is excluded.
            if let Start::After(Timestamp(bits)) = &mut start {
                *bits = bits.saturating_sub(1);
            }
            let query = Query {
                start,
                most: query.max,
                bytes,
                filter: query.filter.clone(),
                taker: None,
                is_fresh: false,
            };
            async move {
                match asking.ask(partition, &Request::History(query)).await {
                    Ok(Reply::History(history)) => Ok(history),
                    Err(Refusal::Foreign) => Err(invalid(TokenError::Foreign.to_string())),
                    other => Err(asking.error(other.err().unwrap_or(Refusal::NotOwner))),
                }
            }
        });
        let mut histories = try_join_all(reads).await?;
        keep_newest(&mut histories, query.max, bytes_max);
        let last = Token(histories.iter().map(|history| Start::At(history.end)).collect()).to_text();
        let pages = asking.partitions().zip(histories.into_iter().map(|history| history.page));
        let mut received = merge(pages.collect(), &mut token);
        asking.parts.monitor.counter(name, Count::Delivered).inc_by(received.messages.len() as u64);
        Ok(HistoryPage { before: std::mem::replace(&mut received.last, last), received })
    }
}

/// Applies the limits across partitions. A message is also left for the next page if another partition may still have a
/// newer one.
fn keep_newest(histories: &mut [History], most: usize, bytes_max: usize) {
    let entries = histories.iter().flat_map(|history| &history.page.offers).map(|offer| &offer.entry);
    let mut entries: Vec<_> = entries.collect();
    entries.sort_by_key(|entry| Reverse(entry.timestamp));
    let mut bytes = 0;
    let last_within_limits = entries.iter().zip(1..).find_map(|(entry, count)| {
        bytes += entry.message.queue_bytes();
        (most <= count || bytes >= bytes_max).then_some(entry.timestamp)
    });
    let incomplete =
        histories.iter().filter(|history| history.page.has_more).map(|history| history.scanned_to);
    let Some(oldest) = incomplete.chain(last_within_limits).max() else { return };
    for History { page, .. } in histories {
        let kept = page.offers.partition_point(|offer| offer.entry.timestamp >= oldest);
        if let Some(offer) = page.offers.drain(kept..).next() {
            page.position.offset = offer.entry.offset + 1;
            page.has_more = true;
        }
    }
}
