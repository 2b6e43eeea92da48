//! Who gets in, and what they may do. `tidemill-access` decides; this module reads the files and asks the services.

pub mod bans;
mod enhanced;
mod guard;
pub mod identity_provider;
mod issuer;
mod ldap;
mod offline;
mod ownership;
mod passwords;
pub mod resources;
pub mod rule_files;
mod service;
pub mod tenants;
mod tokens;
pub mod users;
mod verifier;
pub mod web;
mod wills;

pub use guard::{Decision, Guard};

use bans::{Bans, StoredBan, Subject};
use bytestring::ByteString;
use ldap::Directory;
use passwords::Passwords;
use service::Service;
use std::borrow::Cow;
use std::sync::Arc;
use tenants::Tenants;
use tidemill_access::call::Answer;
use tidemill_access::client::{Client, Grant, Isolation, Peer};
use tidemill_access::policy::{Act, Policy, Request};
use tidemill_access::{expectation, warnings};
use tidemill_contract::config::{AclMode, AuthSource, Config, Listener, Permission, TokenPlace};
use tidemill_contract::streams::Stream;
use tidemill_core::owner::events::is_event_topic;
use tidemill_core::packet::{ReasonCode, Will};
use tidemill_diagnostics::events::Event;
use tidemill_metrics::{Metrics, shortened};
use tidemill_reload::{Current, FileError, Reloads};
use tokens::Tokens;
use users::{StoredLogin, StoredUsers, UserTable};

/// The cause of a denial when [`Guard::may_read_events_of`] is false.
pub const EVENTS_DENIED: &str = "the stream has client events; reading it needs an ACL rule for $events";

const STREAMS_EVERY: std::time::Duration = std::time::Duration::from_secs(2);

/// The sources of users and the rules of one broker.
#[derive(Debug)]
pub struct AccessControl {
    sources: Vec<Source>,
    bans: Arc<Bans>,
    users: Arc<UserTable>,
    tenants: Arc<Tenants>,
    /// A listener takes usernames from client certificates.
    has_certificate_users: bool,
    /// The ACL files also apply to offline sessions.
    checks_offline: bool,
    has_client_events: bool,
    policy: Current<Policy>,
    /// The file of the policy that has the rules of `MqttUser` resources, if stored users can have their names.
    resource_rules: Option<usize>,
    /// It is asked where no rule applies.
    rights: Option<Service>,
    mode: AclMode,
    reloads: Arc<Reloads>,
    metrics: Metrics,
}

#[derive(Debug)]
enum Source {
    Passwords(Passwords),
    Stored(StoredUsers),
    Tokens(Box<Tokens>),
    Service(Service),
    Ldap(Box<Directory>),
}

/// Tells why a login does not hold any more. Called after files were read again.
pub type Withdrawal = Box<dyn Fn() -> Option<LoginEnd> + Send + Sync>;

/// Why the broker closes a connection that it had let in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LoginEnd {
    #[error("the token or login has expired")]
    Expired,
    #[error("the password was changed")]
    PasswordChanged,
    #[error("the user was removed")]
    UserRemoved,
    #[error("the user was changed; reconnect")]
    UserChanged,
    #[error("the tenant of the client was changed or removed")]
    TenantChanged,
    #[error("the certificate was revoked")]
    Revoked,
    #[error("the client is banned")]
    Banned,
    #[error("the session is authorized for a shared subscription again; reconnect to resume it")]
    Rejoin,
}

impl LoginEnd {
    #[must_use]
    pub fn reason(self) -> ReasonCode {
        if matches!(self, Self::Rejoin | Self::UserChanged | Self::TenantChanged) {
            ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR
        } else {
            ReasonCode::NOT_AUTHORIZED
        }
    }

    /// Whether the client has no rights left, not even to its will.
    #[must_use]
    pub fn is_for_good(self) -> bool {
        matches!(self, Self::UserRemoved | Self::Revoked | Self::Banned)
    }
}

/// The verified certificate of a client.
pub struct Certificate {
    pub common_name: String,
    pub subject: String,
    /// The one of them that the listener takes for the user name.
    pub user: Option<ByteString>,
    /// The subject as OpenSSL prints it, if the subject is the username and is spelled differently.
    pub alias: Option<ByteString>,
    pub withdrawal: Withdrawal,
}

