//! A service that is asked about users or rights over HTTP.

use super::web::{Response, Web};
use super::{Credentials, Finding, Login, LoginError};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use std::sync::Arc;
use std::time::Duration;
use tidemill_access::call::{self, Answer, CallTemplate, Values, values_of};
use tidemill_access::client::{Client, Grant};
use tidemill_access::policy::Request;
use tidemill_contract::config::{Auth, AuthHttp, HttpCall};
use tidemill_metrics::Metrics;
use tidemill_reload::{Current, FileError, Reloads, read_secret};
use tidemill_runtime::clock::calendar_ms;

const LOGIN: &str = "auth.http.login";
const TIMEOUT_SECS: u16 = 5;
const CACHE_SECS: u32 = 60;

#[derive(Debug)]
pub(super) struct Service {
    key: &'static str,
    template: CallTemplate,
    secret_headers: Current<HeaderMap>,
    web: Web,
    pub(super) answers_keep: Duration,
    reloads: Arc<Reloads>,
}

impl Service {
    pub(super) fn of_logins(auth: &Auth, reloads: &Arc<Reloads>) -> Result<Option<Self>, FileError> {
        let Some(http @ AuthHttp { login: Some(call), .. }) = &auth.http else { return Ok(None) };
        Self::open(LOGIN, http, call, call::LOGIN, reloads).map(Some)
    }

    pub(super) fn of_rights(auth: &Auth, reloads: &Arc<Reloads>) -> Result<Option<Self>, FileError> {
        let Some(http @ AuthHttp { rights: Some(call), .. }) = &auth.http else { return Ok(None) };
        Self::open("auth.http.rights", http, call, call::RIGHTS, reloads).map(Some)
    }

    fn open(
        key: &'static str,
        http: &AuthHttp,
        call: &HttpCall,
        names: &[&'static str],
        reloads: &Arc<Reloads>,
    ) -> Result<Self, FileError> {
        let template = CallTemplate::new(call, names).map_err(|error| FileError::new(key, error))?;
        let sample = template.fill(&Values::new()).and_then(Web::request_of);
        sample.ok_or_else(|| FileError::new(key, "the URL or a header is not valid"))?;
        let essential = if key == LOGIN { "password" } else { "topic" };
        if !template.sends(essential) {
            tracing::warn!(
                target: crate::LOG_TARGET,
                "{key} does not send the {essential}; add ${{{essential}}} if the service checks it"
            );
        }
        let files = http.header_files.clone();
        let secret_headers =
            reloads.watch("auth.http.headerFiles", files.values().cloned().collect(), move |_| {
                let mut headers = HeaderMap::new();
                for (name, path) in &files {
                    let value = HeaderValue::try_from(read_secret(path, 1)?)
                        .map_err(|error| FileError::new(path, error))?;
                    headers.insert(
                        HeaderName::try_from(name).map_err(|error| FileError::new(name, error))?,
                        value,
                    );
                }
                Ok(headers)
            })?;
        let wait = Duration::from_secs(http.timeout_secs.unwrap_or(TIMEOUT_SECS).into());
        let web = Web::open("auth.http.caFile", &call.url, http.ca_file.clone(), wait, reloads)?;
        let answers_keep = Duration::from_secs(http.cache_secs.unwrap_or(CACHE_SECS).into());
        Ok(Self { key, template, secret_headers, web, answers_keep, reloads: Arc::clone(reloads) })
    }

    pub(super) async fn identify(&self, credentials: &Credentials<'_>) -> Result<Finding, LoginError> {
        let Ok(password) = str::from_utf8(credentials.password.unwrap_or_default()) else {
            return Ok(Finding::Unknown("the password is not valid UTF-8".into()));
        };
        let mut values =
            values_of(&Client { peer: Some(credentials.peer()), ..credentials.claimed.clone() }, None);
        values.insert("password", password.to_owned());
        match self.call(&values).await? {
            Answer::Allow(grant) if grant.ends_ms.is_some_and(|ends_ms| ends_ms <= calendar_ms()) => {
                Err(LoginError::Denied(
                    "the expire_at time in the auth.http.login response is in the past".to_owned(),
                ))
            }
            Answer::Allow(grant) => {
                // A service that is not shown the name cannot vouch for it.
                let claimed_user = credentials.claimed.user.clone();
                let user = claimed_user.clone().filter(|_| self.template.sends("username"));
                Ok(Finding::Known(Login::new("http", Grant { user, claimed_user, ..grant })))
            }
            Answer::Deny => Err(LoginError::Denied("auth.http.login denied the client".to_owned())),
            Answer::Ignore => Ok(Finding::Unknown("auth.http.login returned ignore".into())),
            Answer::NoResult(status) => {
                Ok(Finding::Unknown(format!("{LOGIN} returned {}", no_result(status)).into()))
            }
        }
    }

    pub(super) async fn ask(
        &self,
        client: &Client,
        request: Request<'_>,
        metrics: &Metrics,
    ) -> Result<Answer, LoginError> {
        let (answer, cause) = match self.call(&values_of(client, Some(request))).await {
            Ok(answer @ Answer::NoResult(status)) => (answer, no_result(status)),
            Err(LoginError::Denied(cause)) => (Answer::Deny, cause),
            other => return other,
        };
        if metrics.access().take_line(self.key).is_some() {
            tracing::info!(target: crate::LOG_TARGET, cause, "auth.http.rights gave no result, which counts as deny");
        }
        Ok(answer)
    }

    async fn call(&self, values: &Values) -> Result<Answer, LoginError> {
        let unsent =
            |cause| LoginError::Denied(format!("{} was not called: a value of the client {cause}", self.key));
        let call = self
            .template
            .fill(values)
            .ok_or_else(|| unsent("would put . or .. into the URL path; send it in the query or the body"))?;
        let mut request = Web::request_of(call)
            .ok_or_else(|| unsent("is too long for the URL or not valid in a header; send it in the body"))?;
        request.headers_mut().extend(HeaderMap::clone(&self.secret_headers.get()));
        let answer = self.web.send(request).await;
        let answer = answer.and_then(|Response { status, content_type, redirect, body, .. }| {
            // The path and the query of the target can contain the password.
            if let Some(origin) = redirect.map(|target| target.origin().ascii_serialization()) {
                return Err(format!(
                    "HTTP status {status} redirects to a URL at {origin}; configure the final URL"
                ));
            }
            Answer::parse(status, &content_type, &body).map_err(|error| error.to_string())
        });
        let failure = match &answer {
            // A login service can return 401 or 404 for an unknown user.
            Ok(answer) => answer.inconclusive_status().filter(|_| self.key != LOGIN).map(no_result),
            Err(reason) => Some(reason.clone()),
        };
        self.reloads.complain(self.key, failure.map(|reason| format!("the last request failed: {reason}")));
        answer.map_err(|reason| LoginError::Unavailable(format!("{}: {reason}", self.key)))
    }
}

fn no_result(status: u16) -> String {
    format!("HTTP status {status} and no result; only the statuses 200 and 204 can allow a request")
}
