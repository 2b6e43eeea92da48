//! Keeps the blocking calls of Kafka clients off the threads of the runtime. Dropping a client also blocks.

use std::ops::Deref;
use std::sync::Arc;
use tokio::runtime::Handle;

/// A client that is dropped on a blocking thread.
pub(crate) struct Blocking<T: Send + Sync + 'static>(Option<Arc<T>>);

impl<T: Send + Sync + 'static> Blocking<T> {
    pub(crate) fn new(client: T) -> Self {
        Self(Some(Arc::new(client)))
    }

    /// The call continues if the future is dropped.
    pub(crate) async fn call<R: Send + 'static>(&self, call: impl FnOnce(&T) -> R + Send + 'static) -> R {
        let client = Arc::clone(self);
        run(move || call(&client)).await
    }
}

/// Runs `work` on a blocking thread. It never completes if the runtime shuts down first.
pub(crate) async fn run<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> R {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => std::future::pending().await,
    }
}

impl<T: Send + Sync + 'static> Deref for Blocking<T> {
    type Target = Arc<T>;

    fn deref(&self) -> &Arc<T> {
        self.0.as_ref().expect("only drop takes the client")
    }
}

impl<T: Send + Sync + 'static> Drop for Blocking<T> {
    fn drop(&mut self) {
        if let (Some(client), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn_blocking(move || drop(client));
        }
    }
}
