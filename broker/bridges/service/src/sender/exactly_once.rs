//! Sends buffered messages in Kafka transactions. Each transaction includes the timestamp of its last message as the
//! cursor, so the target decides where a new producer continues.

use super::Session;
use super::routes::TopicState;
use super::transaction_size::TransactionSize;
use crate::blocking::{self, Blocking};
use crate::dead_letter::Reason;
use crate::kept::{DEAD, Origin};
use crate::layout::Layout;
use crate::outlet::SizedRecord;
use crate::target::Target;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::time::{Duration, Instant};
use tidemill_contract::admin::bridges::BridgeState;
use tidemill_contract::bridges::{CreateTopics, ExactlyOnce, WhenKeptFull};
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_kafka::{ClientSettings, CursorProducer, CursorSettings, Timestamps, TransactionError};
use tidemill_runtime::backoff::Backoff;
use tidemill_runtime::random::random_u64;
use tidemill_streams::owner::buffer::Buffered;

const TRANSACTION_MESSAGES: usize = 20_000;
/// The version of the cursor.
const CURSOR_PREFIX: &str = "1:";
/// Starts the cursor of a transaction of waiting messages. The first and the last timestamp follow.
const RESUMED_PREFIX: &str = "2:";
/// Starts the stored value of the partition. The suffix of the transactional ID follows.
const ID_PREFIX: &str = "transactional-id:";
const LAYOUT_INTERVAL: Duration = Duration::from_millis(50);
/// More than the fixed size of a dead letter.
const DEAD_LETTER_BYTES: usize = 1_024;

/// A message that becomes a dead letter, with the detail.
type Invalid<'a> = (&'a Buffered, Reason, String);

struct Sender<'a> {
    session: &'a Session<'a>,
    settings: &'a ExactlyOnce,
    size: TransactionSize,
    /// A transaction with this many next messages has failed. The transactions are halved until one message is left.
    suspects: usize,
    /// The unconfirmed messages that are dead letters already.
    rejected: BTreeSet<Timestamp>,
    timestamps: Timestamps,
    /// This sender has fenced all other producers with the current transactional ID.
    has_fenced: bool,
}

pub(super) async fn run(session: &Session<'_>, settings: &ExactlyOnce) {
    let (size, suspects, rejected, timestamps) = Default::default();
    let mut sender = Sender { session, settings, size, suspects, rejected, timestamps, has_fenced: false };
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
    while let Err(error) = sender.send(&mut backoff).await {
        session.rewind();
        session.status.fail(format!("cannot write a transaction: {error}"));
        if !matches!(error, TransactionError::InvalidRecord(_)) {
            backoff.wait().await;
        }
    }
}

