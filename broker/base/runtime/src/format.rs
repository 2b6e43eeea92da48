//! The format gate: the storage format that this broker may write. See `docs/decisions/0020-format-gate.md`.

use parking_lot::Mutex;
use std::sync::Arc;
use tidemill_contract::admin::StorageFormatStatus;
use tidemill_core::format::StorageFormat;
use tokio::sync::watch;

/// Logs that this process has marked a store of the format `previous` with the current format.
pub fn log_migration(previous: u16) {
    let format = tidemill_core::format::STORAGE_FORMAT;
    tracing::info!(format, previous, "storage format is active; older releases cannot open the store");
}

/// The storage format that this broker writes. It never decreases. Clones share it.
///
/// A broker reads every format that it supports. It writes bytes of a format only when [`Self::current`] has reached it.
#[derive(Debug, Clone)]
pub struct FormatGate {
    current: watch::Sender<StorageFormat>,
    supported: StorageFormat,
    waiting_for: Arc<Mutex<Vec<String>>>,
}

impl Default for FormatGate {
    fn default() -> Self {
        Self::up_to(StorageFormat::LATEST)
    }
}

impl FormatGate {
    /// A gate at format 1, for a store whose newest format is `supported`.
    #[must_use]
    pub fn up_to(supported: StorageFormat) -> Self {
        Self { supported, ..Self::at(StorageFormat::V1) }
    }

    /// A gate that has reached `format`, which is the newest format of its store.
    #[must_use]
    pub fn at(format: StorageFormat) -> Self {
        Self { current: watch::Sender::new(format), supported: format, waiting_for: Arc::default() }
    }

    /// The newest format of the store.
    #[must_use]
    pub fn supported(&self) -> StorageFormat {
        self.supported
    }

    #[must_use]
    pub fn current(&self) -> StorageFormat {
        *self.current.borrow()
    }

    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<StorageFormat> {
        self.current.subscribe()
    }

    /// Switches to `format` if it is newer than the current one.
    pub fn raise(&self, format: StorageFormat) {
        let is_raised = self.current.send_if_modified(|current| {
            let is_newer = format > *current;
            *current = format.max(*current);
            is_newer
        });
        if is_raised {
            tracing::info!(
                format = format.number(),
                "storage format is active; older releases cannot open the store"
            );
        }
    }

    /// Sets the reasons why the gate has not reached the latest format, for the status.
    pub fn set_waiting_for(&self, reasons: Vec<String>) {
        *self.waiting_for.lock() = reasons;
    }

    #[must_use]
    pub fn status(&self) -> StorageFormatStatus {
        let active = self.current();
        let waiting_for = if active < self.supported { self.waiting_for.lock().clone() } else { Vec::new() };
        StorageFormatStatus { active: active.number(), supported: self.supported.number(), waiting_for }
    }
}
