//! Finds the primary and opens a session.

use crate::errors::Origin;
use crate::server::{self, Role};
use crate::session::Session;
use futures::stream::{FuturesUnordered, StreamExt};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};
use tidemill_contract::config::Postgres;
use tidemill_store_remote::adapter::{Adapter, CallError, Connection, Reply};
use tidemill_store_remote::dial::{Dialer, Stream, addresses, read_secret};
use tidemill_store_remote::url::DatabaseUrl;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Config, NoTls};

/// The other servers are tried this much later than the last known primary.
const FALLBACK_DELAY: Duration = Duration::from_millis(250);
/// Below the caller's limit, so that an unresponsive server does not hide the errors of the others.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// The message `SSLRequest`: its length and its code.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

/// Startup options, which override the defaults of the server, the database and the role.
/// Durability depends on them, so each connection reads them back.
const VERIFIED_SETTINGS: &[(&str, &str)] = &[
    ("synchronous_commit", "on"),
    // A cancelled wait for a standby is reported only as a warning.
    ("client_min_messages", "warning"),
    ("default_transaction_isolation", "read committed"),
];
/// The other startup options.
const SESSION_SETTINGS: &[(&str, &str)] = &[
    // A backend that waits for a standby keeps its lane locked, even after its connection has closed.
    // These limits end that backend and the backends of the retries.
    ("statement_timeout", "60s"),
    ("lock_timeout", "4s"),
    ("client_connection_check_interval", "500ms"),
    ("idle_session_timeout", "0"),
    // These limits release the connection slots of an unreachable broker.
    ("tcp_keepalives_idle", "10"),
    ("tcp_keepalives_interval", "5"),
    ("tcp_keepalives_count", "4"),
    ("tcp_user_timeout", "30000"),
    // Statements use the primary key, regardless of the statistics at the time of planning.
    ("plan_cache_mode", "force_generic_plan"),
    ("enable_indexscan", "on"),
    ("enable_seqscan", "off"),
    ("enable_bitmapscan", "off"),
    ("jit", "off"),
];

/// One schema in a PostgreSQL database.
pub struct PostgresAdapter {
    config: Postgres,
    schema: String,
    dialer: Dialer,
    /// An index into the addresses.
    last_primary: AtomicUsize,
    /// The start time of the last known primary. It identifies a server even if the address leads to several.
    primary_started: watch::Sender<SystemTime>,
}

impl PostgresAdapter {
    /// Performs no I/O.
    #[must_use]
    pub fn new(config: &Postgres, schema: &str) -> Self {
        Self {
            config: config.clone(),
            schema: schema.to_owned(),
            dialer: Dialer::new("postgres", config.tls.clone()),
            last_primary: AtomicUsize::new(0),
            primary_started: watch::Sender::new(SystemTime::UNIX_EPOCH),
        }
    }

    fn startup(&self, url: &DatabaseUrl) -> Result<Config, CallError> {
        let search_path = crate::schema::quoted(&self.schema)?;
        let options: Vec<_> = (VERIFIED_SETTINGS.iter().chain(SESSION_SETTINGS).copied())
            .chain([("search_path", search_path.as_str())])
            .map(|(name, value)| format!("-c {name}={}", value.replace('\\', r"\\").replace(' ', r"\ ")))
            .collect();
        let mut startup = Config::new();
        // `Self::stream` negotiates TLS.
        startup.ssl_mode(SslMode::Disable);
        if let Some(database) =
            Some(&self.config.database).filter(|name| !name.is_empty()).or(url.database.as_ref())
        {
            startup.dbname(database);
        }
        startup.application_name("tidemill").options(options.join(" "));
        startup.user(
            match (&self.config.username_file, self.config.username.as_ref().or(url.username.as_ref())) {
                (Some(file), _) => read_secret("postgres.usernameFile", file)?,
                (None, Some(name)) => name.clone(),
                (None, None) => {
                    return Err(CallError::Unusable(
                        "PostgreSQL requires a user; set postgres.username or postgres.usernameFile".into(),
                    ));
                }
            },
        );
        if let Some(file) = &self.config.password_file {
            startup.password(read_secret("postgres.passwordFile", file)?);
        } else if let Some(password) = &url.password {
            startup.password(password);
        }
        Ok(startup)
    }

