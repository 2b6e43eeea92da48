//! Gives one outcome to a message that has several records.

use crate::dead_letter::Reason;
use crate::pending::Pending;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Each record owns it. The message is finished when it is dropped.
pub(crate) struct Split {
    pub(crate) whole: Option<Pending>,
    unfinished: AtomicUsize,
    rejection: Mutex<Option<String>>,
}

impl Split {
    pub(crate) fn new(whole: Pending, records: usize) -> Self {
        Self { whole: Some(whole), unfinished: records.into(), rejection: Mutex::default() }
    }

    /// One record is stored, or can never be stored.
    pub(crate) fn finish(&self, rejection: Option<String>) {
        self.unfinished.fetch_sub(1, Ordering::Relaxed);
        if rejection.is_some() {
            *self.rejection.lock() = rejection;
        }
    }
}

impl Drop for Split {
    fn drop(&mut self) {
        let Some(whole) = self.whole.take() else { return };
        match (*self.unfinished.get_mut(), self.rejection.get_mut().take()) {
            (0, None) => whole.confirm(),
            (0, Some(detail)) => whole.reject(Reason::Rejected, detail),
            _ => whole.abandon(),
        }
    }
}
