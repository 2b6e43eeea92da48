//! Ctrl-C, SIGTERM and SIGHUP.

use crate::error::{Exit, Result};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// The process exits after this time even if its cleanup or its output is blocked.
pub(crate) const CLEANUP_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Interrupt(watch::Receiver<bool>);

impl Interrupt {
    pub(crate) fn listen() -> Result<Self> {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let (sender, receiver) = watch::channel(false);
        // Without a terminal, SIGHUP has no handler, so that `nohup` works.
        let has_terminal = std::io::IsTerminal::is_terminal(&std::io::stderr());
        let mut hangup = has_terminal.then(|| signal(SignalKind::hangup())).transpose()?;
        tokio::spawn(async move {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                Some(()) = async { hangup.as_mut()?.recv().await } => {}
            }
            sender.send_replace(true);
            let _ = tokio::time::timeout(CLEANUP_MAX, interrupt.recv()).await;
            std::process::exit(Exit::Interrupted as i32);
        });
        Ok(Self(receiver))
    }

    pub(crate) async fn received(&self) {
        let _ = self.0.clone().wait_for(|received| *received).await;
    }

    /// Cancels `work` when a signal arrives.
    pub(crate) async fn cancels<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            biased;
            () = self.received() => Err(Exit::Interrupted.into()),
            result = work => result,
        }
    }
}
