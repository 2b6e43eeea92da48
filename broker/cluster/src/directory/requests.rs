//! Requests to peers that wait for their answers.

use crate::peer::link::Link;
use bytestring::ByteString;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tidemill_core::partition::PartitionGroup;
use tokio::sync::oneshot;

/// The client of an attach. A grant that arrives after it has given up must be given back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Attaching {
    pub(super) group: PartitionGroup,
    pub(super) client_id: ByteString,
}

#[derive(Debug)]
struct Waiting<T> {
    link: u64,
    attaching: Option<Attaching>,
    answer: oneshot::Sender<T>,
}

#[derive(Debug)]
struct State<T> {
    last: u64,
    waiting: HashMap<u64, Waiting<T>>,
}

/// Requests that wait for an answer of type `T`. Bounded by the connections and sessions that make them.
#[derive(Debug)]
pub(super) struct Requests<T> {
    state: Mutex<State<T>>,
}

impl<T> Default for Requests<T> {
    fn default() -> Self {
        Self { state: Mutex::new(State { last: 0, waiting: HashMap::new() }) }
    }
}

impl<T> Requests<T> {
    /// Numbers a request to be sent over `link`. The receiver fails when the link ends.
    pub(super) fn enter(
        &self,
        link: &Arc<Link>,
        attaching: Option<Attaching>,
    ) -> (u64, oneshot::Receiver<T>) {
        let (answer, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        state.last += 1;
        let number = state.last;
        state.waiting.insert(number, Waiting { link: link.number(), attaching, answer });
        (number, receiver)
    }

    /// Passes an answer to its request. One that came over another link is ignored. Returns the answer to an attach
    /// whose client has given up.
    pub(super) fn answer(&self, link: &Arc<Link>, number: u64, answer: T) -> Option<(Attaching, T)> {
        let mut state = self.state.lock();
        state.waiting.get(&number).filter(|waiting| waiting.link == link.number())?;
        let Waiting { attaching, answer: asker, .. } = state.waiting.remove(&number)?;
        let unwanted = asker.send(answer).err()?;
        Some((attaching?, unwanted))
    }

    /// Forgets a request that was not sent.
    pub(super) fn forget(&self, number: u64) {
        self.state.lock().waiting.remove(&number);
    }

    /// Nobody waits for the answer any more. An attach is kept until its link ends, because its grant may still arrive.
    pub(super) fn give_up(&self, number: u64) {
        let mut state = self.state.lock();
        if state.waiting.get(&number).is_some_and(|waiting| waiting.attaching.is_none()) {
            state.waiting.remove(&number);
        }
    }

    /// Fails all requests over a link that has ended.
    pub(super) fn fail(&self, link: &Arc<Link>) {
        let number = link.number();
        self.state.lock().waiting.retain(|_, waiting| waiting.link != number);
    }
}
