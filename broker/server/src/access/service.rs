//! A service that is asked about users or rights over HTTP.

use super::web::Web;
use super::{Credentials, Finding, Login, LoginError};
use crate::reload::{Current, FileError, Reloads, read_secret};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use std::sync::Arc;
use std::time::Duration;
use tidemill_access::call::{self, Answer, CallTemplate, Values, values_of};
use tidemill_access::client::{Client, Grant};
use tidemill_access::policy::Request;
use tidemill_contract::config::{Auth, AuthHttp, HttpCall};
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
            return Ok(Finding::Unknown("the password is not valid UTF-8"));
        };
        let mut values = values_of(&credentials.claimed, None);
        values.insert("password", password.to_owned());
        if let Some(shown) = &credentials.certificate {
            values.extend([
                ("cert_common_name", shown.common_name.clone()),
                ("cert_subject", shown.subject.clone()),
            ]);
        }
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
                Ok(Finding::Known(Login {
                    source: "http",
                    grant: Grant { user, claimed_user, ..grant },
                    withdrawal: None,
                }))
            }
            Answer::Deny => Err(LoginError::Denied("auth.http.login denied the client".to_owned())),
            Answer::Ignore => Ok(Finding::Unknown("auth.http.login returned ignore, 401 or 403")),
        }
    }

    pub(super) async fn ask(&self, client: &Client, request: Request<'_>) -> Result<Answer, LoginError> {
        self.call(&values_of(client, Some(request))).await
    }

    async fn call(&self, values: &Values) -> Result<Answer, LoginError> {
        // A name that cannot stand in the URL or a header.
        let Some(mut request) = self.template.fill(values).and_then(Web::request_of) else {
            return Ok(Answer::Deny);
        };
        request.headers_mut().extend(HeaderMap::clone(&self.secret_headers.get()));
        let answer = self.web.send(request).await;
        let answer = answer.and_then(|(status, body)| match status {
            // Many services say this of a wrong password, which must not look like an outage.
            401 | 403 if self.key == LOGIN => Ok(Answer::Ignore),
            _ => Answer::parse(status, &body).map_err(|error| error.to_string()),
        });
        self.reloads.complain(
            self.key,
            answer.as_ref().err().map(|reason| format!("the last request failed: {reason}")),
        );
        answer.map_err(|reason| LoginError::Unavailable(format!("{}: {reason}", self.key)))
    }
}
