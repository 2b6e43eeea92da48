//! `POST /v1/streams/NAME/receive`.

use super::moment::rfc_3339;
use super::{Caller, Failure, StreamApi, check_consumer, check_lease};
use axum::extract::Request;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use std::io::{self, Write};
use tidemill_contract::span::Span;
use tidemill_core::topic::TopicFilter;
use tidemill_server::stream_service::{Consumer, Delivered, RECEIVE_MAX, Receive, Received, WAIT_MAX};
use tokio::sync::SemaphorePermit;
use tokio_util::sync::CancellationToken;

const MAX_DEFAULT: usize = 1_000;
/// Of an answer that was waited for. New messages are in memory anyway, and all who wait share them.
const NEWS_BYTES_MAX: usize = 512 << 10;
/// About what a message takes in JSON beside its own bytes.
const FRAME_BYTES: usize = 224;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, expecting = "an object")]
struct Question {
    consumer: Option<String>,
    last: Option<String>,
    max: Option<usize>,
    wait: Option<Span>,
    visibility_timeout: Option<Span>,
    filter: Option<String>,
}

pub(super) async fn answer(
    api: &StreamApi,
    stream: &str,
    caller: &mut Caller,
    request: Request,
) -> Result<Response, Failure> {
    let question: Question = api.read(request).await?;
    let gate = &api.services.gate;
    let generation = gate.generation();
    caller.check_read(gate, stream).await?;
    let receive = question.check()?;
    let (received, _share) = tokio::select! {
        biased;
        received = fetch(api, stream, receive) => received?,
        Err(failure) = caller.watch_read(gate, stream, generation) => return Err(failure),
    };
    let bytes = received.messages.iter().map(|one| FRAME_BYTES + one.message.queue_bytes() * 4 / 3).sum();
    Ok(api.bodies.write(bytes, |json| write_answer(&received, json).expect("memory takes every write")).await)
}

/// Reads what is there with a share of the memory, and waits without one.
async fn fetch<'a>(
    api: &'a StreamApi,
    stream: &str,
    receive: Receive,
) -> Result<(Received, Option<SemaphorePermit<'a>>), Failure> {
    let (streams, at_once) = (&api.streams, CancellationToken::new());
    at_once.cancel();
    let (bytes_max, share) = api.bodies.share_of_reads();
    let there = streams.receive_until(stream, Receive { bytes_max, ..receive.clone() }, &at_once).await?;
    let has_news = !there.messages.is_empty() || there.missed_until_ms.is_some() || there.is_repositioned;
    if has_news || receive.wait.is_zero() || receive.max == 0 {
        return Ok((there, share));
    }
    drop(share);
    Ok((streams.receive(stream, Receive { last: Some(there.last), ..receive }).await?, None))
}

impl Question {
    fn check(self) -> Result<Receive, Failure> {
        let (max, wait) = (self.max.unwrap_or(MAX_DEFAULT), self.wait.unwrap_or_default().duration());
        if max > RECEIVE_MAX {
            return Err(Failure::invalid(format!("max: expected at most {RECEIVE_MAX}")));
        }
        if wait > WAIT_MAX {
            return Err(Failure::invalid(format!("wait: expected at most {WAIT_MAX:?}")));
        }
        if self.consumer.is_none() && self.visibility_timeout.is_some() {
            return Err(Failure::invalid("visibilityTimeout: requires a consumer"));
        }
        self.consumer.as_deref().map(check_consumer).transpose()?;
        let lease = self.visibility_timeout.map(|span| check_lease("visibilityTimeout", span)).transpose()?;
        let consumer = self.consumer.map(|name| Consumer {
            name: name.into(),
            visibility_timeout: lease.map(Span::duration),
            is_alone: false,
        });
        let filter = self.filter.map(TopicFilter::parse).transpose();
        let filter = filter.map_err(|error| Failure::invalid(error).within("filter"))?;
        Ok(Receive { consumer, last: self.last, max, bytes_max: NEWS_BYTES_MAX, wait, filter })
    }
}

/// Names, ids and times need no escapes, and are half of a typical answer: they are written as they are.
fn write_answer(received: &Received, json: &mut Vec<u8>) -> io::Result<()> {
    write_value(json, r#"{"last":"#, &received.last)?;
    write_value(json, r#","more":"#, received.has_more)?;
    if let Some(until_ms) = received.missed_until_ms {
        write!(json, r#","missed":{{"until":"{}"}}"#, rfc_3339(until_ms))?;
    }
    if received.is_repositioned {
        json.write_all(br#","repositioned":true"#)?;
    }
    if received.is_blocked {
        json.write_all(br#","blocked":true"#)?;
    }
    json.write_all(br#","messages":["#)?;
    let mut times = Default::default();
    for (index, delivered) in received.messages.iter().enumerate() {
        json.extend((index > 0).then_some(b','));
        write_message(delivered, &mut times, json)?;
    }
    json.write_all(b"]}")
}

fn write_message(
    delivered: &Delivered,
    [sent, taken]: &mut [LastTime; 2],
    json: &mut Vec<u8>,
) -> io::Result<()> {
    let Delivered { id, timestamp, delivered_ms, message } = delivered;
    let (sent, taken) = (sent.text(timestamp.ms()), taken.text(*delivered_ms));
    write!(json, r#"{{"id":"{id}","timestamp":"{timestamp}","sentAt":"{sent}","deliveredAt":"{taken}""#)?;
    write_value(json, r#","attempt":"#, id.attempt)?;
    write_value(json, r#","topic":"#, message.topic.as_str())?;
    write_value(json, r#","publisher":"#, &*message.publisher)?;
    match str::from_utf8(&message.payload) {
        Ok(text) => write_value(json, r#","payload":"#, text)?,
        Err(_) => write!(json, r#","payloadBase64":"{}""#, STANDARD.encode(&message.payload))?,
    }
    if let Some(properties) = &message.properties {
        if let Some(kind) = properties.content_type.as_deref() {
            write_value(json, r#","contentType":"#, kind)?;
        }
        if !properties.user_properties.is_empty() {
            let pairs: Vec<_> =
                properties.user_properties.iter().map(|(name, value)| Pair { name, value }).collect();
            write_value(json, r#","userProperties":"#, pairs)?;
        }
    }
    json.write_all(b"}")
}

fn write_value(json: &mut Vec<u8>, before: &str, value: impl Serialize) -> io::Result<()> {
    json.write_all(before.as_bytes())?;
    Ok(serde_json::to_writer(json, &value)?)
}

#[derive(Serialize)]
struct Pair<'a> {
    name: &'a str,
    value: &'a str,
}

/// Neighbours mostly have the same millisecond.
#[derive(Default)]
struct LastTime {
    ms: Option<u64>,
    text: String,
}

impl LastTime {
    fn text(&mut self, ms: u64) -> &str {
        if self.ms.replace(ms) != Some(ms) {
            self.text = rfc_3339(ms);
        }
        &self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn the_rare_fields_of_an_answer_are_json_too() {
        let received = Received {
            missed_until_ms: Some(0),
            is_repositioned: true,
            is_blocked: true,
            ..Received::default()
        };

        let mut written = Vec::new();
        write_answer(&received, &mut written).unwrap();

        let expected = json!({"last": "", "more": false, "missed": {"until": "1970-01-01T00:00:00Z"},
            "repositioned": true, "blocked": true, "messages": []});
        assert_eq!(serde_json::from_slice::<Value>(&written).unwrap(), expected);
    }
}
