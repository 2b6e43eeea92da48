//! Divides work on many routes into slices, between which other tasks run.

/// Routes in one slice. A route takes up to 2 µs in the routing table.
pub(super) const SLICE_ROUTES: usize = 512;

/// Counts the routes that a task has processed since it last yielded.
#[derive(Debug, Default)]
pub(super) struct Slices {
    routes: usize,
    is_unlimited: bool,
}

impl Slices {
    /// Never yields.
    pub(super) fn unlimited() -> Self {
        Self { routes: 0, is_unlimited: true }
    }

    /// Adds `routes` to the current slice, and yields if the slice is full.
    pub(super) async fn count(&mut self, routes: usize) {
        self.routes += routes;
        if self.routes >= SLICE_ROUTES && !self.is_unlimited {
            self.routes = 0;
            tokio::task::yield_now().await;
        }
    }
}
