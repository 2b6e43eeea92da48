//! Reads a request body of limited size.

use super::refusal::Refusal;
use axum::body::{Body, Bytes, HttpBody};
use futures::StreamExt;

/// A body whose `Content-Length` exceeds the limit is not requested.
pub(super) async fn read(body: Body, bytes_max: u64) -> Result<Bytes, Refusal> {
    let (declared, mut chunks, mut bytes) = (body.size_hint().lower(), body.into_data_stream(), Vec::new());
    while declared.max(bytes.len() as u64) <= bytes_max {
        match chunks.next().await {
            None => return Ok(bytes.into()),
            Some(Ok(chunk)) => bytes.extend_from_slice(&chunk),
            Some(Err(error)) => {
                return Err(Refusal::BadRequest(format!("cannot read the request body: {error}")));
            }
        }
    }
    Err(Refusal::TooLarge { bytes_max })
}