/// What a client comes with.
pub struct Credentials<'a> {
    /// With the user name of its CONNECT.
    pub claimed: Client,
    pub password: Option<&'a [u8]>,
    pub certificate: Option<Certificate>,
    /// The source port of the connection.
    pub port: u16,
    /// `MQTT` or `HTTP`.
    pub protocol: &'static str,
    /// Whether its listener takes clients that come with nothing.
    pub may_be_anonymous: bool,
}

impl Credentials<'_> {
    fn wrong_password(&self) -> LoginError {
        let fault = if self.password.is_some() { "wrong" } else { "missing" };
        let name = self.claimed.user.as_deref().unwrap_or_default();
        LoginError::Wrong(format!("the password for user {name:?} is {fault}"))
    }

    fn peer(&self) -> Arc<Peer> {
        let names = self.certificate.as_ref().map(|shown| (shown.common_name.clone(), shown.subject.clone()));
        let (common_name, subject) = names.unwrap_or_default();
        Arc::new(Peer { port: self.port, protocol: self.protocol, common_name, subject })
    }
}

/// A client does not get in. The words are for the log: the client learns only the code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    #[error("the client sent no credentials, and anonymous access is disabled")]
    Anonymous,
    #[error("{0}")]
    Wrong(String),
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Banned(Arc<StoredBan>),
    /// Trying again can succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl LoginError {
    #[must_use]
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Anonymous | Self::Denied(_) => ReasonCode::NOT_AUTHORIZED,
            Self::Banned(_) => ReasonCode::BANNED,
            Self::Wrong(_) => ReasonCode::BAD_USER_NAME_OR_PASSWORD,
            Self::Unavailable(_) => ReasonCode::SERVER_UNAVAILABLE,
        }
    }
}

/// The effect of a response of the authorization service that has no decision, such as 401 or 404.
#[derive(Debug, Clone, Copy)]
pub enum Inconclusive {
    /// For a new action.
    Denies,
    /// For a check whose denial would discard or withhold acknowledged messages. The service counts as unavailable.
    Fails,
}

/// A source has let a client in.
struct Login {
    source: &'static str,
    grant: Grant,
    withdrawal: Option<Withdrawal>,
    stored: Option<StoredLogin>,
}

impl Login {
    fn new(source: &'static str, grant: Grant) -> Self {
        Self { source, grant, withdrawal: None, stored: None }
    }

    fn of_user(source: &'static str, user: Option<ByteString>) -> Self {
        Self::new(source, Grant { user, ..Grant::default() })
    }
}

/// What a source makes of a client that it does not refuse.
enum Finding {
    Known(Login),
    /// With the reason; the next source is tried.
    Unknown(Cow<'static, str>),
}

impl AccessControl {
    /// Reads the files of `auth` and `acl`, and has them watched. Asks no service yet.
    ///
    /// # Errors
    ///
    /// [`FileError`]: the broker must not start.
    pub fn open(config: &Config, reloads: &Arc<Reloads>, metrics: &Metrics) -> Result<Arc<Self>, FileError> {
        let (auth, mut sources) = (&config.auth, Vec::new());
        let tenants = Tenants::new(reloads, metrics).map_err(|error| FileError::new("tenants", error))?;
        let is_isolated = tenants.isolation_check(config);
        for source in auth.sources() {
            sources.extend(match source {
                AuthSource::PasswordFiles => Some(Source::Passwords(Passwords::open(
                    "auth.passwordFiles",
                    &auth.password_files,
                    reloads,
                    &is_isolated,
                )?)),
                AuthSource::Mosquitto => {
                    let file = auth.mosquitto.as_ref().and_then(|files| files.password_file.clone());
                    Some(Source::Passwords(Passwords::open(
                        "auth.mosquitto.passwordFile",
                        file.as_slice(),
                        reloads,
                        &is_isolated,
                    )?))
                }
                AuthSource::StoredUsers => Some(Source::Stored(StoredUsers::open()?)),
                AuthSource::Jwt => {
                    auth.jwt.as_ref().map(|jwt| Tokens::open(jwt, reloads)).transpose()?.map(Source::Tokens)
                }
                AuthSource::Http => Service::of_logins(auth, reloads)?.map(Source::Service),
                AuthSource::Ldap => auth
                    .ldap
                    .as_ref()
                    .map(|ldap| Directory::open(ldap, reloads))
                    .transpose()?
                    .map(Source::Ldap),
            });
        }
        let own = config.clone();
        if config.acl.mode == AclMode::Report {
            tracing::warn!(
                target: crate::LOG_TARGET,
                "acl.mode is report: ACL rules from files, tokens and the HTTP service are not enforced"
            );
        }
        if sources.is_empty()
            && !rule_files::paths(config).is_empty()
            && !config.listeners.0.iter().any(Listener::takes_certificates)
        {
            tracing::warn!(
                target: crate::LOG_TARGET,
                "no authentication source is configured: ACL rules treat every client as anonymous, \
                 regardless of its username"
            );
        }
        tenants.configure(&config.tenants);
        Ok(Arc::new(Self {
            sources,
            bans: Arc::default(),
            users: Arc::default(),
            tenants,
            has_certificate_users: ownership::has_certificate_users(config),
            checks_offline: offline::is_decidable(config),
            policy: reloads
                .watch("acl", rule_files::paths(config), move |former| rule_files::load(&own, former))?,
            resource_rules: resources::rules_position(config),
            rights: Service::of_rights(auth, reloads)?,
            mode: config.acl.mode,
            has_client_events: config.client_events,
            reloads: Arc::clone(reloads),
            metrics: metrics.clone(),
        }))
    }

