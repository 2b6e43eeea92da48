//! Bodies of requests and answers, and the memory that all of them may take together.

use super::Failure;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http_body_util::BodyExt;
use serde::de::{DeserializeOwned, Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::cell::Cell;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// Each for requests, reads and answers. Beyond it requests are refused, reads are small, and answers wait.
pub(super) const TOTAL_BYTES_MAX: usize = 64 << 20;
/// So much of each body is not counted, so that slow clients with large ones do not stop the others.
const FREE_BYTES: usize = 16 << 10;
const BODY_WAIT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Bodies {
    requests: Arc<Semaphore>,
    reads: Arc<Semaphore>,
    answers: Arc<Semaphore>,
}

/// Bytes that are counted until they are dropped.
#[derive(Default)]
struct Counted {
    bytes: Vec<u8>,
    room: Option<OwnedSemaphorePermit>,
}

impl Bodies {
    pub(super) fn new() -> Self {
        let room = || Arc::new(Semaphore::new(TOTAL_BYTES_MAX));
        Self { requests: room(), reads: room(), answers: room() }
    }

    pub(super) async fn read(&self, request: Request, bytes_max: usize) -> Result<Bytes, Failure> {
        let (head, body) = request.into_parts();
        let late =
            |_| Failure::new(StatusCode::REQUEST_TIMEOUT, "the request body was not received within 30s");
        let bytes = tokio::time::timeout(BODY_WAIT, self.collect(body, bytes_max)).await.map_err(late)??;
        // A web page can send the other types without asking first.
        let kind =
            head.headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()?.split(';').next());
        if !kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json")) {
            return Err(Failure::new(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "unsupported content type; send Content-Type: application/json, for example with curl --json",
            ));
        }
        // Some clients name a character set in this header, so only the body shows whether it is compressed.
        let is_json = matches!(trimmed(&bytes).first(), None | Some(b'{' | b'['));
        if head.headers.contains_key(header::CONTENT_ENCODING) && !is_json {
            return Err(Failure::new(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "unsupported Content-Encoding; send the request body without compression",
            ));
        }
        Ok(bytes)
    }

    /// Counts what has arrived, not what is announced: announcing costs a client nothing.
    async fn collect(&self, mut body: Body, bytes_max: usize) -> Result<Bytes, Failure> {
        let mut counted = Counted::default();
        while body.size_hint().lower().saturating_add(counted.bytes.len() as u64) <= bytes_max as u64 {
            let Some(frame) = body.frame().await else { return Ok(Bytes::from_owner(counted)) };
            let Ok(data) = frame.map_err(Failure::invalid)?.into_data() else { continue };
            let more = cost(counted.bytes.len() + data.len()) - cost(counted.bytes.len());
            let mut room = Arc::clone(&self.requests)
                .try_acquire_many_owned(more)
                .map_err(|_| Failure::unavailable("too many large requests are in progress; retry later"))?;
            if let Some(before) = counted.room.take() {
                room.merge(before);
            }
            counted.room = Some(room);
            counted.bytes.extend_from_slice(&data);
        }
        Err(Failure::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the request body exceeds the limit of {bytes_max} bytes"),
        ))
    }

    /// Bytes of messages that one receive may read, and its share until they are JSON. The more read at once, the less each
    /// gets; none waits, because the others may be waiting for an archive.
    pub(super) fn share_of_reads(&self) -> (usize, Option<SemaphorePermit<'_>>) {
        let share = self.reads.try_acquire_many(cost(self.reads.available_permits() / 8)).ok();
        (FREE_BYTES + share.as_ref().map_or(0, SemaphorePermit::num_permits), share)
    }

    /// Waits for room, and has the JSON written. Connections are closed if they do not take their answers, so room comes.
    pub(super) async fn write(&self, expected_bytes: usize, write: impl FnOnce(&mut Vec<u8>)) -> Response {
        let room = match cost(expected_bytes) {
            0 => None,
            cost => Arc::clone(&self.answers).acquire_many_owned(cost).await.ok(),
        };
        let mut bytes = Vec::with_capacity(expected_bytes);
        write(&mut bytes);
        ([(header::CONTENT_TYPE, "application/json")], Bytes::from_owner(Counted { bytes, room }))
            .into_response()
    }
}