impl Sender<'_> {
    /// Sends with one producer, until it fails or the session stops.
    async fn send(&mut self, backoff: &mut Backoff) -> Result<(), TransactionError> {
        let session = self.session;
        let mut stopping = pin!(session.stopping());
        let producer = tokio::select! {
            biased;
            () = &mut stopping => return Ok(()),
            started = self.start() => started?,
        };
        if session.partition.unsent().messages == 0
            || session.plan.definition.out.iter().any(|route| route.held)
        {
            session.status.set_state(BridgeState::Running);
        }
        let mut next = Vec::new();
        loop {
            let most = if self.suspects > 0 { self.suspects.div_ceil(2) } else { TRANSACTION_MESSAGES };
            let (ready, bytes) = (std::mem::take(&mut next), self.size.bytes());
            let batch = tokio::select! {
                biased;
                () = &mut stopping => return Ok(()),
                batch = async { if ready.is_empty() { session.take(most, bytes).await } else { ready } } => batch,
            };
            let outcome = tokio::select! {
                biased;
                outcome = self.commit(&producer, &batch) => outcome,
                never = read_ahead(session, &mut next, bytes), if self.suspects == 0 && !session.routes.has_steps => match never {},
            };
            let length = match outcome {
                Ok(length) => length,
                Err(error) => return self.handle_failure(&batch, &error).await.and(Err(error)),
            };
            self.suspects = self.suspects.saturating_sub(length);
            session.confirm(length);
            if length < batch.len() {
                next.clear();
                session.rewind();
            }
            session.status.set_state(BridgeState::Running);
            backoff.reset();
        }
    }

    async fn start(&mut self) -> Result<Blocking<CursorProducer>, TransactionError> {
        let Session { host, plan, partition, context, .. } = self.session;
        let connection = plan.connection.as_ref().expect("only a Kafka bridge has exactlyOnce");
        let (client, cursor_topic) =
            (ClientSettings::new(connection, host.member.as_deref()), self.settings.cursor_topic.clone());
        let create = plan.definition.create_topics.map(|create| CreateTopics { partitions: 1, ..create });
        let described =
            async { Target::connect(&client).await?.describe_or_create(&cursor_topic, create).await };
        described.await.map_err(|error| TransactionError::Failed(error.for_reading().to_string()))?;
        let limits =
            self.session.routes.outlets.iter().filter_map(|outlet| Some(outlet.layout()?.batch_bytes_max()));
        let group = format!(
            "{}.{:08x}.{}",
            host.kafka_name(&partition.bridge),
            partition.identity(),
            partition.number().0
        );
        let stored = partition.value().unwrap_or_default();
        let suffix = String::from_utf8_lossy(stored.strip_prefix(ID_PREFIX.as_bytes()).unwrap_or_default());
        let settings = CursorSettings {
            id: format!("{group}{suffix}"),
            group,
            batch_bytes_max: limits.min().unwrap_or(usize::MAX),
            timeout: self.size.timeout(),
            client,
            cursor_topic,
        };
        // A former owner stops here, before it fences its successor.
        partition.commit().await;
        let start = move || {
            CursorProducer::start(&settings).map(|(producer, cursor)| (Blocking::new(producer), cursor))
        };
        let (producer, cursor) = blocking::run(start).await.inspect_err(|_| self.replace_blocked_id())?;
        // A former owner stops here if it was frozen. Its successor can have another transactional ID.
        partition.commit().await;
        self.has_fenced = true;
        let resumed =
            cursor.as_deref().and_then(parse_resumed).inspect(|range| self.session.confirm_resumed(range));
        let is_exact = match cursor.as_deref().and_then(parse_cursor) {
            Some(last) => partition.confirm_through(last).await,
            None => resumed.is_some() || !partition.has_sent(),
        };
        if !is_exact {
            let reason =
                "the cursor in Kafka is missing or does not match the buffer; duplicates are possible";
            tracing::warn!(bridge = partition.bridge, partition = partition.number().0, "{reason}");
            context.monitor.record_error(reason.to_owned());
        }
        Ok(producer)
    }

    /// Kafka blocks a transactional ID while a partition of its last transaction is unavailable.
    ///
    /// Another ID is safe only if no producer can begin a transaction with the current one. Kafka withholds the cursor
    /// until it has decided the last transaction.
    fn replace_blocked_id(&mut self) {
        let Session { partition, routes, .. } = self.session;
        if self.has_fenced && routes.topic_states().contains(&TopicState::Unusable) {
            self.has_fenced = false;
            // The timeouts were not caused by a slow link.
            self.size = TransactionSize::default();
            tracing::info!(
                bridge = partition.bridge,
                partition = partition.number().0,
                "continuing with a new transactional ID"
            );
            partition.set_value(format!("{ID_PREFIX}.{:016x}", random_u64()).into());
        }
    }

    /// Returns the number of messages that are finished.
    async fn commit(
        &mut self,
        producer: &Blocking<CursorProducer>,
        mut batch: &[Buffered],
    ) -> Result<usize, TransactionError> {
        let (mut records, mut invalid) = self.map(batch).await?;
        if let Some(length) = self.length_before_overflow(batch, &invalid) {
            batch = &batch[..length];
            (records, invalid) = self.map(batch).await?;
        }
        let Some(last) = batch.last() else { return Ok(0) };
        self.reject(invalid).await?;
        let (outlets, count, timestamps) =
            (self.session.routes.outlets.clone(), records.len(), self.timestamps);
        let cursor = if self.session.is_resuming() {
            format!("{RESUMED_PREFIX}{}:{}", batch[0].timestamp, last.timestamp)
        } else {
            format!("{CURSOR_PREFIX}{}", last.timestamp)
        };
        let commit = move |producer: &CursorProducer| {
            let records = records
                .iter()
                .map(|(partition, sized)| (outlets[sized.record.topic].topic(), *partition, sized as _));
            producer.commit(records, timestamps, &cursor)
        };
        let started = Instant::now();
        producer.call(commit).await.inspect_err(|_| self.size.failed(started.elapsed()))?;
        self.size.committed(queue_bytes(batch), started.elapsed());
        self.session.context.monitor.sent.inc_by(count as u64);
        self.rejected.retain(|timestamp| *timestamp > last.timestamp);
        Ok(batch.len())
    }

    /// A dead letter that waits for room must be the first message of its transaction. Otherwise a corrected route would
    /// also send the earlier messages that are dead letters already.
    fn length_before_overflow(&self, batch: &[Buffered], invalid: &[Invalid<'_>]) -> Option<usize> {
        let Session { plan, context, host, .. } = self.session;
        if invalid.is_empty() || plan.definition.when_kept_full != Some(WhenKeptFull::Wait) {
            return None;
        }
        let mut room = context.kept_room(host, DEAD);
        let (first, ..) = invalid.iter().find(|(buffered, _, detail)| {
            let overflows = room == 0 && buffered.timestamp != batch[0].timestamp;
            room = room.saturating_sub(DEAD_LETTER_BYTES + buffered.message.queue_bytes() + detail.len());
            overflows
        })?;
        batch.iter().position(|buffered| buffered.timestamp == first.timestamp)
    }

    /// Returns the records with their partitions, and the other messages.
    async fn map<'b>(
        &mut self,
        batch: &'b [Buffered],
    ) -> Result<(Vec<(u16, SizedRecord)>, Vec<Invalid<'b>>), TransactionError> {
        let routes = &self.session.routes;
        let mut layouts: Vec<Option<Layout>> = vec![None; routes.outlets.len()];
        let (mut records, mut invalid) = (Vec::with_capacity(batch.len()), Vec::new());
        for buffered in batch.iter().filter(|buffered| !self.rejected.contains(&buffered.timestamp)) {
            tokio::task::consume_budget().await;
            let results = match routes.map_to_kafka(buffered) {
                Ok(results) => results,
                Err(cause) => {
                    invalid.push((buffered, Reason::Unmappable, cause.to_string()));
                    continue;
                }
            };
            if results.is_empty() {
                self.session.context.monitor.filtered.inc();
            }
            let start = records.len();
            for record in results {
                let (bytes, outlet, known) =
                    (record.bytes(), &routes.outlets[record.topic], &mut layouts[record.topic]);
                // The supervisor reports a topic that is unusable.
                let layout = loop {
                    match known.take().or_else(|| outlet.layout()) {
                        Some(layout) => break known.insert(layout),
                        None if routes.topic_states()[record.topic] == TopicState::Unusable => {
                            return Err(TransactionError::Failed(format!(
                                "Kafka topic {} is not usable",
                                outlet.topic()
                            )));
                        }
                        None => tokio::time::sleep(LAYOUT_INTERVAL).await,
                    }
                };
                if let Some(reason) = layout.rejection(&record, bytes) {
                    invalid.push((
                        buffered,
                        Reason::Rejected,
                        format!("Kafka topic {}: {reason}", outlet.topic()),
                    ));
                    records.truncate(start);
                    break;
                }
                records.push((record.partition(layout.partitions), SizedRecord { record, bytes }));
            }
        }
        Ok((records, invalid))
    }

    async fn handle_failure(
        &mut self,
        batch: &[Buffered],
        error: &TransactionError,
    ) -> Result<(), TransactionError> {
        match (error, batch) {
            (TransactionError::InvalidRecord(code), [only]) => {
                self.suspects = 0;
                self.reject(vec![(only, Reason::Rejected, format!("Kafka rejected the record: {code}"))])
                    .await?;
            }
            // One message can also cause another error. It must become the oldest one, so that it can be set aside.
            (TransactionError::InvalidRecord(_) | TransactionError::Failed(_), _) => {
                self.suspects = batch.len()
            }
            (TransactionError::InvalidTimestamp, _) => self.timestamps.rejected(),
        }
        Ok(())
    }

    async fn reject(&mut self, invalid: Vec<Invalid<'_>>) -> Result<(), TransactionError> {
        let mut completions = Vec::new();
        for (buffered, reason, detail) in invalid {
            completions.push((
                buffered.timestamp,
                self.session.context.dead_letter(
                    &buffered.message,
                    Origin::Local(buffered.metadata.clone()),
                    reason,
                    detail,
                ),
            ));
        }
        for (timestamp, completion) in completions {
            completion
                .await
                .map_err(|_| TransactionError::Failed("cannot store a dead letter".to_owned()))?;
            self.rejected.insert(timestamp);
        }
        Ok(())
    }
}

