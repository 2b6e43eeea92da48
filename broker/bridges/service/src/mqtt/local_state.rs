//! Publishes the state of the connection to `localStateTopic`.

use crate::sender::Session;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::tenant::Tenant;
use tidemill_core::topic::TopicName;
use tidemill_runtime::clock::unix_ms;
use tidemill_server::router::RouteCache;
use tokio::sync::watch;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns after [`Session::stopping`], when the value is 0. While the store is slow, only the latest state is kept.
pub(super) async fn run(session: &Session<'_>, topic: Option<&str>, mut connected: watch::Receiver<bool>) {
    let tenant = session.plan.definition.tenant.as_deref().map(Tenant::new);
    let topic = topic.map(|topic| tenant.map_or_else(|| topic.to_owned(), |tenant| tenant.text(topic)));
    let topic = match topic.map(TopicName::parse) {
        None => return,
        Some(Ok(topic)) => topic,
        Some(Err(cause)) => {
            return session.context.monitor.record_error(format!("mqtt.localStateTopic: {cause}"));
        }
    };
    let mut cache = RouteCache::new(session.context.publisher);
    // The first value replaces a 1 that a crash has left.
    let mut is_connected = false;
    loop {
        publish(session, &topic, is_connected, &mut cache).await;
        let has_changed = tokio::select! {
            biased;
            () = session.stopping() => false,
            outcome = connected.wait_for(|state| *state != is_connected) => outcome.is_ok(),
        };
        if !has_changed && !is_connected {
            return;
        }
        is_connected = !is_connected;
    }
}

/// Retries until the message is stored or the session is dropped.
async fn publish(session: &Session<'_>, topic: &TopicName, is_connected: bool, cache: &mut RouteCache) {
    loop {
        session.host.wait_until_valid().await;
        let message = Arc::new(Message {
            payload: if is_connected { "1" } else { "0" }.into(),
            qos: QoS::AtLeastOnce,
            publisher: session.plan.definition.client_id().into(),
            ..Message::clearing(topic.clone(), unix_ms())
        });
        let Ok(Err(error)) = session.host.router.publish_internal(&message, None, cache).await else {
            return;
        };
        session.context.monitor.record_error(format!("cannot publish to mqtt.localStateTopic: {error}"));
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
