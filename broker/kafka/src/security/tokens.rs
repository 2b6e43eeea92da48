//! Keeps a valid token for all clients of one Kafka.
//!
//! A client asks for a token on the thread that also handles its delivery reports, so nothing may wait there for another
//! server. A thread of its own gets each token long before the former one expires.

use super::credentials::TokenSource;
use super::token_request::{Token, TokenError, request};
use parking_lot::{Condvar, Mutex};
use std::convert::Infallible;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// How long a client may wait for the very first token. A request takes at most 10 s.
const FIRST_MAX: Duration = Duration::from_secs(11);
/// A token that is valid for less is not given out: connecting takes a while. A newer one is there long before.
const LEFT_MIN: Duration = Duration::from_secs(1);
/// Pauses between requests.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
const REFRESH_PAUSE_MIN: Duration = Duration::from_secs(1);
const REFRESH_PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);

/// The current token of one source.
pub(super) struct Tokens {
    source: TokenSource,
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
    pub(super) fn new(source: TokenSource) -> Self {
        Self { source, state: Mutex::default(), answered: Condvar::new() }
    }

    pub(super) fn client_id(&self) -> &str {
        &self.source.client_id
    }

    /// The current token. Waits only while the very first one is on its way.
    pub(super) fn get(self: &Arc<Self>) -> Result<Token, TokenError> {
        let mut state = self.state.lock();
        if state.keeper.is_none() {
            let (keeper, dropped) = sync_channel(0);
            let tokens = Arc::downgrade(self);
            std::thread::Builder::new()
                .name("tidemill-tokens".to_owned())
                .spawn(move || keep(&tokens, &dropped))
                .map_err(|error| self.failed(format!("cannot start the token refresh thread: {error}")))?;
            state.keeper = Some(keeper);
        }
        let deadline = Instant::now() + FIRST_MAX;
        while state.token.is_none() && state.failure.is_none() {
            if self.answered.wait_until(&mut state, deadline).timed_out() {
                break;
            }
        }
        match (&state.token, &state.failure) {
            (Some(token), _) if left(token) > LEFT_MIN => Ok(token.clone()),
            (_, Some(failure)) => Err(failure.clone()),
            (_, None) => Err(self.failed("no response yet".to_owned())),
        }
    }

    fn failed(&self, reason: String) -> TokenError {
        TokenError::new(&self.source, reason)
    }

    /// Stores the answer; returns how long to wait until the next request.
    fn take(&self, answer: Result<Token, TokenError>) -> Duration {
        let mut state = self.state.lock();
        let pause = match answer {
            Ok(token) => {
                // Clients ask after 80 % of a token's time, and must then find a newer one.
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
            Ok(runtime) => runtime.block_on(request(&tokens.source)),
            Err(error) => Err(tokens.failed(format!("cannot start the async runtime: {error}"))),
        };
        let pause = tokens.take(answer);
        drop(tokens);
        if dropped.recv_timeout(pause) == Err(RecvTimeoutError::Disconnected) {
            return;
        }
    }
}