/// Reads the messages of the next transaction while Kafka commits the current one. Cancel-safe.
async fn read_ahead(session: &Session<'_>, next: &mut Vec<Buffered>, mut bytes: usize) -> Infallible {
    while next.len() < TRANSACTION_MESSAGES && bytes > 0 {
        let more = session.take(TRANSACTION_MESSAGES - next.len(), bytes).await;
        bytes = bytes.saturating_sub(queue_bytes(&more));
        next.extend(more);
    }
    std::future::pending().await
}

fn queue_bytes(batch: &[Buffered]) -> usize {
    batch.iter().map(|buffered| buffered.message.queue_bytes()).sum()
}

fn parse_cursor(text: &str) -> Option<Timestamp> {
    Timestamp::parse(text.strip_prefix(CURSOR_PREFIX)?)
}

fn parse_resumed(text: &str) -> Option<RangeInclusive<Timestamp>> {
    let (first, last) = text.strip_prefix(RESUMED_PREFIX)?.split_once(':')?;
    Some(Timestamp::parse(first)?..=Timestamp::parse(last)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_of_version_1_contains_the_offset() {
        let cursor = parse_cursor("1:000757b1-2c00-7000-8000-000802f9fbe7").unwrap();
        assert_eq!((cursor.offset_from(0), cursor.offset_from(3)), (Some(2), None));
        assert_eq!(parse_cursor("2:000757b1-2c00-7000-8000-000802f9fbe7"), None);
    }
}