    /// Refreshes JWT keys and checks the LDAP server, until it is dropped.
    pub async fn run(self: Arc<Self>) {
        let gate = &self;
        let tasks = self.sources.iter().map(|source| async move {
            match source {
                Source::Tokens(tokens) => tokens.follow_issuer().await,
                Source::Ldap(directory) => directory.monitor().await,
                Source::Stored(_) => StoredUsers::monitor(gate).await,
                Source::Passwords(_) | Source::Service(_) => {}
            }
        });
        futures::future::join_all(tasks).await;
        std::future::pending().await
    }

    /// Warns when the ACL does not protect a stream that the API or `streamsFile` defines, until it is dropped. `list`
    /// returns these streams. The rules stay in force: a broker that rejected them could not restart.
    pub async fn watch_streams(self: Arc<Self>, list: impl Fn() -> Vec<Stream>) {
        let mut checked = None;
        while !self.policy.get().files.is_empty() {
            let (generation, streams) = (self.generation(), list());
            if !streams.is_empty() && checked.replace((generation, streams.clone())) != checked {
                let policy = self.policy.get();
                let checking = tokio::task::spawn_blocking(move || {
                    let unmet = expectation::check_with_streams(&policy, &streams).err();
                    for warning in
                        unmet.iter().map(ToString::to_string).chain(warnings::of_streams(&policy, &streams))
                    {
                        tracing::warn!(target: crate::LOG_TARGET, warning, "suspicious ACL");
                    }
                });
                // It only fails when the runtime shuts down.
                let _ = checking.await;
            }
            tidemill_runtime::tick::sleep_aligned(STREAMS_EVERY).await;
        }
        std::future::pending().await
    }

    /// Lets a client in. It has no guard if it is nobody and may do everything. Cancel-safe.
    ///
    /// # Errors
    ///
    /// [`LoginError`]: answer its reason.
    pub async fn log_in(
        self: &Arc<Self>,
        credentials: Credentials<'_>,
    ) -> Result<Option<Box<Guard>>, LoginError> {
        self.check_early_bans(&credentials.claimed).await?;
        let login = self.identify(&credentials).await?;
        self.admit(credentials, login).await
    }

    /// A banned address or client ID causes no password hashing and no request to a service.
    async fn check_early_bans(&self, claimed: &Client) -> Result<(), LoginError> {
        // With tenants, the client ID of the session is not known before the login.
        let client_id = if self.tenants.is_used() { "" } else { &*claimed.client_id };
        self.bans.check(Subject { client_id, user: None, address: claimed.address }).await
    }

