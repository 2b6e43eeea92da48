//! Appends the messages of an import, with a limit on the unconfirmed bytes.

use crate::store::{bounds, in_time};
use anyhow::{Result, ensure};
use std::collections::VecDeque;
use std::sync::Arc;
use tidemill_core::member::{Incarnation, Member, MemberId};
use tidemill_core::message::Message;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::record::Record;
use tidemill_core::retained::stored;
use tidemill_runtime::random::random_u64;
use tidemill_store::retained::{CompactionKey, RetainedStorage};
use tidemill_store::{AppendDone, AppendError, Log, Sequence};
use tokio::sync::mpsc;

const BATCH_BYTES: usize = 1 << 20;
const BATCHES_MAX: usize = 8;
/// The memory of an unconfirmed append, without its message.
const APPEND_BYTES: usize = 256;

pub(super) struct Appends {
    member: Member,
    /// The channel of a batch closes when all its appends are confirmed, or yields the first error.
    batches: VecDeque<mpsc::Receiver<AppendError>>,
    open: Option<(mpsc::Sender<AppendError>, usize)>,
}

impl Appends {
    pub(super) fn new() -> Self {
        Self {
            member: Member { id: MemberId::new("import"), incarnation: Incarnation(random_u64()) },
            batches: VecDeque::new(),
            open: None,
        }
    }

    pub(super) async fn append(
        &mut self,
        log: &dyn Log,
        partition: Partition,
        message: &Arc<Message>,
        unique_id: Option<u128>,
    ) -> Result<()> {
        let (done, capabilities) = (self.reserve(message).await?, log.capabilities());
        log.append(
            partition,
            &mut |sequence| capabilities.encode(&self.record(message, unique_id, sequence)),
            done,
        );
        Ok(())
    }

    pub(super) async fn retain(&mut self, storage: &RetainedStorage, message: Message) -> Result<()> {
        let (done, message) = (self.reserve(&message).await?, Arc::new(message));
        match storage {
            RetainedStorage::Own(log) => {
                log.store(message.topic.text(), Some(stored::encode(&message)), Some(done))
            }
            RetainedStorage::Shared(log) => log.append_keyed(
                CompactionKey::of(&message),
                &mut |sequence| self.record(&message, None, sequence).encode(),
                done,
            ),
        }
        Ok(())
    }

    /// Waits for all appends. If the partition then ends at `expected`, its records have consecutive offsets.
    pub(super) async fn confirm(
        &mut self,
        log: &dyn Log,
        partition: Partition,
        expected: Offset,
    ) -> Result<()> {
        self.wait(0).await?;
        let end = bounds(log, partition).await?.end;
        ensure!(
            end == expected,
            "partition {} ends at offset {end} instead of {expected}, because the store repeated a record or another process wrote to it; repeat the import",
            partition.0
        );
        Ok(())
    }

    fn record(&self, message: &Arc<Message>, unique_id: Option<u128>, sequence: Sequence) -> Record {
        Record { mark: false, origin: sequence.origin(&self.member), unique_id, message: Arc::clone(message) }
    }

    async fn reserve(&mut self, message: &Message) -> Result<AppendDone> {
        if let Some(&(_, bytes)) = self.open.as_ref().filter(|(_, bytes)| *bytes >= BATCH_BYTES) {
            // One large message can fill several batches.
            self.wait(BATCHES_MAX / (bytes / BATCH_BYTES)).await?;
        }
        let (errors, bytes) = self.open.get_or_insert_with(|| {
            let (errors, batch) = mpsc::channel(1);
            self.batches.push_back(batch);
            (errors, 0)
        });
        *bytes += message.queue_bytes() + APPEND_BYTES;
        let errors = errors.clone();
        Ok(Box::new(move |result| drop(result.map_err(|error| errors.try_send(error)))))
    }

    async fn wait(&mut self, remaining: usize) -> Result<()> {
        self.open = None;
        while self.batches.len() > remaining
            && let Some(mut batch) = self.batches.pop_front()
        {
            in_time(batch.recv()).await?.map_or(Ok(()), Err)?;
        }
        Ok(())
    }
}
