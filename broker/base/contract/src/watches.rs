//! The timeouts of watches on the Kubernetes API.

use std::time::Duration;

/// The API server ends a watch after this time. The next watch continues at the same resource version, without a list.
pub const WATCH_TIMEOUT_SECS: u32 = 8;
/// A watch that is silent for this long has lost its connection. Must be longer than [`WATCH_TIMEOUT_SECS`].
pub const WATCH_READ_TIMEOUT: Duration = Duration::from_secs(12);
