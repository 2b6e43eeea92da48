//! Users with a JSON Web Token. Its keys come from files, or from the issuer; the last ones stay while that is away.

use super::web::Web;
use super::{Credentials, Finding, Login, LoginError};
use crate::reload::{Current, FileError, Reloads, read, read_secret, read_text};
use parking_lot::RwLock;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tidemill_access::call::Call;
use tidemill_access::client::Client;
use tidemill_access::token::keys::{self, Key};
use tidemill_access::token::{Claims, Terms, Token};
use tidemill_contract::config::{Jwt, TokenPlace};
use tidemill_runtime::clock::calendar_ms;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

const KEY: &str = "auth.jwt.jwksUrl";
/// RFC 7518 section 3.2.
const SECRET_BYTES_MIN: usize = 32;
const FETCH_EVERY: Duration = Duration::from_secs(300);
const RETRY_EVERY: Duration = Duration::from_secs(5);
/// A token of an unknown key has them fetched at once, but forged tokens must not flood the issuer.
const FETCH_PAUSE: Duration = Duration::from_secs(2);
const FETCH_WAIT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Tokens {
    terms: Terms,
    pub(super) place: TokenPlace,
    of_files: Current<Vec<Key>>,
    issuer: Option<Issuer>,
}

#[derive(Debug)]
struct Issuer {
    url: String,
    web: Web,
    keys: RwLock<Vec<Key>>,
    wanted: Notify,
    /// When the last fetch began, and why it failed.
    fetched: watch::Sender<(Instant, Option<String>)>,
    reloads: Arc<Reloads>,
}

impl Tokens {
    pub(super) fn open(config: &Jwt, reloads: &Arc<Reloads>) -> Result<Box<Self>, FileError> {
        let (keys_file, secret_file) = (config.keys_file.clone(), config.secret_file.clone());
        let of_files = reloads.watch(
            "auth.jwt",
            keys_file.iter().chain(&secret_file).cloned().collect(),
            move |_| {
                let mut all = Vec::new();
                if let Some(path) = &keys_file {
                    all = keys::parse(read_text(path)?.as_bytes())
                        .map_err(|error| FileError::new(path, error))?;
                }
                if let Some(path) = &secret_file {
                    all.push(shared_secret(path)?);
                }
                Ok(all)
            },
        )?;
        let issuer = config.jwks_url.clone().map(|url| {
            let web = Web::open("auth.jwt.caFile", &url, config.ca_file.clone(), FETCH_WAIT, reloads)?;
            let fetched = watch::Sender::new((Instant::now(), None));
            Ok(Issuer {
                url,
                web,
                keys: RwLock::default(),
                wanted: Notify::new(),
                fetched,
                reloads: Arc::clone(reloads),
            })
        });
        let terms = Terms::new(config).map_err(|error| FileError::new("the config", error))?;
        Ok(Box::new(Self { terms, place: config.from, of_files, issuer: issuer.transpose()? }))
    }

    pub(super) async fn identify(&self, credentials: &Credentials<'_>) -> Result<Finding, LoginError> {
        let claimed = &credentials.claimed;
        let (text, user) = match self.place {
            TokenPlace::Password => (credentials.password, claimed.user.clone()),
            TokenPlace::Username => (claimed.user.as_deref().map(str::as_bytes), None),
        };
        let Some(token) = text.and_then(Token::parse) else {
            return Ok(Finding::Unknown(
                "the credentials contain no JWT (expected three parts, without a Bearer prefix)",
            ));
        };
        let claims = match (token.verify(&self.of_files.get()), &self.issuer) {
            (None, Some(issuer)) => issuer.verify(&token).await?,
            (claims, _) => claims,
        };
        let Some(claims) = claims else {
            return Ok(Finding::Unknown("the token is not signed by a known key"));
        };
        let grant = self.terms.judge(&claims, &Client { user, ..claimed.clone() }, calendar_ms());
        let grant = grant.map_err(|error| LoginError::Wrong(error.to_string()))?;
        Ok(Finding::Known(Login { source: "jwt", grant, withdrawal: None }))
    }

    /// Returns only if there is no issuer.
    pub(super) async fn follow_issuer(&self) {
        let Some(issuer) = &self.issuer else { return };
        loop {
            let began = Instant::now();
            let failure = issuer.fetch().await.map(|keys| *issuer.keys.write() = keys).err();
            let every = if failure.is_some() { RETRY_EVERY } else { FETCH_EVERY };
            issuer.reloads.complain(KEY, failure.clone());
            issuer.fetched.send_replace((began, failure));
            sleep(FETCH_PAUSE).await;
            let _ = timeout(every - FETCH_PAUSE, issuer.wanted.notified()).await;
        }
    }
}

impl Issuer {
    async fn verify(&self, token: &Token<'_>) -> Result<Option<Claims>, LoginError> {
        let (asked, mut fetched) = (Instant::now(), self.fetched.subscribe());
        // Ends with the second fetch from now at the latest.
        loop {
            let (began, failure) = fetched.borrow_and_update().clone();
            match (token.verify(&self.keys.read()), failure) {
                (Some(claims), _) => return Ok(Some(claims)),
                (None, _) if began < asked => self.wanted.notify_one(),
                (None, Some(failure)) => return Err(LoginError::Unavailable(format!("{KEY}: {failure}"))),
                (None, None) => return Ok(None),
            }
            fetched.changed().await.expect("the issuer has the sender");
        }
    }

    async fn fetch(&self) -> Result<Vec<Key>, String> {
        let request = Web::request_of(Call { url: self.url.clone(), headers: Vec::new(), body: None });
        match self.web.send(request.ok_or("the URL is not valid")?).await? {
            (200, body) => keys::parse(&body).map_err(|error| error.to_string()),
            (status, _) => Err(format!("the server returned HTTP status {status}")),
        }
    }
}

fn shared_secret(path: &Path) -> Result<Key, FileError> {
    let secret = read_secret(path, 1)?;
    if keys::has_public_key(&secret) || keys::has_public_key(&read(path)?) {
        return Err(FileError::new(
            path,
            "the file contains a public key or PEM data, so anyone could sign tokens; put public keys in \
             auth.jwt.keysFile, as PEM or JWKS",
        ));
    }
    if secret.len() < SECRET_BYTES_MIN {
        tracing::warn!(
            "auth.jwt.secretFile is shorter than 32 bytes: the secret could be brute-forced from a single token"
        );
    }
    Ok(Key::secret(&secret))
}