    /// Selects the tenant of an authenticated client, and creates its guard.
    async fn admit(
        self: &Arc<Self>,
        credentials: Credentials<'_>,
        login: Login,
    ) -> Result<Option<Box<Guard>>, LoginError> {
        let (claimed, Login { source, grant, withdrawal, stored }) = (&credentials.claimed, login);
        let mut account = None;
        // A service can return a field `tenant` for another purpose.
        if self.tenants.is_used() || grant.tenant.is_some() && source != "http" {
            account = Box::pin(self.tenants.log_in(
                grant.user.as_deref(),
                &claimed.listener,
                grant.tenant.as_deref(),
            ))
            .await?;
        }
        let prefix = account.as_ref().and_then(|account| account.prefix().cloned());
        let client = Client {
            user: grant.user.clone(),
            alias: credentials.certificate.as_ref().and_then(|shown| shown.alias.clone()),
            peer: self.asks_rights().then(|| credentials.peer()),
            isolation: prefix.map_or_else(|| self.tenants.outside(), Isolation::Inside),
            ..claimed.clone()
        };
        let user = grant.user.as_deref().or(grant.claimed_user.as_deref());
        self.bans.check(Subject { client_id: &client.session_id(), user, address: claimed.address }).await?;
        self.metrics.access().logins.with_label_values(&[source]).inc();
        let is_anonymous = self.sources.is_empty() && credentials.certificate.is_none() && account.is_none();
        if is_anonymous && self.policy.get().is_open() && !self.tenants.is_used() && !self.has_client_events {
            return Ok(None);
        }
        let withdrawals = withdrawal.into_iter().chain(credentials.certificate.map(|shown| shown.withdrawal));
        Ok(Some(Box::new(Guard::new(
            Arc::clone(self),
            client,
            grant,
            withdrawals.collect(),
            stored,
            account,
        ))))
    }

    #[must_use]
    pub fn tenants(&self) -> &Arc<Tenants> {
        &self.tenants
    }

    /// The first source that knows the client decides.
    async fn identify(&self, credentials: &Credentials<'_>) -> Result<Login, LoginError> {
        let certificate = credentials.certificate.as_ref();
        if let Some(certificate) = certificate.filter(|shown| shown.user.is_some() || self.sources.is_empty())
        {
            return Ok(Login::of_user("certificate", certificate.user.clone()));
        }
        let is_bare = credentials.claimed.user.is_none() && credentials.password.is_none();
        if credentials.may_be_anonymous && (is_bare || self.sources.is_empty()) {
            return Ok(Login::of_user("anonymous", None));
        }
        let (mut reasons, mut outage) = (Vec::new(), None);
        for source in &self.sources {
            let found = match source {
                Source::Passwords(passwords) => Box::pin(passwords.identify(self, credentials)).await,
                Source::Stored(users) => Box::pin(users.identify(&self.users, credentials)).await,
                Source::Tokens(tokens) => Box::pin(tokens.identify(credentials)).await,
                Source::Service(service) => Box::pin(service.identify(credentials)).await,
                Source::Ldap(directory) => Box::pin(directory.identify(credentials)).await,
            };
            match found {
                Ok(Finding::Known(login)) => return Ok(login),
                Ok(Finding::Unknown(reason)) => reasons.push(reason),
                Err(error @ LoginError::Unavailable(_)) => outage = Some(error),
                Err(error) => return Err(error),
            }
        }
        let unknown = if is_bare || reasons.is_empty() {
            LoginError::Anonymous
        } else {
            if credentials.may_be_anonymous {
                reasons.push(
                    "to treat all clients of this listener as anonymous, set ignoreCredentials: true".into(),
                );
            }
            LoginError::Wrong(reasons.join("; "))
        };
        Err(outage.unwrap_or(unknown))
    }

    /// Whether a token is looked for in the user name, and not in the password.
    #[must_use]
    pub fn takes_token_as_user(&self) -> bool {
        self.sources
            .iter()
            .any(|source| matches!(source, Source::Tokens(tokens) if tokens.place == TokenPlace::Username))
    }

    #[must_use]
    pub fn bans(&self) -> &Arc<Bans> {
        &self.bans
    }

    /// Reports a health issue while the enforced bans come from neither the store nor a peer.
    pub fn report_ban_health(&self) {
        let is_unverified = self.bans.is_available() && self.bans.version().is_none();
        let reason =
            "not loaded from the store or a peer, so banned clients may connect; restore access to the store";
        self.reloads.complain("bans", is_unverified.then(|| reason.to_owned()));
    }

    #[must_use]
    #[inline]
    pub fn has_client_events(&self) -> bool {
        self.has_client_events
    }

