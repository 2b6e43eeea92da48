//! Requests to a service that knows users or rights, and its answers, which are those that EMQX takes.

use crate::client::{Client, Grant};
use crate::emqx::{rules_of, time_ms};
use crate::policy::Request;
use crate::template::Template;
use serde_json::Value;
use std::collections::BTreeMap;
use tidemill_contract::config::{HttpCall, HttpEncoding, HttpMethod};

/// The placeholders of a login.
pub const LOGIN: &[&str] =
    &["username", "password", "clientid", "peerhost", "listener", "cert_common_name", "cert_subject"];
/// The placeholders of a question about rights.
pub const RIGHTS: &[&str] =
    &["username", "clientid", "peerhost", "listener", "action", "topic", "qos", "retain"];

/// The values of placeholders; those that are missing are empty.
pub type Values = BTreeMap<&'static str, String>;

#[must_use]
pub fn values_of(client: &Client, request: Option<Request<'_>>) -> Values {
    let mut values =
        Values::from([("clientid", client.client_id.to_string()), ("listener", client.listener.to_string())]);
    values.extend(client.user.as_ref().map(|user| ("username", user.to_string())));
    values.extend(client.address.map(|address| ("peerhost", address.to_string())));
    if let Some(Request { act, topic, qos, retain }) = request {
        values.extend([("action", act.as_str().to_owned()), ("topic", topic.to_owned())]);
        values.extend([("qos", (qos as u8).to_string()), ("retain", retain.to_string())]);
    }
    values
}

/// A request with placeholders.
#[derive(Debug)]
pub struct CallTemplate {
    url: Template,
    /// `None` for GET.
    encoding: Option<HttpEncoding>,
    fields: Vec<(String, Template)>,
    headers: Vec<(String, Template)>,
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

#[derive(Debug)]
pub enum Answer {
    /// Without a user.
    Allow(Grant),
    Deny,
    /// The next source decides.
    Ignore,
}

impl CallTemplate {
    /// `names` is [`LOGIN`] or [`RIGHTS`].
    ///
    /// # Errors
    ///
    /// [`CallError::Template`].
    pub fn new(config: &HttpCall, names: &[&'static str]) -> Result<Self, CallError> {
        let parse = |text: &str| Template::parse(text, names).map_err(CallError::Template);
        let parse_all = |texts: &BTreeMap<String, String>| {
            texts.iter().map(|(name, text)| Ok((name.clone(), parse(text)?))).collect::<Result<_, _>>()
        };
        let usual = names.iter().map(|name| ((*name).to_owned(), format!("${{{name}}}"))).collect();
        Ok(Self {
            url: parse(&config.url)?,
            encoding: (config.method == HttpMethod::Post).then_some(config.encoding),
            fields: parse_all(if config.body.is_empty() { &usual } else { &config.body })?,
            headers: parse_all(&config.headers)?,
        })
    }

    /// Whether the service learns the value of this placeholder.
    #[must_use]
    pub fn sends(&self, placeholder: &str) -> bool {
        let others = self.fields.iter().chain(&self.headers).map(|(_, template)| template);
        others.chain([&self.url]).flat_map(Template::names).any(|name| name == placeholder)
    }

    /// Each value is escaped for its place. `None` if one would lead to another path of the service.
    #[must_use]
    pub fn fill(&self, values: &Values) -> Option<Call> {
        let value_of = |name: &str| Some(values.get(name).map_or("", String::as_str));
        let fill_all = |all: &[(String, Template)]| -> Option<Vec<_>> {
            all.iter().map(|(name, template)| Some((name.clone(), template.fill(value_of)?))).collect()
        };
        let mut url = self.url.fill(|name| {
            // Servers resolve dots in a path, many of them also behind an escaped slash.
            let value =
                value_of(name).filter(|value| !value.split('/').any(|part| part == "." || part == ".."))?;
            Some(form_urlencoded::byte_serialize(value.as_bytes()).collect::<String>().replace('+', "%20"))
        })?;
        let (fields, mut headers) = (fill_all(&self.fields)?, fill_all(&self.headers)?);
        let form = || form_urlencoded::Serializer::new(String::new()).extend_pairs(&fields).finish();
        let (content_type, body) = match self.encoding {
            Some(HttpEncoding::Form) => ("application/x-www-form-urlencoded", form()),
            Some(HttpEncoding::Json) => ("application/json", Value::from_iter(fields).to_string()),
            None => {
                url.push(if url.contains('?') { '&' } else { '?' });
                return Some(Call { url: url + &form(), headers, body: None });
            }
        };
        headers.retain(|(name, _)| !name.eq_ignore_ascii_case("content-type"));
        headers.push(("content-type".to_owned(), content_type.to_owned()));
        Some(Call { url, headers, body: Some(body) })
    }
}

impl Answer {
    /// Reads JSON or a form.
    ///
    /// # Errors
    ///
    /// [`CallError::Status`] or [`CallError::Answer`].
    pub fn parse(status: u16, body: &[u8]) -> Result<Self, CallError> {
        match status {
            200 => {}
            204 => return Ok(Self::Allow(Grant::default())),
            _ => return Err(CallError::Status(status)),
        }
        let form =
            || body.starts_with(b"result=").then(|| form_urlencoded::parse(body.trim_ascii()).collect());
        let document: Value = serde_json::from_slice(body).ok().or_else(form).unwrap_or_default();
        match document["result"].as_str() {
            Some("allow") => Ok(Self::Allow(Grant {
                rules: rules_of(&document, "acl", "the auth.http.login response")
                    .map_err(CallError::Answer)?,
                ends_ms: time_ms(&document, "expire_at").map_err(CallError::Answer)?,
                ..Grant::default()
            })),
            Some("deny") => Ok(Self::Deny),
            Some("ignore") => Ok(Self::Ignore),
            _ => Err(CallError::Answer(
                r#"expected a JSON object whose "result" is "allow", "deny" or "ignore""#.to_owned(),
            )),
        }
    }
}
