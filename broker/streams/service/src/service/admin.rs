//! Lists and resets the consumers of a stream, and purges a stream.

use super::Streams;
use super::start::parse_last;
use futures::future::try_join_all;
use std::collections::BTreeMap;
use tidemill_core::stream::call::{ConsumerStatus, Refusal, Reply, Request};
use tidemill_server::stream_service::StreamError;

#[expect(clippy::missing_errors_doc, reason = "StreamError describes the errors")]
impl Streams {
    /// The first `limit` consumers whose name is `from` or greater, with the totals of all partitions.
    pub async fn consumers(
        &self,
        name: &str,
        from: &str,
        limit: usize,
    ) -> Result<Vec<ConsumerStatus>, StreamError> {
        let (asking, request) =
            (self.asking_for_admin(name)?, Request::Consumers { from: from.into(), limit });
        let replies =
            try_join_all(asking.partitions().map(|partition| asking.ask(partition, &request))).await;
        let mut totals = BTreeMap::new();
        for reply in replies.map_err(|refusal| asking.error(refusal))? {
            let Reply::Consumers(consumers) = reply else { return Err(asking.error(Refusal::NotOwner)) };
            for consumer in consumers {
                let add = |total: &mut ConsumerStatus| {
                    total.lag += consumer.lag;
                    total.unfinished += consumer.unfinished;
                    total.attempt_max = total.attempt_max.max(consumer.attempt_max);
                    total.used_ms = total.used_ms.max(consumer.used_ms);
                };
                totals.entry(consumer.name.to_string()).and_modify(add).or_insert(consumer);
            }
        }
        Ok(totals.into_values().take(limit).collect())
    }

    pub async fn consumer(&self, name: &str, consumer: &str) -> Result<Option<ConsumerStatus>, StreamError> {
        Ok(self.consumers(name, consumer, 1).await?.pop().filter(|found| found.name == consumer))
    }

    /// Moves a consumer to the position `last`. Returns false if the consumer does not exist.
    pub async fn reset_consumer(&self, name: &str, consumer: &str, last: &str) -> Result<bool, StreamError> {
        let asking = &self.asking_for_admin(name)?;
        let token = parse_last(last.trim(), asking.stream.made.definition.partitions)
            .map_err(|error| asking.invalid(error))?;
        if self.consumer(name, consumer).await?.is_none() {
            return Ok(false);
        }
        let resets = asking.partitions().zip(token.0).map(|(partition, start)| async move {
            asking.ask(partition, &Request::Reset { consumer: consumer.into(), start }).await
        });
        try_join_all(resets).await.map_err(|refusal| asking.error(refusal))?;
        tracing::info!(stream = name, consumer, "consumer was reset");
        Ok(true)
    }

    /// Deletes all messages. The definition and the consumers remain.
    pub async fn purge(&self, name: &str) -> Result<(), StreamError> {
        // Nothing is deleted if an owner is unavailable.
        self.consumers(name, "", 0).await?;
        self.asking_for_admin(name)?.ask_all(&Request::Purge).await?;
        tracing::info!(stream = name, "stream was purged");
        Ok(())
    }
}