    async fn stream(dialer: &Dialer, address: &str) -> Result<Stream, CallError> {
        let mut tcp = dialer.tcp(address).await?;
        if dialer.uses_tls() {
            let failed = |error| dialer.failure(address, &error);
            tcp.write_all(&SSL_REQUEST).await.map_err(failed)?;
            if tcp.read_u8().await.map_err(failed)? != b'S' {
                return Err(CallError::Unusable(format!(
                    "PostgreSQL at {address} does not offer TLS; set ssl = on there, or remove postgres.tls and any sslmode"
                )));
            }
        }
        dialer.secure(tcp, address).await
    }

    /// Returns `None` for a standby. A previous primary fails, because it has too few standbys.
    async fn open(
        &self,
        dialer: &Dialer,
        address: &str,
        startup: &Config,
    ) -> Result<Option<Session>, CallError> {
        let origin = Origin { address: address.to_owned(), dialer: dialer.clone() };
        let stream = Self::stream(dialer, address).await?;
        let connected =
            startup.connect_raw(stream, NoTls).await.map_err(|error| origin.at_startup(&error))?;
        let mut session = Session::new(connected, origin, &self.schema, &self.config);
        self.verify_settings(&mut session).await?;
        let Role::Primary { started, .. } = server::check(&mut session).await? else { return Ok(None) };
        self.primary_started.send_if_modified(|known| std::mem::replace(known, started) != started);
        let known = session.primary_started.insert(self.primary_started.subscribe());
        if *known.borrow() != started {
            known.mark_changed();
        }
        Ok(Some(session))
    }

    /// `SET` is no remedy for a dropped option, because a pooler can use another backend for each transaction.
    async fn verify_settings(&self, session: &mut Session) -> Result<(), CallError> {
        let search_path = crate::schema::quoted(&self.schema)?;
        let wanted = [VERIFIED_SETTINGS, &[("search_path", search_path.as_str())]].concat();
        let names: Vec<_> = wanted.iter().map(|(name, _)| *name).collect();
        let found = session.settings(&names).await?;
        match wanted.iter().zip(found).find(|((_, wanted), found)| wanted != found) {
            None => Ok(()),
            Some(((name, _), _)) => Err(CallError::Unusable(format!(
                "PostgreSQL at {} ignored the startup option {name}; \
                 set postgres.address to the primary, not to a connection pooler",
                session.address()
            ))),
        }
    }

    async fn open_primary(&self) -> Result<Box<dyn Connection>, CallError> {
        let url = DatabaseUrl::read("postgres", self.config.url_file.as_deref(), &self.config.address)?;
        let (startup, dialer) = (&self.startup(&url)?, &self.dialer.for_url(&url));
        let last_primary = self.last_primary.load(Ordering::Relaxed);
        let mut attempts = FuturesUnordered::new();
        for (index, address) in addresses(&url.address).enumerate() {
            attempts.push(async move {
                if index != last_primary {
                    tokio::time::sleep(FALLBACK_DELAY).await;
                }
                let opened = tokio::time::timeout(CONNECT_TIMEOUT, self.open(dialer, address, startup)).await;
                let timed_out = || CallError::Unknown(format!("PostgreSQL at {address} does not respond"));
                (index, opened.unwrap_or_else(|_| Err(timed_out())))
            });
        }
        let mut errors = Vec::new();
        while let Some((index, opened)) = attempts.next().await {
            match opened {
                Ok(Some(session)) => {
                    self.last_primary.store(index, Ordering::Relaxed);
                    return Ok(Box::new(session));
                }
                Ok(None) => {}
                Err(error) => errors.push((index, error)),
            }
        }
        // The error of a server that responded is the most useful one.
        let error =
            errors.into_iter().min_by_key(|(index, error)| (matches!(error, CallError::Unknown(_)), *index));
        Err(error.map_or_else(|| server::standby(&url.address), |(_, error)| error))
    }
}

impl Adapter for PostgresAdapter {
    fn kind(&self) -> &'static str {
        "postgres"
    }

    fn connect(&self) -> Reply<'_, Box<dyn Connection>> {
        Box::pin(self.open_primary())
    }
}
