//! Collects mailboxes while messages are delivered, and writes each of them to its socket once at the end, because system calls
//! cost more than anything else a broker does.
//!
//! A batch is one unit of work, for example all packets of one read. Threads that serve connections combine the batches of a
//! round: they write when every connection with something to read was served. A subscriber then gets the messages of many
//! publishers in one write.

use super::Mailbox;
use std::cell::{Cell, OnceCell, RefCell};
use std::sync::Arc;
use tidemill_core::packet::QoS;
use tidemill_metrics::Metrics;
use tidemill_runtime::clock::monotonic_us;
use tidemill_runtime::clock::unix_ms;

/// Writes the links to other brokers.
#[derive(Clone)]
pub struct LinkFlush(pub Arc<dyn Fn() + Send + Sync>);

/// The mailboxes to write at the end of one unit of work, its metrics, and the time when it began. Belongs to one thread.
pub struct WriteBatch {
    dirty: Vec<Arc<Mailbox>>,
    links: Option<LinkFlush>,
    metrics: Metrics,
    now_us: u64,
    /// Read from the clock at the first use.
    now_ms: OnceCell<u64>,
    received: [u64; 3],
    received_bytes: u64,
    packets: u64,
    read_bytes: usize,
    sent: [u64; 3],
    sent_bytes: u64,
    /// The publish time of the latest deliveries, and their number. They share one observation of the delivery latency.
    timed_ms: u64,
    timed_count: u64,
    not_send: std::marker::PhantomData<*const ()>,
}

thread_local! {
    static SPARE: Cell<Vec<Arc<Mailbox>>> = const { Cell::new(Vec::new()) };
    /// The mailboxes of this round; `None` on threads without rounds.
    static ROUND: RefCell<Option<Round>> = const { RefCell::new(None) };
}

/// A round ends after this many batches, even if the thread is still busy.
const ROUND_BATCHES_MAX: usize = 16;
/// A round ends after this many payload bytes, so that mailboxes stay far below their limits.
const ROUND_BYTES_MAX: u64 = 32 * 1024;

#[derive(Default)]
struct Round {
    dirty: Vec<Arc<Mailbox>>,
    links: Option<LinkFlush>,
    batches: usize,
    sent_bytes: u64,
}

/// Starts to combine the batches of this thread, which must call [`finish_round`] before it sleeps.
pub fn begin_rounds() {
    ROUND.set(Some(Round::default()));
}

/// Writes the mailboxes of this round, each once. Does nothing on threads without rounds.
pub fn finish_round() {
    // The thread-local value must not be borrowed during the writes.
    let dirty = ROUND.with_borrow_mut(|round| {
        round.as_mut().map(|round| {
            (round.batches, round.sent_bytes) = (0, 0);
            (std::mem::take(&mut round.dirty), round.links.take())
        })
    });
    let Some((mut dirty, links)) = dirty else { return };
    links.inspect(|LinkFlush(flush)| flush());
    for mailbox in dirty.drain(..) {
        mailbox.flush();
    }
    ROUND.with_borrow_mut(|round| {
        if let Some(round) = round
            && dirty.capacity() <= SPARE_CAPACITY_MAX
        {
            round.dirty = dirty;
        }
    });
}

/// Longer lists of mailboxes are freed instead of reused.
const SPARE_CAPACITY_MAX: usize = 4_096;

/// For an older message, the duration of the batch is negligible, so the clock is not read again.
const BACKLOG_AGE_US: u64 = 1_000_000;

impl WriteBatch {
    #[must_use]
    pub fn begin(metrics: &Metrics) -> Self {
        Self {
            dirty: SPARE.take(),
            links: None,
            metrics: metrics.clone(),
            now_us: monotonic_us(),
            now_ms: OnceCell::new(),
            received: [0; 3],
            received_bytes: 0,
            packets: 0,
            read_bytes: 0,
            sent: [0; 3],
            sent_bytes: 0,
            timed_ms: 0,
            timed_count: 0,
            not_send: std::marker::PhantomData,
        }
    }

    /// When the batch began, in microseconds of the process's monotonic clock.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        self.now_us
    }

    /// When the batch began, in milliseconds since the Unix epoch. The same at each call.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        *self.now_ms.get_or_init(unix_ms)
    }

    /// Adds a mailbox to write at the end.
    pub(super) fn add(&mut self, mailbox: Arc<Mailbox>) {
        self.dirty.push(mailbox);
    }

    /// Adds the links to write at the end.
    pub fn add_links(&mut self, flush: &LinkFlush) {
        self.links.get_or_insert_with(|| flush.clone());
    }

    pub fn count_received(&mut self, qos: QoS, bytes: usize) {
        self.received[usize::from(qos as u8)] += 1;
        self.received_bytes += u64::try_from(bytes).unwrap_or(u64::MAX);
    }

    /// Counts bytes read from a client.
    pub fn count_read(&mut self, bytes: usize) {
        self.read_bytes += bytes;
    }

    pub fn count_packets(&mut self, count: usize) {
        self.packets += count as u64;
    }

    pub(super) fn count_sent(&mut self, qos: QoS, bytes: usize) {
        self.sent[usize::from(qos as u8)] += 1;
        self.sent_bytes += u64::try_from(bytes).unwrap_or(u64::MAX);
    }

    /// Adds a delivery to the latency histogram.
    #[inline]
    pub(super) fn time_delivery(&mut self, publish_time_ms: u64) {
        if publish_time_ms != self.timed_ms {
            self.observe_deliveries();
            self.timed_ms = publish_time_ms;
        }
        self.timed_count += 1;
    }

    #[inline(never)]
    fn observe_deliveries(&mut self) {
        let count = std::mem::take(&mut self.timed_count);
        // The message of the health check has no publish time.
        if count > 0 && self.timed_ms > 0 {
            let age_us = self.now_ms().saturating_sub(self.timed_ms).saturating_mul(1_000);
            let in_batch_us =
                if age_us < BACKLOG_AGE_US { monotonic_us().saturating_sub(self.now_us) } else { 0 };
            self.metrics.observe_deliveries(age_us + in_batch_us, count);
        }
    }

    /// Leaves the writes to the end of the round. On threads without rounds this is the same as [`WriteBatch::finish`].
    pub fn finish_with_round(mut self) {
        let is_over = ROUND.with_borrow_mut(|round| {
            let round = round.as_mut()?;
            round.dirty.append(&mut self.dirty);
            if self.links.is_some() {
                round.links = self.links.take();
                round.sent_bytes += self.received_bytes;
            }
            round.batches += 1;
            round.sent_bytes += self.sent_bytes;
            Some(round.batches >= ROUND_BATCHES_MAX || round.sent_bytes >= ROUND_BYTES_MAX)
        });
        if is_over == Some(true) {
            finish_round();
        }
        self.finish();
    }

    /// Writes the mailboxes, each once.
    pub fn finish(mut self) {
        if self.timed_count > 0 {
            self.observe_deliveries();
        }
        self.links.inspect(|LinkFlush(flush)| flush());
        for mailbox in self.dirty.drain(..) {
            mailbox.flush();
        }
        self.metrics.add_received(self.received, self.received_bytes);
        if self.read_bytes > 0 || self.packets > 0 {
            self.metrics.add_read(self.packets, self.read_bytes);
        }
        self.metrics.add_sent(self.sent, self.sent_bytes);
        if self.dirty.capacity() <= SPARE_CAPACITY_MAX {
            SPARE.set(std::mem::take(&mut self.dirty));
        }
    }
}
