//! Lists, resends and deletes the kept messages of a bridge.

use crate::Bridges;
use crate::bridge::{self, Bridge, Plan};
use crate::ingress::Ingress;
use crate::kept::{DEAD, Kept, Origin, Resent, WAITING};
use crate::pending::{Completion, Waiter};
use bytes::Bytes;
use futures::future::try_join_all;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::admin::bridges::{BridgeState, KeptMessage, KeptMessageChange};
use tidemill_core::message::{Message, PublishMetadata};
use tidemill_core::stream::field::Field;
use tidemill_mapping::{Source, Unmappable};
use tidemill_runtime::clock::unix_ms;
use tidemill_server::mailbox::WriteBatch;
use tidemill_streams::capture::{Intake, UniqueId};
use tokio::sync::oneshot;

const BATCH_MESSAGES: usize = 512;
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);
const SCHEMA_WAIT: Duration = Duration::from_millis(100);
const NO_RESULT: &str = "no route gives a result for the message";

impl Bridges {
    /// The kept messages of `bridge` whose ID starts with `prefix`, in order. The bridge may have been removed.
    pub async fn kept_messages(&self, bridge: &str, prefix: &str) -> Vec<KeptMessage> {
        let document = |(key, value): (String, Bytes)| {
            Some(Kept::from_bytes(value).ok()?.document(key.split_once('/')?.1))
        };
        self.select(bridge, &[DEAD, WAITING], prefix).await.into_iter().filter_map(document).collect()
    }

    /// Deletes the kept messages whose ID starts with `prefix`.
    ///
    /// # Errors
    ///
    /// Why the store failed.
    pub async fn delete_kept(&self, bridge: &str, prefix: &str) -> Result<KeptMessageChange, String> {
        let selected = self.select(bridge, &[DEAD, WAITING], prefix).await;
        for batch in selected.chunks(BATCH_MESSAGES) {
            self.delete_keys(batch.iter().map(|(key, _)| key).collect()).await?;
        }
        Ok(KeptMessageChange { changed: selected.len() as u64, ..KeptMessageChange::default() })
    }

    /// Passes the dead letters whose ID starts with `prefix` to the current routes, and then deletes them.
    ///
    /// # Errors
    ///
    /// Why the store failed, or why the bridge is unavailable.
    pub async fn resend(&self, name: &str, prefix: &str) -> Result<KeptMessageChange, String> {
        let _resending = self.resending.try_lock().map_err(|_| "an earlier resend is still running")?;
        let selected = self.select(name, &[DEAD], prefix).await;
        if selected.is_empty() {
            return Ok(KeptMessageChange::default());
        }
        let bridge = self.bridges.borrow().get(name).cloned();
        let (bridge, host) = bridge.zip(self.host.get()).ok_or("the bridge is not running")?;
        let times = selected.iter().filter_map(|(_, value)| Kept::from_bytes(value.clone()).ok());
        let latest_ms = times.map(|kept| kept.message.publish_time_ms).max().unwrap_or(0);
        Resent::raise(&self.router, name, latest_ms).await.map_err(|error| error.to_string())?;
        let mut schema_waits = 0..50;
        let (mut ingress, mut change) = (Ingress::new(host, &bridge.context), KeptMessageChange::default());
        for batch in selected.chunks(BATCH_MESSAGES) {
            let (mut started, mut sent) = (Vec::new(), Vec::new());
            for (key, value) in batch {
                let outcome = loop {
                    match self.start_resend(&bridge, &mut ingress, key, value).await {
                        Err(cause)
                            if cause == Unmappable::SchemaUnavailable.to_string()
                                && schema_waits.next().is_some() =>
                        {
                            tokio::time::sleep(SCHEMA_WAIT).await
                        }
                        outcome => break outcome,
                    }
                };
                started.push((key, outcome));
            }
            let deadline = tokio::time::Instant::now() + BATCH_TIMEOUT;
            for (key, completion) in started {
                match async {
                    let outcome = tokio::time::timeout_at(deadline, try_join_all(completion?)).await;
                    outcome.ok().and_then(Result::ok).ok_or_else(|| "the message was not stored".to_owned())
                }
                .await
                {
                    Ok(_) => sent.push(key),
                    Err(reason) => {
                        change.skipped += 1;
                        change.reason.get_or_insert(reason);
                    }
                }
            }
            change.changed += sent.len() as u64;
            self.delete_keys(sent).await?;
        }
        Ok(change)
    }

    async fn select(&self, bridge: &str, kinds: &[&str], prefix: &str) -> Vec<(String, Bytes)> {
        self.router.catch_up_retained().await;
        let all = kinds.iter().flat_map(|kind| self.router.kept().list(&format!("{bridge}/{kind}")));
        all.filter(|(key, _)| key[bridge.len() + 1..].starts_with(prefix)).collect()
    }

