//! How connections to Kafka are protected, and how a client proves who it is.

mod credentials;
mod files;
mod token_request;
mod tokens;

pub use credentials::{
    Certificates, Credentials, Identity, PrivateKey, Sasl, Secret, Tls, TokenSource, Unusable,
};
pub use files::FileError;

use parking_lot::Mutex;
use rdkafka::ClientConfig;
use rdkafka::client::OAuthToken;
use std::error::Error;
use std::fmt;
use std::sync::Arc;
use tidemill_contract::config::{KafkaSasl, KafkaTls};
use tokens::Tokens;

/// How often files are read until they stay the same. What is wrong then is found when it is tried.
const READS_MAX: usize = 3;

/// The credentials of all clients of one Kafka. Clones share them, so each client is made with those that were adopted
/// last.
#[derive(Clone)]
pub struct Security {
    shared: Arc<Shared>,
}

struct Shared {
    files: Option<Files>,
    /// `None` until the files are read for the first time.
    current: Mutex<Option<Arc<Current>>>,
}

struct Files {
    tls: Option<KafkaTls>,
    sasl: Option<KafkaSasl>,
}

struct Current {
    credentials: Credentials,
    /// With `OAUTHBEARER`.
    tokens: Option<Arc<Tokens>>,
}

/// Credentials that were replaced.
pub struct Former(Option<Arc<Current>>);

impl fmt::Debug for Security {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let current = self.shared.current.lock().clone();
        formatter.debug_tuple("Security").field(&current.map(|current| current.credentials.clone())).finish()
    }
}

impl Security {
    /// Neither encrypted nor authenticated: the network is trusted.
    #[must_use]
    pub fn plaintext() -> Self {
        Self::with(Credentials::default())
    }

    /// These credentials, for callers that have them from elsewhere than files.
    #[must_use]
    pub fn with(credentials: Credentials) -> Self {
        let current = Mutex::new(Some(Arc::new(Current::new(credentials))));
        Self { shared: Arc::new(Shared { files: None, current }) }
    }

    /// Those in the files that the config names. They are read when the first client is made.
    #[must_use]
    pub fn from_files(tls: Option<KafkaTls>, sasl: Option<KafkaSasl>) -> Self {
        Self { shared: Arc::new(Shared { files: Some(Files { tls, sasl }), current: Mutex::new(None) }) }
    }

    /// Reads the files again. `None` if the credentials in use are the same.
    ///
    /// # Errors
    ///
    /// [`FileError`]; the credentials in use stay.
    pub fn read_changes(&self) -> Result<Option<Credentials>, FileError> {
        let Some(files) = &self.shared.files else { return Ok(None) };
        let read = || files::read(files.tls.as_ref(), files.sasl.as_ref());
        let current = self.current()?;
        let mut credentials = read()?;
        if current.credentials == credentials {
            return Ok(None);
        }
        // A certificate and its key are two files, which may be changing right now.
        for _ in 0..READS_MAX {
            let again = read()?;
            if again == credentials {
                break;
            }
            credentials = again;
        }
        Ok(Some(credentials))
    }

    /// From here on new clients are made with `credentials`. Returns the former ones.
    pub fn adopt(&self, credentials: Credentials) -> Former {
        Former(self.shared.current.lock().replace(Arc::new(Current::new(credentials))))
    }

    /// Takes an [`adopt`](Self::adopt) back.
    pub fn restore(&self, former: Former) {
        *self.shared.current.lock() = former.0;
    }

    fn current(&self) -> Result<Arc<Current>, FileError> {
        let mut current = self.shared.current.lock();
        if let Some(current) = &*current {
            return Ok(Arc::clone(current));
        }
        let (tls, sasl) = match &self.shared.files {
            Some(Files { tls, sasl }) => (tls.as_ref(), sasl.as_ref()),
            None => (None, None),
        };
        let read = Arc::new(Current::new(files::read(tls, sasl)?));
        *current = Some(Arc::clone(&read));
        Ok(read)
    }

    /// Whether Kafka is reached without encryption and without a name.
    pub(crate) fn is_plaintext(&self) -> bool {
        self.current().is_ok_and(|current| current.credentials == Credentials::default())
    }

    pub(crate) fn configure(&self, config: &mut ClientConfig) -> Result<(), FileError> {
        self.current()?.credentials.configure(config);
        Ok(())
    }

    /// What a client proves itself with when its mechanism is `OAUTHBEARER`.
    pub(crate) fn token(&self) -> Result<OAuthToken, Box<dyn Error>> {
        let current = self.current()?;
        let tokens = current.tokens.as_ref().ok_or("kafka.sasl has no token endpoint")?;
        let token = tokens.get()?;
        Ok(OAuthToken {
            token: token.value,
            principal_name: tokens.client_id().to_owned(),
            lifetime_ms: i64::try_from(token.expires.as_millis()).unwrap_or(i64::MAX),
        })
    }

    /// Whether clients need tokens, which they ask for when they are polled.
    pub(crate) fn has_tokens(&self) -> bool {
        self.current().is_ok_and(|current| current.tokens.is_some())
    }
}

impl Current {
    fn new(credentials: Credentials) -> Self {
        let tokens = match &credentials.sasl {
            Some(Sasl::Token(source)) => Some(Arc::new(Tokens::new(source.clone()))),
            Some(Sasl::Password { .. }) | None => None,
        };
        Self { credentials, tokens }
    }
}
