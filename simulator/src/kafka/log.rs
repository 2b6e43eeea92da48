//! One partition: record batches, their producers, and its leader.

use super::NodeId;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tokio::sync::watch;

// The positions of the fields in a record batch.
const LEADER_EPOCH: usize = 12;
const CRC: usize = 17;
const ATTRIBUTES: usize = 21;
const LAST_OFFSET_DELTA: usize = 23;
const MAX_TIMESTAMP: usize = 35;
const PRODUCER: usize = 43;

const LOG_APPEND_TIME: u8 = 1 << 3;
const TRANSACTIONAL: u8 = 1 << 4;
const CONTROL: u8 = 1 << 5;
/// Kafka detects a retry among this many batches of a producer.
const RECENT_BATCHES: usize = 5;

pub(super) struct Log {
    pub(super) start: i64,
    /// The producer ID and the offsets of each aborted transaction.
    pub(super) aborted: Vec<(i64, std::ops::Range<i64>)>,
    pub(super) changes: watch::Sender<()>,
    batches: Vec<Batch>,
    producers: BTreeMap<i64, ProducerState>,
    leader: NodeId,
    /// The end offsets of the previous leader epochs.
    epoch_ends: Vec<i64>,
    /// What the previous leader reports, and until when.
    outdated: Option<(View, Instant)>,
}

/// What a node knows about a partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct View {
    pub(super) leader: NodeId,
    pub(super) epoch: i32,
    pub(super) end: i64,
    /// The start of the first open transaction, or else the end.
    pub(super) stable_end: i64,
}

#[derive(Debug, Clone)]
pub(super) struct Batch {
    pub(super) first: i64,
    pub(super) end: i64,
    pub(super) time_ms: i64,
    pub(super) bytes: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Producer {
    pub(super) id: i64,
    pub(super) epoch: i16,
}

#[derive(Default)]
struct ProducerState {
    epoch: i16,
    next_sequence: i32,
    /// The last batches, with their first sequence numbers.
    recent: VecDeque<(i32, Batch)>,
    transaction_start: Option<i64>,
}

/// The producer of a batch, its first sequence number, and whether it is part of a transaction.
pub(super) fn producer_of(batch: &[u8]) -> (Producer, i32, bool) {
    let mut fields = &batch[PRODUCER..];
    let producer = Producer { id: fields.get_i64(), epoch: fields.get_i16() };
    (producer, fields.get_i32(), batch[ATTRIBUTES + 1] & TRANSACTIONAL != 0)
}

impl View {
    pub(super) fn readable_end(self, isolation_level: i8) -> i64 {
        if isolation_level == 1 { self.stable_end } else { self.end }
    }
}

impl Log {
    pub(super) fn new(leader: NodeId) -> Self {
        Self {
            start: 0,
            aborted: Vec::new(),
            changes: watch::Sender::default(),
            batches: Vec::new(),
            producers: BTreeMap::new(),
            leader,
            epoch_ends: Vec::new(),
            outdated: None,
        }
    }

    fn end(&self) -> i64 {
        self.batches.last().map_or(0, |batch| batch.end)
    }

    /// For how long `node` will still take itself for the leader.
    pub(super) fn outdated_for(&self, node: NodeId) -> Option<Duration> {
        self.outdated.filter(|(view, _)| view.leader == node)?.1.checked_duration_since(Instant::now())
    }

    pub(super) fn view(&self, node: NodeId) -> View {
        if let Some((view, _)) = self.outdated.filter(|_| self.outdated_for(node).is_some()) {
            return view;
        }
        let open = self.producers.values().filter_map(|producer| producer.transaction_start).min();
        let epoch = self.epoch_ends.len() as i32;
        View { leader: self.leader, epoch, end: self.end(), stable_end: open.unwrap_or(self.end()) }
    }

    /// The view of `node` if it takes itself for the leader in `epoch`. -1 stands for any epoch.
    pub(super) fn leader_view(&self, node: NodeId, epoch: i32) -> Result<View, ResponseError> {
        let view = self.view(node);
        match epoch {
            _ if epoch > view.epoch => Err(ResponseError::UnknownLeaderEpoch),
            0.. if epoch < view.epoch => Err(ResponseError::FencedLeaderEpoch),
            _ if view.leader != node => Err(ResponseError::NotLeaderOrFollower),
            _ => Ok(view),
        }
    }

