//! Tracks the QoS 2 publishes of persistent sessions by unique ID while they are appended. If the client reconnects and
//! resends the PUBLISH, the retry waits for the same outcome and is not published again.

use crate::mailbox::Mailbox;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use tidemill_core::packet::ReasonCode;
use tidemill_core::session::ack_window::Ticket;

/// Outcomes kept for clients that have not come back. Beyond that the oldest is forgotten, and if its client does come back, the
/// message may be published twice.
const ENDED_MAX: usize = 65_536;

/// The publishes whose outcome a client may still ask for.
#[derive(Debug, Default)]
pub(super) struct Unsettled(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    publishes: HashMap<u128, State>,
    /// Ids in the state [`State::Ended`], the oldest first.
    ended: VecDeque<u128>,
}

#[derive(Debug)]
enum State {
    /// The ticket of the newest connection waits for the outcome.
    UnderWay(Arc<Mailbox>, Ticket),
    /// It ended after its connection was closed.
    Ended(ReasonCode),
}

/// What is known of a repeated publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Joined {
    /// The first attempt is in progress and will complete the ticket.
    UnderWay,
    /// The first attempt ended with this reason code.
    Ended(ReasonCode),
    /// It was not published by this process: publish it.
    Unknown,
}

impl Unsettled {
    /// Registers a publish.
    pub(super) fn begin(&self, unique_id: u128, mailbox: &Arc<Mailbox>, ticket: Ticket) {
        let state = State::UnderWay(Arc::clone(mailbox), ticket);
        self.0.lock().publishes.insert(unique_id, state);
    }

    /// Removes a publish whose connection learns of the outcome directly.
    pub(super) fn forget(&self, unique_id: u128) {
        self.0.lock().publishes.remove(&unique_id);
    }

    /// Completes the ticket that waits, or keeps the outcome for a later connection. Holds the lock meanwhile, so that a
    /// repeated PUBLISH finds either the ticket or the outcome.
    pub(super) fn end(&self, unique_id: u128, reason: ReasonCode) {
        let mut inner = self.0.lock();
        let Some(State::UnderWay(mailbox, ticket)) = inner.publishes.remove(&unique_id) else { return };
        if mailbox.complete_elsewhere(ticket, reason) {
            return;
        }
        inner.publishes.insert(unique_id, State::Ended(reason));
        inner.ended.push_back(unique_id);
        if inner.ended.len() > ENDED_MAX
            && let Some(oldest) = inner.ended.pop_front()
            && let Some(State::Ended(_)) = inner.publishes.get(&oldest)
        {
            inner.publishes.remove(&oldest);
        }
    }

    /// Handles a PUBLISH that a client repeats on a new connection.
    pub(super) fn join(&self, unique_id: u128, mailbox: &Arc<Mailbox>, ticket: Ticket) -> Joined {
        let mut inner = self.0.lock();
        match inner.publishes.get_mut(&unique_id) {
            Some(under_way @ State::UnderWay(..)) => {
                *under_way = State::UnderWay(Arc::clone(mailbox), ticket);
                Joined::UnderWay
            }
            Some(State::Ended(reason)) => {
                let reason = *reason;
                inner.publishes.remove(&unique_id);
                inner.ended.retain(|ended| *ended != unique_id);
                Joined::Ended(reason)
            }
            None => Joined::Unknown,
        }
    }
}
