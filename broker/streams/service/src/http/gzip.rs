//! Compression of responses.

use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;
use std::ops::RangeInclusive;

/// A smaller body fits into one packet. A larger one would delay the other connections of the thread.
const BODY_BYTES: RangeInclusive<u64> = 1 << 10..=256 << 10;

/// The original body stays counted against the memory limit until the compressed one is sent.
struct Compressed {
    bytes: Vec<u8>,
    _original: Bytes,
}

impl AsRef<[u8]> for Compressed {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

pub(super) fn is_accepted(headers: &HeaderMap) -> bool {
    let lists = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|entry| {
        let (name, parameter) = entry.split_once(';').unwrap_or((entry, "q=1"));
        let weight = parameter.split_once('=').and_then(|(_, weight)| weight.trim().parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight > Some(0.0)
    })
}

pub(super) async fn compress(response: Response) -> Response {
    if !response.body().size_hint().exact().is_some_and(|bytes| BODY_BYTES.contains(&bytes)) {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let original = axum::body::to_bytes(body, usize::MAX).await.expect("the body is in memory");
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let bytes =
        encoder.write_all(&original).and_then(|()| encoder.finish()).expect("a write to memory succeeds");
    head.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    Response::from_parts(head, Body::from(Bytes::from_owner(Compressed { bytes, _original: original })))
}