    pub(super) fn end_of_epoch(&self, epoch: i32) -> Option<i64> {
        self.epoch_ends.get(epoch as usize).copied()
    }

    pub(super) fn move_leader(&mut self, from: NodeId, to: NodeId, noticed_at: Instant) {
        if self.leader == from {
            self.outdated = Some((self.view(from), noticed_at));
            self.epoch_ends.push(self.end());
            self.leader = to;
            self.changes.send_replace(());
        }
    }

    /// The batch that contains `offset`, and all later ones.
    pub(super) fn batches_from(&self, offset: i64) -> &[Batch] {
        &self.batches[self.batches.partition_point(|batch| batch.end <= offset)..]
    }

    /// Returns the stored batch, also for a retry.
    pub(super) fn produce(&mut self, node: NodeId, batch: &[u8]) -> Result<Batch, ResponseError> {
        if node != self.leader {
            return Err(ResponseError::NotLeaderOrFollower);
        }
        let (producer, sequence, is_transactional) = producer_of(batch);
        if let Some(known) = self.producers.get(&producer.id).filter(|_| producer.id >= 0) {
            let is_same_epoch = producer.epoch == known.epoch;
            if producer.epoch < known.epoch {
                return Err(ResponseError::InvalidProducerEpoch);
            }
            if let Some((_, stored)) =
                known.recent.iter().find(|(first, _)| is_same_epoch && *first == sequence)
            {
                return Ok(stored.clone());
            }
            if sequence != if is_same_epoch { known.next_sequence } else { 0 } {
                return Err(ResponseError::OutOfOrderSequenceNumber);
            }
        }
        let stored = self.append(BytesMut::from(batch));
        let state = self.state_of(producer);
        state.next_sequence = sequence + (stored.end - stored.first) as i32;
        state.transaction_start = state.transaction_start.or(is_transactional.then_some(stored.first));
        state.recent.truncate(RECENT_BATCHES - 1);
        state.recent.push_front((sequence, stored.clone()));
        Ok(stored)
    }

    /// Appends the marker that ends a transaction.
    pub(super) fn end_transaction(&mut self, producer: Producer, is_committed: bool) {
        let record = [32, 0, 0, 0, 8, 0, 0, 0, u8::from(is_committed), 12, 0, 0, 0, 0, 0, 0, 0];
        let mut batch = BytesMut::zeroed(PRODUCER);
        batch.put_i64(producer.id);
        batch.put_i16(producer.epoch);
        batch.put_i32(-1);
        batch.put_i32(1);
        batch.put_slice(&record);
        let length = (batch.len() - LEADER_EPOCH) as i32;
        (&mut batch[LEADER_EPOCH - 4..]).put_i32(length);
        (batch[CRC - 1], batch[ATTRIBUTES + 1]) = (2, TRANSACTIONAL | CONTROL);
        let end = self.append(batch).end;
        if let Some(start) = self.state_of(producer).transaction_start.take().filter(|_| !is_committed) {
            self.aborted.push((producer.id, start..end));
        }
    }

    fn state_of(&mut self, producer: Producer) -> &mut ProducerState {
        let state = self.producers.entry(producer.id).or_default();
        if state.epoch != producer.epoch {
            (state.epoch, state.next_sequence) = (producer.epoch, 0);
            state.recent.clear();
        }
        state
    }

    fn append(&mut self, mut bytes: BytesMut) -> Batch {
        let first = self.end();
        let end = first + i64::from((&bytes[LAST_OFFSET_DELTA..]).get_i32()) + 1;
        let time_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        (&mut bytes[..]).put_i64(first);
        (&mut bytes[LEADER_EPOCH..]).put_i32(self.epoch_ends.len() as i32);
        (&mut bytes[MAX_TIMESTAMP..]).put_i64(time_ms);
        bytes[ATTRIBUTES + 1] |= LOG_APPEND_TIME;
        let crc = crc32c::crc32c(&bytes[ATTRIBUTES..]);
        (&mut bytes[CRC..]).put_u32(crc);
        let batch = Batch { first, end, time_ms, bytes: bytes.freeze() };
        self.batches.push(batch.clone());
        self.changes.send_replace(());
        batch
    }
}
