//! Sends buffered messages through the outlets of the bridge.

use super::Session;
use super::routes::TopicState;
use crate::bridge;
use crate::pending::{Completion, Waiter};
use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;
use tidemill_contract::admin::bridges::BridgeState;
use tidemill_streams::owner::buffer::Buffered;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

const WINDOW_MESSAGES: usize = 16_384;
const WINDOW_BYTES: usize = 8 << 20;
const BATCH_MESSAGES: usize = 1_024;
const BATCH_BYTES: usize = 1 << 20;
const RETRY: Duration = Duration::from_millis(500);

/// The unconfirmed messages in the order of the buffer, each with its size.
#[derive(Default)]
pub(super) struct Window {
    messages: VecDeque<(Completion, usize)>,
    bytes: usize,
}

impl Window {
    pub(super) async fn run(&mut self, session: &Session<'_>) {
        session.status.set_state(BridgeState::Running);
        let take = || async {
            session.context.congestion.until_uncongested().await;
            session.take(BATCH_MESSAGES, BATCH_BYTES).await
        };
        let (mut stopping, mut taking) = (pin!(session.stopping()), Box::pin(take()));
        let mut blocking = Box::pin(wait_until_blocked(session));
        loop {
            let has_room = self.messages.len() < WINDOW_MESSAGES && self.bytes < WINDOW_BYTES;
            tokio::select! {
                biased;
                () = &mut stopping => break,
                is_sent = self.confirm(session) => if !is_sent {
                    tokio::time::sleep(RETRY).await;
                    taking.set(take());
                },
                () = &mut blocking => {
                    *self = Self::default();
                    session.rewind();
                    taking.set(take());
                    blocking.set(wait_until_blocked(session));
                }
                batch = &mut taking, if has_room => {
                    batch.iter().for_each(|buffered| self.send(session, buffered));
                    taking.set(take());
                    tokio::task::yield_now().await;
                }
            }
        }
        while !self.messages.is_empty() {
            self.confirm(session).await;
        }
    }

    fn send(&mut self, session: &Session<'_>, buffered: &Buffered) {
        let ((done, completion), bytes) = (oneshot::channel(), buffered.message.queue_bytes());
        bridge::send(
            &session.routes.outlets,
            session.context,
            &buffered.message,
            buffered.metadata.clone(),
            session.routes.map_to_kafka(buffered),
            Some(Waiter::Task(done)),
        );
        self.messages.push_back((completion, bytes));
        self.bytes += bytes;
    }

    /// Waits for the oldest message, and confirms all messages before the first unfinished one. After a failure, it
    /// rewinds the buffer and returns false. Cancel-safe.
    async fn confirm(&mut self, session: &Session<'_>) -> bool {
        let Some((oldest, _)) = self.messages.front_mut() else { return std::future::pending().await };
        let (mut outcome, mut count) = (oldest.await.map_err(|_| TryRecvError::Closed), 0);
        while outcome.is_ok() {
            self.bytes -= self.messages.pop_front().map_or(0, |(_, bytes)| bytes);
            count += 1;
            outcome = self.messages.front_mut().map_or(Err(TryRecvError::Empty), |(next, _)| next.try_recv());
        }
        session.confirm(count);
        let has_failed = outcome == Err(TryRecvError::Closed);
        if has_failed {
            *self = Self::default();
            session.rewind();
        }
        !has_failed
    }
}

/// Completes when a topic has become unusable while it has records. They would block the messages of other topics.
async fn wait_until_blocked(session: &Session<'_>) {
    loop {
        tokio::time::sleep(4 * RETRY).await;
        let mut topics = session.routes.topic_states().into_iter().zip(&session.routes.outlets);
        if topics.any(|(state, outlet)| state == TopicState::Unusable && outlet.holds_buffered()) {
            return;
        }
    }
}
