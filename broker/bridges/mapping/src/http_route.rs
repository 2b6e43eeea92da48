//! The routes of an HTTP bridge. The values of placeholders are percent-encoded.

use crate::routes::RouteKey;
use crate::template::{Input, Template};
use crate::tenancy::LocalSide;
use crate::{MappingError, Output, Source, Unmappable};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidemill_contract::bridges::{Bridge, BridgeHttp};
use tidemill_core::message::Message;
use tidemill_core::topic::TopicFilter;

const IN_URL: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const IN_HEADER: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'"').add(b'\\').add(b',').add(b';');
/// Many servers close the connection after a larger URL and headers.
const HEAD_BYTES_MAX: usize = 7_000;

#[derive(Debug)]
pub(crate) struct HttpRoute {
    pub(crate) filter: TopicFilter,
    pub(crate) is_paused: bool,
    url: Template,
    headers: BTreeMap<String, Template>,
    is_batched: bool,
}

/// A message with the URL and the headers of its request.
#[derive(Debug)]
pub struct HttpMessage {
    pub message: Arc<Message>,
    pub url: String,
    /// The names are in lowercase.
    pub headers: Vec<(String, String)>,
    pub item: Option<u16>,
}

/// Encodes one path segment or query value.
#[must_use]
pub fn url_text(text: &str) -> Cow<'_, str> {
    utf8_percent_encode(text, IN_URL).into()
}

fn header_text(text: &str) -> Cow<'_, str> {
    utf8_percent_encode(text, IN_HEADER).into()
}

impl HttpRoute {
    pub(crate) fn compile(bridge: &Bridge, http: &BridgeHttp, index: usize) -> Result<Self, MappingError> {
        let (route, key) = (&bridge.out[index], RouteKey { bridge, list: "out", index });
        let filter = key.filter(|index| &bridge.out[index].filter)?;
        let parse = |text: &str| key.template(text, Input::Local(&filter));
        let headers = http.headers.iter().chain(&route.headers).map(|(name, text)| {
            Ok((
                name.to_ascii_lowercase(),
                parse(text).map_err(|cause| key.error(&format!("headers.{name}"), cause))?,
            ))
        });
        Ok(Self {
            url: parse(&http.url).map_err(|cause| MappingError {
                key: format!("http.url for out[{index}]"),
                ..key.error("", cause)
            })?,
            headers: headers.collect::<Result<_, _>>()?,
            filter: LocalSide::of(bridge).filter(key, &filter)?,
            is_paused: route.paused,
            is_batched: http.batch.is_some(),
        })
    }

    pub(crate) fn build(&self, source: &Source<'_>) -> Result<HttpMessage, Unmappable> {
        let (message, url) = (Arc::clone(source.message), self.url.render_encoded(source, url_text)?);
        // Clients and servers resolve these segments, also in their encoded form.
        let path = url.split('?').next().unwrap_or_default().replace("%2F", "/").replace("%5C", "/");
        if path.split('/').any(|segment| matches!(segment, "." | "..")) {
            return Err(Unmappable::step("url", "the path has the segment . or .."));
        }
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| Ok((name.clone(), value.render_encoded(source, header_text)?)));
        let mut headers = headers.collect::<Result<Vec<_>, _>>()?;
        if !self.is_batched {
            let own = [
                ("mqtt-topic", Some(message.topic.as_str())),
                ("mqtt-client-id", Some(&*message.publisher)),
                ("mqtt-username", source.username.map(|name| &**name)),
                ("mqtt-qos", Some(["0", "1", "2"][message.qos as usize])),
                ("mqtt-retain", message.retain.then_some("true")),
            ];
            headers.extend(
                own.into_iter()
                    .filter_map(|(name, value)| Some((name.to_owned(), header_text(value?).into_owned()))),
            );
        }
        let result = HttpMessage { message, url, headers, item: None };
        if result.head_bytes() > HEAD_BYTES_MAX {
            return Err(Unmappable::step("url", "the URL and the headers exceed 7,000 bytes"));
        }
        Ok(result)
    }
}

impl HttpMessage {
    fn head_bytes(&self) -> usize {
        self.url.len() + self.headers.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
    }
}

impl Output for HttpMessage {
    fn edit(&mut self, item: Option<u16>) -> &mut Message {
        self.item = item;
        Arc::make_mut(&mut self.message)
    }

    fn size(&self) -> usize {
        self.head_bytes() + self.message.held_bytes()
    }
}
