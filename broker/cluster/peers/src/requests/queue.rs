//! Holds the requests for a service outside this crate, which can start after the links do.

use super::incoming::Incoming;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

pub(super) struct RequestQueue {
    /// The limit for waiting requests, and also for running requests.
    limit: usize,
    sender: mpsc::Sender<Incoming>,
    receiver: Mutex<Option<mpsc::Receiver<Incoming>>>,
}

impl RequestQueue {
    pub(super) fn new(limit: usize) -> Self {
        let (sender, receiver) = mpsc::channel(limit);
        Self { limit, sender, receiver: Mutex::new(Some(receiver)) }
    }

    /// Drops the request if the queue is full. Its caller then times out.
    pub(super) fn push(&self, incoming: Incoming) {
        if let Err(error) = self.sender.try_send(incoming) {
            let Incoming { method, responder, .. } = error.into_inner();
            tracing::debug!(peer = %responder.peer().id, method = method.name, "dropped a request from a peer");
        }
    }

    /// Calls `start` for each request in the order of arrival, and runs its future as a task. Dropping this future
    /// aborts the tasks. A second call completes immediately.
    pub(super) async fn serve<F>(&self, start: impl Fn(Incoming) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Some(mut receiver) = self.receiver.lock().take() else { return };
        let mut running = JoinSet::new();
        loop {
            tokio::select! {
                Some(incoming) = receiver.recv(), if running.len() < self.limit => {
                    running.spawn(start(incoming));
                }
                Some(_) = running.join_next() => {}
                else => return,
            }
        }
    }
}