    /// Whether the topic is reserved for client events.
    #[must_use]
    #[inline]
    pub fn reserves(&self, topic: &str) -> bool {
        self.has_client_events && is_event_topic(topic)
    }

    /// Whether any client can have a username.
    #[must_use]
    pub fn has_users(&self) -> bool {
        self.has_certificate_users || !self.sources.is_empty()
    }

    /// Changes when rules may have changed.
    #[must_use]
    #[inline]
    pub fn generation(&self) -> u64 {
        self.reloads.generation()
    }

    /// Whether a guard can answer [`Decision::Ask`].
    #[must_use]
    #[inline]
    pub fn asks_rights(&self) -> bool {
        self.rights.is_some()
    }

    /// Asks the service whether a request is allowed. Cancel-safe.
    ///
    /// # Errors
    ///
    /// [`LoginError::Unavailable`].
    pub async fn ask(&self, client: &Client, request: Request<'_>) -> Result<bool, LoginError> {
        self.ask_with(client, request, Inconclusive::Denies).await
    }

    /// # Errors
    ///
    /// [`LoginError::Unavailable`].
    pub async fn ask_with(
        &self,
        client: &Client,
        request: Request<'_>,
        inconclusive: Inconclusive,
    ) -> Result<bool, LoginError> {
        let Some(service) = &self.rights else { return Ok(false) };
        let answer = Box::pin(service.ask(client, request, &self.metrics)).await;
        let answer = answer.and_then(|answer| match (answer.inconclusive_status(), inconclusive) {
            (Some(status), Inconclusive::Fails) => Err(LoginError::Unavailable(format!(
                "auth.http.rights returned HTTP status {status} and no result; to deny, it must return 403"
            ))),
            (Some(_), Inconclusive::Denies) | (None, _) => Ok(answer),
        });
        match answer {
            Ok(Answer::Allow(_)) => Ok(true),
            Ok(Answer::Deny | Answer::NoResult(_)) => Ok(false),
            Ok(Answer::Ignore) => Ok(self.policy.get().otherwise == Some(Permission::Allow)),
            Err(_) if self.mode == AclMode::Report => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Counts and names a request that `rule`, or none, has denied.
    fn refuse(&self, client: &Client, request: Request<'_>, rule: Option<&str>) -> Decision {
        let (access, action) = (self.metrics.access(), request.act.as_str());
        let mode = if client.isolation.protects(request.topic) || self.reserves(request.topic) {
            AclMode::Enforce
        } else {
            self.mode
        };
        let client_id = client.session_id();
        let (counts, event, decision) = match mode {
            AclMode::Enforce => (&access.denied, "denied", Decision::Deny),
            AclMode::Report => (&access.would_deny, "would be denied", Decision::Allow),
        };
        counts.with_label_values(&[action]).inc();
        if decision == Decision::Deny {
            self.record_denial(&client_id, request, rule);
        }
        if let Some(left_out) = access.take_line(action) {
            let (client_id, user) = (shortened(&client_id), client.user.as_deref().map(shortened));
            let rule =
                rule.unwrap_or(if self.asks_rights() { "auth.http.rights" } else { "no rule applies" });
            let (address, topic) = (client.address.map(tracing::field::display), shortened(request.topic));
            tracing::info!(target: crate::LOG_TARGET, client_id, user, address, action, topic, rule, left_out, "{event}");
        }
        decision
    }

    fn record_denial(&self, client_id: &str, request: Request<'_>, rule: Option<&str>) {
        let rule = rule.unwrap_or(if self.asks_rights() { "auth.http.rights" } else { "acl.otherwise" });
        let (diagnostics, now_ms) = (self.metrics.diagnostics(), tidemill_runtime::clock::unix_ms());
        let (action, topic) = (request.act.as_str(), request.topic);
        if request.act == Act::Publish {
            diagnostics.messages.record_denial(topic, client_id, rule, now_ms);
        }
        // A client of the HTTP API can have no client ID.
        if !client_id.is_empty() {
            diagnostics.record_event(client_id, now_ms, Event::Denied { action, topic, rule });
        }
    }
}

/// What a will asks for.
#[must_use]
pub fn publishing(will: &Will) -> Request<'_> {
    Request { act: Act::Publish, topic: will.topic.as_str(), qos: will.qos, retain: will.retain }
}
