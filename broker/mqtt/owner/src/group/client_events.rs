//! Publishes client events as JSON messages. Each client has one message in flight, so its events stay in order.

use super::Group;

use crate::parts::OwnerParts;
use bytestring::ByteString;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::message::Message;
use tidemill_core::owner::events::{ClientEvent, DueEvents};
use tidemill_core::owner::wills::WillPublished;
use tidemill_core::packet::QoS;
use tidemill_core::queue::dead_letter::topic_of;
use tidemill_core::tenant::{self, Tenant};
use tidemill_runtime::clock::to_calendar_ms;

const RETRY: Duration = Duration::from_secs(1);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Document<'a> {
    event: &'a str,
    client_id: &'a str,
    username: Option<&'a str>,
    address: &'a str,
    time_ms: u64,
    reason: Option<&'a str>,
    connection: String,
    order: String,
}

/// Each future returns its client ID.
pub(super) type Publishing = FuturesUnordered<BoxFuture<'static, ByteString>>;

impl Group {
    /// Handles all finished clients, because each turn of the group has a fixed cost.
    pub(super) fn finish_client_events(&mut self, first: ByteString) {
        let others = std::iter::from_fn(|| self.publishing.next().now_or_never().flatten());
        others.chain([first]).for_each(|client_id| self.owner.events.handle_published(client_id));
    }

    pub(super) fn publish_client_events(&mut self) {
        while let Some(due) = self.owner.events.poll_due() {
            self.publishing.push(Box::pin(publish(Arc::clone(&self.parts), due)));
        }
    }
}

async fn publish(
    parts: Arc<OwnerParts>,
    DueEvents { client_id, epoch, number, events }: DueEvents,
) -> ByteString {
    let broker = &parts.context;
    for (number, event) in (number..).zip(events) {
        while let Some(message) = build(&parts, &client_id, &event, format!("{:08x}{number:016x}", epoch.0)) {
            if let Some(back_pressure) = broker.back_pressure(&message) {
                back_pressure.await;
            } else if parts.validity.is_valid()
                && broker.publish_will(message, event.identity.username.clone(), None).await
                    == WillPublished::Over
            {
                break;
            } else {
                tokio::time::sleep(RETRY).await;
            }
        }
    }
    client_id
}

/// `None` if the client ID is too long for a topic.
fn build(parts: &OwnerParts, session: &ByteString, event: &ClientEvent, order: String) -> Option<Message> {
    let ClientEvent { connection, identity, time_ms, reason } = event;
    let (name, template) = match reason {
        None => ("connected", "$events/clients/{clientId}/connected"),
        Some(_) => ("disconnected", "$events/clients/{clientId}/disconnected"),
    };
    let client_id = tenant::unprefixed(session);
    let mut topic = topic_of(template, client_id)?;
    if let Some((tenant, _)) = tenant::split(session) {
        topic = Tenant::new(tenant).topic(&topic).ok()?;
    }
    let document = Document {
        event: name,
        client_id,
        username: identity.username.as_deref(),
        address: &identity.address,
        time_ms: to_calendar_ms(*time_ms),
        reason: reason.as_deref(),
        connection: format!("{:08x}{:08x}", connection.owner.0, connection.counter),
        order,
    };
    let payload = serde_json::to_vec(&document).ok()?.into();
    Some(Message {
        payload,
        qos: QoS::AtLeastOnce,
        retain: false,
        publisher: session.clone(),
        ..Message::clearing(topic, parts.context.now_ms())
    })
}
