//! Threads for costly work that anybody can ask for, such as TLS handshakes and password hashes. They have a lower priority,
//! so that a storm of it slows neither messages nor leases.

use std::io;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// Against a busy thread of the broker, one of these gets a tenth of a core.
const NICENESS: i32 = 10;

#[derive(Debug)]
pub struct Background {
    handle: Handle,
    /// Taken when this is dropped.
    runtime: Option<Runtime>,
}

impl Background {
    /// Starts one thread less than there are cores, from 1 to `threads_max`.
    ///
    /// # Errors
    ///
    /// [`io::Error`] if the system cannot create the threads.
    pub fn start(name: &str, threads_max: usize) -> io::Result<Self> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let step_back = || {
            if let Err(error) = crate::platform::lower_thread_priority(NICENESS) {
                tracing::debug!(%error, "cannot lower the thread priority");
            }
        };
        let threads = (cores - 1).clamp(1, threads_max);
        Self::build(
            Builder::new_multi_thread().worker_threads(threads).thread_name(name).on_thread_start(step_back),
        )
    }

    /// Starts one thread of normal priority, for work that must not wait for other tasks.
    ///
    /// # Errors
    ///
    /// [`io::Error`] if the system cannot create the thread.
    pub fn start_dedicated(name: &str) -> io::Result<Self> {
        Self::build(Builder::new_multi_thread().worker_threads(1).thread_name(name))
    }

    fn build(builder: &mut Builder) -> io::Result<Self> {
        let runtime = builder.enable_all().build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    /// Work that nobody waits for any more is not begun.
    pub fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> AbortOnDropHandle<T> {
        AbortOnDropHandle::new(self.handle.spawn(work))
    }

    pub fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
