//! Keeps a valid token for all clients of one Kafka.
//!
//! A thread gets each token long before the previous one expires, and passes it to the clients.

use super::aws::AwsIam;
use super::clients::{Clients, Login};
use super::credentials::TokenSource;
use super::token_request::{Token, TokenError, request};
use parking_lot::{Condvar, Mutex};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How long a client may wait for the very first token. A request takes at most 10 s.
const FIRST_MAX: Duration = Duration::from_secs(11);
/// A token with less remaining lifetime is not used, because connecting takes time. It is refreshed long before.
const REMAINING_LIFETIME_MIN: Duration = Duration::from_secs(1);
/// Pauses between requests.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
const REFRESH_PAUSE_MIN: Duration = Duration::from_secs(1);
const REFRESH_PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);

pub(super) enum Source {
    OAuth(TokenSource),
    Aws(AwsIam),
}

/// The current token of one source.
pub(super) struct Tokens {
    source: Source,
    clients: Arc<Clients>,
    state: Mutex<State>,
    answered: Condvar,
}

#[derive(Default)]
struct State {
    /// The thread runs, and ends when this is dropped.
    keeper: Option<SyncSender<Infallible>>,
    token: Option<Token>,
    /// Why the last request failed.
    failure: Option<TokenError>,
}

impl Tokens {
    pub(super) fn new(source: Source, clients: Arc<Clients>) -> Self {
        Self { source, clients, state: Mutex::default(), answered: Condvar::new() }
    }

    /// Starts the thread unless it is running.
    pub(super) fn start(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.keeper.is_some() {
            return;
        }
        let (keeper, dropped) = sync_channel(0);
        let tokens = Arc::downgrade(self);
        let thread = std::thread::Builder::new().name("tidemill-tokens".to_owned());
        match thread.spawn(move || keep(&tokens, &dropped)) {
            Ok(_) => state.keeper = Some(keeper),
            Err(error) => {
                state.failure = Some(self.failed(format!("cannot start the token refresh thread: {error}")));
            }
        }
    }

    /// Blocks while the first request is in progress.
    pub(super) fn wait_for_first(&self) {
        let is_pending = |state: &mut State| state.token.is_none() && state.failure.is_none();
        self.answered.wait_while_for(&mut self.state.lock(), is_pending, FIRST_MAX);
    }

    /// `None` if there is neither a valid token nor an error yet.
    pub(super) fn login(&self) -> Option<Login> {
        let state = self.state.lock();
        let token = match &state.token {
            Some(token) if left(token) > REMAINING_LIFETIME_MIN => Ok(token.clone()),
            Some(_) | None => Err(state.failure.clone()?),
        };
        let extensions = match &self.source {
            Source::OAuth(source) => source.extensions.clone(),
            Source::Aws(_) => BTreeMap::new(),
        };
        Some(Login { token, extensions })
    }

    async fn request(&self) -> Result<Token, TokenError> {
        match &self.source {
            Source::OAuth(source) => request(source).await,
            Source::Aws(iam) => iam.token().await.map_err(TokenError::aws),
        }
    }

    fn failed(&self, reason: String) -> TokenError {
        match &self.source {
            Source::OAuth(source) => TokenError::new(source, reason),
            Source::Aws(_) => TokenError::aws(reason),
        }
    }

    /// Stores the answer; returns how long to wait until the next request.
    fn take(&self, answer: Result<Token, TokenError>) -> Duration {
        let mut state = self.state.lock();
        let pause = match answer {
            Ok(token) => {
                // Clients reauthenticate after 90 % of a session, and need a newer token by then.
                let pause = left(&token).mul_f64(0.7).clamp(REFRESH_PAUSE_MIN, REFRESH_PAUSE_MAX);
                state.token = Some(token);
                state.failure = None;
                pause
            }
            Err(error) => {
                if state.failure.is_none() {
                    tracing::warn!(%error, "cannot get an OAuth token; new Kafka connections fail without a valid token");
                }
                state.failure = Some(error);
                RETRY_PAUSE
            }
        };
        self.answered.notify_all();
        pause
    }
}

fn left(token: &Token) -> Duration {
    token.expires.saturating_sub(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// The thread. Ends when nobody has the tokens any more.
fn keep(tokens: &Weak<Tokens>, dropped: &Receiver<Infallible>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    while let Some(tokens) = tokens.upgrade() {
        let answer = match &runtime {
            Ok(runtime) => runtime.block_on(tokens.request()),
            Err(error) => Err(tokens.failed(format!("cannot start the async runtime: {error}"))),
        };
        let pause = tokens.take(answer);
        if let Some(login) = tokens.login() {
            tokens.clients.update(&login);
        }
        drop(tokens);
        if dropped.recv_timeout(pause) == Err(RecvTimeoutError::Disconnected) {
            return;
        }
    }
}
