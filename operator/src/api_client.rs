//! The client of the Kubernetes API, with deadlines that detect a dead connection.
//!
//! After a network outage the API server has dropped its connections without notice. kube sends no TCP keep-alive, so
//! only a read timeout detects this. The timeout also closes idle connections in the pool. A dead connection is
//! therefore used for at most one read timeout after the outage, and a request on it fails after one more.

use futures::{Stream, StreamExt, stream};
use kube::runtime::watcher;
use kube::{Api, Client, Config, Resource};
use std::time::Duration;
use tidemill_contract::watches::{WATCH_READ_TIMEOUT, WATCH_TIMEOUT_SECS};

/// Includes the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Applies to watches and all other requests. Must exceed the default timeout of an admission webhook, which is 10 s.
const IO_TIMEOUT: Duration = WATCH_READ_TIMEOUT;

/// There is no usable kubeconfig or in-cluster configuration.
#[derive(Debug, thiserror::Error)]
#[error("cannot load a kubeconfig or the in-cluster Kubernetes configuration")]
pub struct ConfigError(#[source] Box<kube::Error>);

/// Creates a client with its own connection pool. It sends no request yet.
///
/// # Errors
///
/// [`ConfigError`].
pub async fn create() -> Result<Client, ConfigError> {
    let failed = |error| ConfigError(Box::new(error));
    let mut config = Config::infer().await.map_err(|error| failed(kube::Error::InferConfig(error)))?;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    config.read_timeout = Some(IO_TIMEOUT);
    config.write_timeout = Some(IO_TIMEOUT);
    config.reset_reader_on_write = true;
    // kube would retry 429, 503 and 504 for minutes. Watches and passes have their own retries.
    config.default_retry = false;
    Client::try_from(config).map_err(failed)
}

/// The CA certificates of the API server, in DER. Empty if [`create`] would fail.
pub async fn authorities() -> Vec<Vec<u8>> {
    Config::infer().await.ok().and_then(|config| config.root_cert).unwrap_or_default()
}

/// The settings that every watch on such a client needs.
pub(crate) fn watch_config() -> watcher::Config {
    watcher::Config::default().timeout(WATCH_TIMEOUT_SECS)
}

/// Lists the objects again after each error. After a restore of etcd, a resumed watch would silently skip changes.
pub(crate) fn watch<K>(
    api: Api<K>,
    config: watcher::Config,
) -> impl Stream<Item = watcher::Result<watcher::Event<K>>> + Send
where
    K: Resource + Clone + std::fmt::Debug + serde::de::DeserializeOwned + Send + 'static,
{
    restart_after_errors(move || watcher(api.clone(), config.clone()).boxed())
}

fn restart_after_errors<T, E, S>(mut start: impl FnMut() -> S) -> impl Stream<Item = Result<T, E>>
where
    S: Stream<Item = Result<T, E>> + Unpin,
{
    let mut events = start();
    stream::poll_fn(move |context| {
        let event = events.poll_next_unpin(context);
        if matches!(event, std::task::Poll::Ready(Some(Err(_)))) {
            events = start();
        }
        event
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failed_watch_is_not_resumed() {
        let events = restart_after_errors(|| stream::iter([Ok("listed"), Err(()), Ok("resumed")]));
        assert_eq!(events.take(3).collect::<Vec<_>>().await, [Ok("listed"), Err(()), Ok("listed")]);
    }
}
