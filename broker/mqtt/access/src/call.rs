//! Requests to a service that knows users or rights, and its answers, which are those that EMQX takes.

mod answer;

pub use answer::Answer;

use crate::client::Client;
use crate::policy::{Act, Request};
use crate::template::Template;
use serde_json::Value;
use std::collections::BTreeMap;
use tidemill_contract::config::{HttpCall, HttpEncoding, HttpMethod};

/// The default fields of an authentication request.
pub const LOGIN: &[&str] =
    &["username", "password", "clientid", "peerhost", "listener", "cert_common_name", "cert_subject"];
/// The default fields of an authorization request.
pub const RIGHTS: &[&str] =
    &["username", "clientid", "peerhost", "listener", "action", "topic", "qos", "retain"];
/// Additional placeholders of both requests.
const COMMON: &[&str] =
    &["peerport", "proto_name", "mountpoint", "zone", "cert_common_name", "cert_subject", "tenant"];
/// EMQX 4 replaces these placeholders if they are the whole value.
const EMQX_4: [(&str, &str); 11] = [
    ("%u", "${username}"),
    ("%P", "${password}"),
    ("%c", "${clientid}"),
    ("%a", "${peerhost}"),
    ("%r", "${proto_name}"),
    ("%p", "${sockport}"),
    ("%m", "${mountpoint}"),
    ("%C", "${cert_common_name}"),
    ("%d", "${cert_subject}"),
    ("%A", "${access}"),
    ("%t", "${topic}"),
];
const FORM: &str = "application/x-www-form-urlencoded";

/// The values of placeholders; those that are missing are empty.
pub type Values = BTreeMap<&'static str, String>;

#[must_use]
pub fn values_of(client: &Client, request: Option<Request<'_>>) -> Values {
    let mut values =
        Values::from([("clientid", client.client_id.to_string()), ("listener", client.listener.to_string())]);
    values.extend(client.user.as_ref().map(|user| ("username", user.to_string())));
    values.extend(client.address.map(|address| ("peerhost", address.to_string())));
    values.extend(client.isolation.tenant().map(|tenant| ("tenant", tenant.name().to_owned())));
    values.insert("zone", "default".to_owned());
    if let Some(peer) = &client.peer {
        values.extend([("peerport", peer.port.to_string()), ("proto_name", peer.protocol.to_owned())]);
        values
            .extend([("cert_common_name", peer.common_name.clone()), ("cert_subject", peer.subject.clone())]);
    }
    if let Some(Request { act, topic, qos, retain }) = request {
        values.insert("access", if act == Act::Publish { "2" } else { "1" }.to_owned());
        values.extend([
            ("action", act.as_str().to_owned()),
            ("topic", client.isolation.strip(topic).to_owned()),
        ]);
        values.extend([("qos", (qos as u8).to_string()), ("retain", retain.to_string())]);
    }
    values
}

/// A request with placeholders.
#[derive(Debug)]
pub struct CallTemplate {
    /// The URL without its query.
    path: Template,
    query: Template,
    /// `None` for GET.
    encoding: Option<HttpEncoding>,
    fields: Vec<(String, Field)>,
    headers: Vec<(String, Template)>,
}

#[derive(Debug)]
enum Field {
    Text(Template),
    Constant(Value),
    List(Vec<Self>),
    Map(Vec<(String, Self)>),
}

/// A request to send. It may hold a password.
pub struct Call {
    pub url: String,
    pub headers: Vec<(String, String)>,
    /// `None` for GET.
    pub body: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The broker must not start.
    #[error("{0}")]
    Template(String),
    /// It counts as a failure of the service.
    #[error("the service returned HTTP status {0}; expected 200 or 204")]
    Status(u16),
    /// The same.
    #[error("the service returned an invalid response: {0}")]
    Answer(String),
}

