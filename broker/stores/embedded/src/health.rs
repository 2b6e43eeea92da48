//! The status of the store: open, closed or failed. The logs, the readers and the state store share it.

use futures::future::BoxFuture;
use tidemill_runtime::health::HealthIssues;
use tokio::sync::watch;

pub(super) struct Health {
    closed: watch::Sender<bool>,
    failed: watch::Sender<Option<String>>,
    /// The health issues of the state store.
    pub(super) troubles: HealthIssues,
}

impl Health {
    pub(super) fn new() -> Self {
        Self {
            closed: watch::Sender::new(false),
            failed: watch::Sender::new(None),
            troubles: HealthIssues::default(),
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        *self.closed.borrow()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failed.borrow().is_some()
    }

    /// From now on reads and trims are answered `Closed`.
    pub(super) fn close(&self) {
        self.closed.send_replace(true);
    }

    /// The storage failed, and the process must end. Only the first reason is reported.
    pub(super) fn fail(&self, reason: String) {
        tracing::error!(reason, "message log storage failed; shutting down");
        self.failed.send_if_modified(|failed| {
            let first = failed.is_none();
            if first {
                *failed = Some(reason);
            }
            first
        });
        self.close();
    }

    pub(super) fn closings(&self) -> watch::Receiver<bool> {
        self.closed.subscribe()
    }

    pub(super) fn failed(&self) -> BoxFuture<'static, String> {
        let mut failed = self.failed.subscribe();
        Box::pin(async move {
            let reason = failed.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
            match reason {
                Some(reason) => reason,
                None => std::future::pending().await,
            }
        })
    }

    /// Fails the storage if the thread that holds the guard panics: without it appends would wait for ever.
    pub(super) fn guard<'a>(&'a self, thread: &'static str) -> PanicGuard<'a> {
        PanicGuard { health: self, thread }
    }
}

pub(super) struct PanicGuard<'a> {
    health: &'a Health,
    thread: &'static str,
}

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.health.fail(format!("thread {} panicked", self.thread));
        }
    }
}
