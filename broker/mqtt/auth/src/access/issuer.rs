//! Fetches the signing keys of a token issuer. The previous keys remain valid while the issuer is unavailable.

use super::LoginError;
use super::web::{Response, Web};
use parking_lot::RwLock;
use reqwest::Url;
use std::sync::Arc;
use std::time::Duration;
use tidemill_access::call::Call;
use tidemill_access::token::keys::{Key, Published};
use tidemill_access::token::{Claims, Terms, Token};
use tidemill_contract::config::Jwt;
use tidemill_metrics::shortened;
use tidemill_reload::{FileError, Reloads};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

const FETCH_EVERY: Duration = Duration::from_secs(300);
const RETRY_EVERY: Duration = Duration::from_secs(5);
/// A token with an unknown key triggers a fetch, but forged tokens must not overload the issuer.
const FETCH_PAUSE: Duration = Duration::from_secs(2);
const FETCH_WAIT: Duration = Duration::from_secs(5);
/// Requests of one fetch, including redirects and discovery.
const REQUESTS_MAX: usize = 6;

#[derive(Debug)]
pub(super) struct Issuer {
    /// `auth.jwt` or `admin.jwt`.
    section: &'static str,
    url: String,
    /// Whether `claims.iss` replaces the name in the discovery document.
    is_name_configured: bool,
    web: Web,
    trusted: RwLock<Trusted>,
    wanted: Notify,
    /// When the last fetch began, and why it failed.
    fetched: watch::Sender<(Instant, Option<String>)>,
    reloads: Arc<Reloads>,
}

#[derive(Debug, Default)]
struct Trusted {
    keys: Vec<Key>,
    /// The `issuer` of the discovery document.
    name: Option<String>,
}

impl Issuer {
    pub(super) fn open(
        section: &'static str,
        url: &str,
        config: &Jwt,
        reloads: &Arc<Reloads>,
    ) -> Result<Self, FileError> {
        Ok(Self {
            section,
            url: url.to_owned(),
            is_name_configured: config.claims.contains_key("iss"),
            web: Web::open(&format!("{section}.caFile"), url, config.ca_file.clone(), FETCH_WAIT, reloads)?,
            trusted: RwLock::default(),
            wanted: Notify::new(),
            fetched: watch::Sender::new((Instant::now(), None)),
            reloads: Arc::clone(reloads),
        })
    }

    /// Refreshes the keys until it is dropped.
    pub(super) async fn follow(&self) {
        let mut refetch = self.reloads.refetch.subscribe();
        loop {
            let began = Instant::now();
            let failure = self.fetch().await.map(|trusted| self.trust(trusted)).err();
            let is_empty = self.trusted.read().keys.is_empty();
            let issue = failure
                .clone()
                .or_else(|| is_empty.then(|| "the issuer publishes no supported signing key".to_owned()));
            let every = if issue.is_some() { RETRY_EVERY } else { FETCH_EVERY };
            self.reloads.complain(&format!("{}.jwksUrl", self.section), issue);
            self.fetched.send_replace((began, failure));
            let wanted = async {
                sleep(FETCH_PAUSE).await;
                self.wanted.notified().await;
            };
            tokio::select! {
                () = sleep(every) => {}
                () = wanted => {}
                _ = refetch.changed() => {}
            }
        }
    }

    fn trust(&self, trusted: Trusted) {
        if let Some(name) = &trusted.name
            && !self.is_name_configured
            && trusted.name != self.trusted.read().name
            && !is_discovery_url(&self.url, name)
        {
            tracing::warn!(
                target: crate::LOG_TARGET,
                issuer = ?shortened(name),
                "the discovery document has another issuer than {0}.jwksUrl; if you trust it, set {0}.claims.iss",
                self.section
            );
        }
        *self.trusted.write() = trusted;
    }