fn cost(bytes: usize) -> u32 {
    u32::try_from(bytes.saturating_sub(FREE_BYTES).min(TOTAL_BYTES_MAX)).expect("the total is below 4 GiB")
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Without white space, and the byte order mark that some editors save.
pub(super) fn trimmed(body: &[u8]) -> &[u8] {
    body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body).trim_ascii()
}

/// An empty body is an empty object.
pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    let body = Some(trimmed(body)).filter(|body| !body.is_empty()).unwrap_or(b"{}");
    IS_LIST_TOO_LONG.set(false);
    serde_json::from_slice(body).map_err(|error| {
        let status =
            if IS_LIST_TOO_LONG.get() { StatusCode::PAYLOAD_TOO_LARGE } else { StatusCode::BAD_REQUEST };
        // Following the path is slower, so it is done only to name the field.
        match serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_slice(body)) {
            Err(located) if error.is_data() => Failure::new(status, located),
            Err(_) | Ok(_) => Failure::invalid(format!("the request body is not valid JSON: {error}")),
        }
    })
}

thread_local! {
    /// Whether an [`AtMost`] exceeded its limit during the current call of [`parse`]. A serde error can carry
    /// only text, so the cause is recorded here. Parsing is synchronous and stays on one thread.
    static IS_LIST_TOO_LONG: Cell<bool> = const { Cell::new(false) };
}

/// A list that is refused at its first entry beyond `MAX`: a short entry takes far more memory than JSON.
pub(super) struct AtMost<T, const MAX: usize>(pub(super) Vec<T>);

impl<T, const MAX: usize> AtMost<T, MAX> {
    pub(super) fn push<E: Error>(&mut self, entry: T) -> Result<(), E> {
        if self.0.len() == MAX {
            IS_LIST_TOO_LONG.set(true);
            return Err(E::custom(format!("too many entries, expected at most {MAX}")));
        }
        self.0.push(entry);
        Ok(())
    }
}

impl<T, const MAX: usize> Default for AtMost<T, MAX> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for AtMost<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for AtMost<T, MAX> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some(entry) = entries.next_element()? {
            self.push(entry)?;
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn receives_that_come_at_once_share_what_they_read() {
        let bodies = Bodies::new();

        let shares: Vec<_> = (0..1_000).map(|_| bodies.share_of_reads()).collect();

        assert_eq!(
            [shares[0].0, shares[999].0],
            [tidemill_server::stream_service::ANSWER_BYTES_MAX, FREE_BYTES]
        );
        assert!(shares.iter().map(|(bytes, _)| bytes - FREE_BYTES).sum::<usize>() <= TOTAL_BYTES_MAX);
    }

    #[test]
    fn only_a_list_above_its_limit_is_rejected_with_413() {
        let status = |body: &str| {
            parse::<AtMost<u8, 2>>(body.as_bytes()).err().map(|failure| failure.into_response().status())
        };

        assert_eq!(status("[1, 2]"), None);
        assert_eq!(status("[1, 2, 3]"), Some(StatusCode::PAYLOAD_TOO_LARGE));
        assert_eq!(status("[1, true]"), Some(StatusCode::BAD_REQUEST));
    }

    #[tokio::test]
    async fn large_bodies_share_their_room_and_small_ones_need_none() {
        let bodies = Bodies::new();
        let read = |bytes| bodies.collect(vec![0; bytes].into(), TOTAL_BYTES_MAX);
        let write = |bytes| bodies.write(bytes, |json| json.push(b'0')).now_or_never();
        let held = (read(TOTAL_BYTES_MAX).await.unwrap(), write(TOTAL_BYTES_MAX).unwrap());

        assert!(read(1 << 20).await.is_err() && write(1 << 20).is_none());
        assert!(read(FREE_BYTES).await.is_ok() && write(FREE_BYTES).is_some());

        drop(held);
        assert!(read(1 << 20).await.is_ok() && write(1 << 20).is_some());
    }
}