impl CallTemplate {
    /// `defaults` is [`LOGIN`] or [`RIGHTS`].
    ///
    /// # Errors
    ///
    /// [`CallError::Template`].
    pub fn new(config: &HttpCall, defaults: &[&'static str]) -> Result<Self, CallError> {
        let mut names = defaults.to_vec();
        names.extend(COMMON.iter().filter(|name| !defaults.contains(name)));
        names.extend(defaults.contains(&"action").then_some("access"));
        let (path, query) = config.url.split_once('?').unwrap_or((&config.url, ""));
        let pairs = query.split('&').map(|pair| pair.split('=').map(modern).collect::<Vec<_>>().join("="));
        let (encoding, headers) = encoding_and_headers(config);
        let headers = headers.into_iter().map(|(name, text)| Ok((name, parse(&text, &names)?)));
        let mut call = Self {
            path: parse(&path.split('/').map(modern).collect::<Vec<_>>().join("/"), &names)?,
            query: parse(&pairs.collect::<Vec<_>>().join("&"), &names)?,
            encoding,
            fields: parse_fields(&config.body, &names)?,
            headers: headers.collect::<Result<_, _>>()?,
        };
        let is_nested = config.body.values().any(|value| value.is_array() || value.is_object());
        if is_nested && encoding != Some(HttpEncoding::Json) {
            return Err(CallError::Template(
                "a nested body requires the method post and the encoding json".to_owned(),
            ));
        }
        let is_complete_get = encoding.is_none() && (call.query.plain().is_none() || call.sends("password"));
        if call.fields.is_empty() && !is_complete_get {
            for name in defaults {
                call.fields.push(((*name).to_owned(), Field::Text(parse(&format!("${{{name}}}"), &names)?)));
            }
        }
        Ok(call)
    }

    /// Whether the request contains the value of this placeholder.
    #[must_use]
    pub fn sends(&self, placeholder: &str) -> bool {
        let headers = self.headers.iter().map(|(_, template)| template);
        headers.chain([&self.path, &self.query]).flat_map(Template::names).any(|name| name == placeholder)
            || self.fields.iter().any(|(_, field)| field.sends(placeholder))
    }

    /// Each value is escaped for its place. `None` if one would lead to another path of the service.
    #[must_use]
    pub fn fill(&self, values: &Values) -> Option<Call> {
        let value_of = |name: &str| values.get(name).map_or("", String::as_str);
        let escaped = |name: &str| {
            form_urlencoded::byte_serialize(value_of(name).as_bytes()).collect::<String>().replace('+', "%20")
        };
        // Servers resolve dots in a path, many of them also after an escaped slash.
        let has_dots = |name: &str| value_of(name).split('/').any(|part| part == "." || part == "..");
        let path = self.path.fill(|name| (!has_dots(name)).then(|| escaped(name)))?;
        let query = self.query.fill(|name| Some(escaped(name)))?;
        let fields = self.fields.iter().map(|(name, field)| (name, field.fill(values)));
        let pairs = fields
            .clone()
            .map(|(name, value)| (name, value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
        let form =
            |start: String| form_urlencoded::Serializer::for_suffix(start, 0).extend_pairs(pairs).finish();
        let (query, body) = match self.encoding {
            Some(HttpEncoding::Form) => (query, Some(form(String::new()))),
            Some(HttpEncoding::Json) => (query, Some(fields.collect::<Value>().to_string())),
            None => (form(query), None),
        };
        let headers =
            self.headers.iter().map(|(name, template)| (name.clone(), filled(template, values))).collect();
        Some(Call { url: if query.is_empty() { path } else { format!("{path}?{query}") }, headers, body })
    }
}

impl Field {
    fn parse(value: &Value, names: &[&'static str]) -> Result<Self, CallError> {
        Ok(match value {
            Value::String(text) => Self::Text(parse(text, names)?),
            Value::Array(items) => {
                Self::List(items.iter().map(|item| Self::parse(item, names)).collect::<Result<_, _>>()?)
            }
            Value::Object(fields) => Self::Map(parse_fields(fields, names)?),
            Value::Null | Value::Bool(_) | Value::Number(_) => Self::Constant(value.clone()),
        })
    }

    fn sends(&self, placeholder: &str) -> bool {
        match self {
            Self::Text(template) => template.names().any(|name| name == placeholder),
            Self::Constant(_) => false,
            Self::List(items) => items.iter().any(|item| item.sends(placeholder)),
            Self::Map(fields) => fields.iter().any(|(_, field)| field.sends(placeholder)),
        }
    }

    fn fill(&self, values: &Values) -> Value {
        match self {
            Self::Text(template) => filled(template, values).into(),
            Self::Constant(value) => value.clone(),
            Self::List(items) => items.iter().map(|item| item.fill(values)).collect(),
            Self::Map(fields) => fields.iter().map(|(name, field)| (name, field.fill(values))).collect(),
        }
    }
}

/// As in EMQX, the header `content-type` can select a form.
fn encoding_and_headers(config: &HttpCall) -> (Option<HttpEncoding>, Vec<(String, String)>) {
    let mut headers = Vec::from_iter(config.headers.clone());
    if config.method == HttpMethod::Get {
        return (None, headers);
    }
    let configured = headers.extract_if(.., |(name, _)| name.eq_ignore_ascii_case("content-type")).last();
    let content_type = match (configured, config.encoding) {
        (Some((_, value)), encoding) if encoding == HttpEncoding::Json || is_form(&value) => value,
        (_, HttpEncoding::Form) => FORM.to_owned(),
        (_, HttpEncoding::Json) => "application/json".to_owned(),
    };
    let encoding = if is_form(&content_type) { HttpEncoding::Form } else { HttpEncoding::Json };
    headers.push(("content-type".to_owned(), content_type));
    (Some(encoding), headers)
}

fn is_form(content_type: &str) -> bool {
    content_type.split(';').next().is_some_and(|name| name.trim().eq_ignore_ascii_case(FORM))
}

fn parse_fields<'a>(
    fields: impl IntoIterator<Item = (&'a String, &'a Value)>,
    names: &[&'static str],
) -> Result<Vec<(String, Field)>, CallError> {
    let parsed = fields.into_iter().map(|(name, value)| {
        if name.contains("${") {
            // A client could replace another field.
            return Err(CallError::Template(format!(
                "the field name {name} contains a placeholder; move it to a value"
            )));
        }
        Ok((name.clone(), Field::parse(value, names)?))
    });
    parsed.collect()
}

fn parse(text: &str, names: &[&'static str]) -> Result<Template, CallError> {
    Template::parse(modern(text), names).map_err(CallError::Template)
}

fn modern(text: &str) -> &str {
    EMQX_4.iter().find(|(old, _)| *old == text).map_or(text, |(_, new)| new)
}

fn filled(template: &Template, values: &Values) -> String {
    template.fill(|name| Some(values.get(name).map_or("", String::as_str))).unwrap_or_default()
}