    pub(super) async fn verify(
        &self,
        token: &Token<'_>,
        terms: &Terms,
    ) -> Result<Option<Claims>, LoginError> {
        let (asked, mut fetched) = (Instant::now(), self.fetched.subscribe());
        // Returns after the second fetch from now at the latest.
        loop {
            let (began, failure) = fetched.borrow_and_update().clone();
            match (self.verify_now(token, terms), failure) {
                // The issuer can also change its name and keep its keys.
                (Ok(None) | Err(_), _) if began < asked => self.wanted.notify_one(),
                (Ok(None), Some(failure)) => {
                    return Err(LoginError::Unavailable(format!("{}.jwksUrl: {failure}", self.section)));
                }
                (outcome, _) => return outcome,
            }
            fetched.changed().await.expect("the issuer has the sender");
        }
    }

    fn verify_now(&self, token: &Token<'_>, terms: &Terms) -> Result<Option<Claims>, LoginError> {
        let trusted = self.trusted.read();
        let claims = token.verify(&trusted.keys);
        if let (Some(claims), Some(name)) = (&claims, &trusted.name) {
            terms
                .check_issuer(claims, name)
                .map_err(|error| LoginError::Wrong(error.to_string().replace("auth.jwt", self.section)))?;
        }
        Ok(claims)
    }

    async fn fetch(&self) -> Result<Trusted, String> {
        let (mut url, mut name) = (Url::parse(&self.url).map_err(|_| "the URL is not valid")?, None);
        for step in 0..REQUESTS_MAX {
            let located =
                |cause: String| if step == 0 { cause } else { format!("{}: {cause}", logged(&url)) };
            let request = Web::request_of(Call { url: url.to_string(), headers: Vec::new(), body: None });
            let next = match self.web.send(request.ok_or("the URL is too long")?).await.map_err(located)? {
                Response { redirect: Some(target), .. } => same_host(&url, target)?,
                Response { status: 200, body, .. } => {
                    match Published::parse(&body).map_err(|error| located(error.to_string()))? {
                        Published::Keys(keys) => return Ok(Trusted { keys, name }),
                        Published::Discovery { issuer, jwks_uri } => {
                            name.get_or_insert(issuer);
                            url.join(&jwks_uri).map_err(|_| "jwks_uri is not a valid URL")?
                        }
                    }
                }
                Response { status, .. } => {
                    return Err(located(format!("the server returned HTTP status {status}")));
                }
            };
            url = without_downgrade(&url, next)?;
        }
        Err(format!("too many redirects; the last target is {}", logged(&url)))
    }
}

/// See OpenID Connect Discovery, section 4.3.
fn is_discovery_url(url: &str, issuer: &str) -> bool {
    url.strip_prefix(issuer.trim_end_matches('/')).is_some_and(|path| path.starts_with("/.well-known/"))
}

fn same_host(from: &Url, to: Url) -> Result<Url, String> {
    if from.host() == to.host() {
        return Ok(to);
    }
    Err(format!(
        "the server redirects to {} on another host; configure that URL if you trust it",
        logged(&to)
    ))
}

fn without_downgrade(from: &Url, to: Url) -> Result<Url, String> {
    if ["https", from.scheme()].contains(&to.scheme()) {
        return Ok(to);
    }
    Err(format!(
        "the server refers to {}, which is not HTTPS; configure the HTTPS URL of the keys",
        logged(&to)
    ))
}

/// Omits credentials and the query.
fn logged(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), shortened(url.path()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_issuer_of_another_tenant_does_not_match_the_url() {
        let url = "https://a.example/one/.well-known/openid-configuration";
        for (path, matches) in [("/one", true), ("/one/", true), ("/on", false), ("/two", false), ("", false)]
        {
            assert_eq!(is_discovery_url(url, &format!("https://a.example{path}")), matches, "{path}");
        }
    }

    #[test]
    fn keys_of_an_https_issuer_are_not_fetched_without_tls() {
        let [plain, secure] =
            ["http://a.example/keys?secret", "https://a.example/"].map(|url| Url::parse(url).unwrap());

        assert_eq!(without_downgrade(&plain, secure.clone()).as_ref(), Ok(&secure));
        assert!(
            without_downgrade(&secure, plain)
                .unwrap_err()
                .contains("http://a.example/keys, which is not HTTPS")
        );
    }
}