    async fn delete_keys(&self, keys: Vec<&String>) -> Result<(), String> {
        let deletions = keys.into_iter().map(|key| (key.clone(), Bytes::new())).collect();
        self.router.store_kept(deletions).await.map_err(|error| error.to_string())
    }

    async fn start_resend(
        &self,
        bridge: &Bridge,
        ingress: &mut Ingress,
        key: &str,
        value: &Bytes,
    ) -> Result<Vec<Completion>, String> {
        let Kept { origin, message, .. } =
            Kept::from_bytes(value.clone()).map_err(|error| error.to_string())?;
        let plan = bridge.plan().ok_or("the bridge was removed")?;
        let goes_to_kafka = matches!(origin, Origin::Local(_)) && plan.definition.mqtt.is_none();
        if !goes_to_kafka && message.is_expired(unix_ms()) {
            return Err("the message has expired".to_owned());
        }
        let messages = match origin {
            Origin::Local(metadata) => {
                // An old value must not replace the current retained message of the target.
                let current =
                    self.router.find_retained(&message.topic).map(|current| current.payload.clone());
                let retain = message.retain && current.unwrap_or_default() == message.payload;
                let message = Arc::new(Message { retain, ..Arc::unwrap_or_clone(message) });
                let id = key.rsplit('/').next().and_then(|id| u128::from_str_radix(id, 16).ok());
                return send_outbound(bridge, &plan, &message, metadata, id)
                    .map(|completion| vec![completion]);
            }
            Origin::Remote => plan
                .mapping
                .map_from_mqtt(&Source::new(&message, None, None))
                .map_or(Err(Unmappable::NoRoute), |(_, results)| results.map(Vec::from_iter)),
            Origin::Record(record) => {
                let route =
                    plan.mapping.from_kafka.iter().find(|route| route.from() == message.topic.as_str());
                let key = record.key.as_deref().map(str::as_bytes);
                route.ok_or(Unmappable::NoRoute).and_then(|route| route.map_again(&message, key))
            }
            Origin::Mapped => Ok(vec![Arc::unwrap_or_clone(message)]),
            Origin::Invalid => return Err("the remote broker sent an invalid packet".to_owned()),
        }
        .map_err(|cause| cause.to_string())?;
        if messages.is_empty() {
            return Err(NO_RESULT.to_owned());
        }
        messages.iter().find_map(|message| ingress.rejection(message)).map_or(Ok(()), Err)?;
        let mut completions = Vec::new();
        for message in messages {
            completions.push(self.publish_inbound(ingress, message).await);
        }
        Ok(completions)
    }

    async fn publish_inbound(&self, ingress: &mut Ingress, mut message: Message) -> Completion {
        let current = self.router.find_retained(&message.topic);
        message.retain &= current.is_none_or(|current| current.publish_time_ms <= message.publish_time_ms);
        let message = Arc::new(message);
        loop {
            let started = {
                let mut batch = WriteBatch::begin(self.router.metrics());
                let started = ingress.try_publish(&message, &mut batch);
                batch.finish();
                started
            };
            match started {
                Ok(completion) => return completion,
                Err(back_pressure) => back_pressure.await,
            }
        }
    }
}

fn send_outbound(
    bridge: &Bridge,
    plan: &Plan,
    message: &Arc<Message>,
    metadata: PublishMetadata,
    id: Option<u128>,
) -> Result<Completion, String> {
    // The message must not become a dead letter again.
    let source = &Source::of(message, &metadata, id);
    let routed = plan.mapping.measure(source).filter(|(index, _)| !plan.definition.out[*index].paused);
    let (_, sizes) = routed.ok_or("the topic has no route, or its route is paused")?;
    if sizes.map_err(|cause| cause.to_string())?.is_empty() {
        return Err(NO_RESULT.to_owned());
    }
    let records = plan.mapping.map_to_kafka(source).and_then(|(_, records)| records.ok());
    bridge::rejection(&plan.outlets, records.as_deref().unwrap_or_default()).map_or(Ok(()), Err)?;
    let (done, completion) = oneshot::channel();
    if let Some(records) = records.filter(|_| !plan.is_buffered) {
        if let Some(topic) = records
            .iter()
            .map(|record| plan.outlets[record.topic].status())
            .find(|topic| topic.state != BridgeState::Running)
        {
            return Err(format!("Kafka topic {} is unavailable", topic.name));
        }
        bridge::send(
            &plan.outlets,
            &bridge.context,
            message,
            metadata,
            Ok(records),
            Some(Waiter::Task(done)),
        );
    } else if bridge.buffer.intake() == Some(Intake::Open) {
        let id = id.map(|id| UniqueId { id, covers_content: false });
        bridge.buffer.append(message, metadata, id, |outcome| drop(outcome.map(|()| done.send(()))));
    } else {
        return Err("the buffer is full or unavailable".to_owned());
    }
    Ok(completion)
}
