//! TLS and authentication for Kafka connections.

mod aws;
mod clients;
mod credentials;
mod files;
mod token_request;
mod tokens;

pub use aws::{AwsIam, AwsKey};
pub(crate) use clients::{Login, TokenClient};
pub use credentials::{
    Certificates, Credentials, Identity, PrivateKey, Sasl, Secret, Tls, TokenSource, Unusable,
};
pub use files::FileError;

use clients::Clients;
use parking_lot::Mutex;
use rdkafka::ClientConfig;
use std::fmt;
use std::sync::Arc;
use tidemill_contract::config::{KafkaSasl, KafkaTls};
use tokens::{Source, Tokens};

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
    clients: Arc<Clients>,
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
pub struct PreviousCredentials(Option<Arc<Current>>);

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
        let clients = Arc::default();
        let current = Mutex::new(Some(Arc::new(Current::new(credentials, &clients))));
        Self { shared: Arc::new(Shared { files: None, clients, current }) }
    }

    /// Those in the files that the config names. They are read when the first client is made.
    #[must_use]
    pub fn from_files(tls: Option<KafkaTls>, sasl: Option<KafkaSasl>) -> Self {
        let files = Some(Files { tls, sasl });
        Self { shared: Arc::new(Shared { files, clients: Arc::default(), current: Mutex::new(None) }) }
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
    pub fn adopt(&self, credentials: Credentials) -> PreviousCredentials {
        let current = Current::new(credentials, &self.shared.clients);
        // Existing clients get their tokens from the new credentials, too.
        current.tokens.iter().for_each(Tokens::start);
        PreviousCredentials(self.shared.current.lock().replace(Arc::new(current)))
    }

    /// Takes an [`adopt`](Self::adopt) back.
    pub fn restore(&self, former: PreviousCredentials) {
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
        let read = Arc::new(Current::new(files::read(tls, sasl)?, &self.shared.clients));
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

    pub(crate) fn credentials(&self) -> Result<Credentials, FileError> {
        Ok(self.current()?.credentials.clone())
    }

    /// The current token. `None` during the first token request.
    pub(crate) fn login(&self) -> Option<Login> {
        self.tokens().inspect(Tokens::start)?.login()
    }

    /// Passes the current token and all later ones to `client`, if the mechanism uses tokens.
    pub(crate) fn supply_tokens(&self, client: Arc<dyn TokenClient>) {
        if let Some(tokens) = self.tokens() {
            tokens.start();
            self.shared.clients.add(&client, || tokens.login());
        }
    }

    /// Blocks during the first token request, so that it does not count against the timeout of a Kafka request.
    pub(crate) fn wait_for_token(&self) {
        if let Some(tokens) = self.tokens() {
            tokens.wait_for_first();
        }
    }

    fn tokens(&self) -> Option<Arc<Tokens>> {
        self.current().ok()?.tokens.clone()
    }
}

impl Current {
    fn new(credentials: Credentials, clients: &Arc<Clients>) -> Self {
        let source = match &credentials.sasl {
            Some(Sasl::Token(source)) => Some(Source::OAuth(source.clone())),
            Some(Sasl::AwsIam(iam)) => Some(Source::Aws(iam.clone())),
            Some(Sasl::Password { .. }) | None => None,
        };
        Self { credentials, tokens: source.map(|source| Arc::new(Tokens::new(source, Arc::clone(clients)))) }
    }
}
