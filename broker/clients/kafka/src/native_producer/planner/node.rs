//! The size and timing of the requests to one Kafka broker. At most one request is in flight.

use super::{Address, Batch, Failure, Options, Response, Route, backoff};
use crate::Requests;
use std::time::{Duration, Instant};

/// Requests grow up to the maximum while responses are fast, and shrink on a slow link.
const REQUEST_BYTES_MIN: usize = 64 << 10;
const REQUEST_BYTES_MAX: usize = 1_000_000;
const SLOW_RESPONSE: Duration = Duration::from_secs(2);
/// The limit of a timeout and of a throttle time.
const WAIT_MAX: Duration = Duration::from_secs(300);

pub(super) struct Node {
    pub(super) address: Address,
    /// The partitions that could be sent in the last plan, in ascending order.
    pub(super) ready: Vec<usize>,
    /// The start of the request in flight.
    pub(super) sent: Option<Instant>,
    pub(super) not_before: Instant,
    /// It doubles when it expires, so a large record passes a slow link.
    pub(super) timeout: Duration,
    request_bytes: usize,
    /// The partition that did not fit into the last request.
    first: usize,
    /// The last request had several records.
    is_shared: bool,
    /// The last request reached a size limit.
    is_full: bool,
    failures: u32,
}

impl Node {
    pub(super) fn new(address: Address, now: Instant, options: &Options) -> Self {
        Self {
            address,
            ready: Vec::new(),
            sent: None,
            not_before: now,
            timeout: options.socket_timeout,
            request_bytes: REQUEST_BYTES_MIN,
            first: 0,
            is_shared: false,
            is_full: false,
            failures: 0,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.sent.is_none() && self.ready.is_empty()
    }

    /// Starts a request with one batch of each ready partition.
    pub(super) fn send(&mut self, now: Instant, routes: &mut [Route], options: &Options) -> Vec<Batch> {
        let start = self.ready.partition_point(|index| *index < self.first);
        self.ready.rotate_left(start);
        let batch_bytes = options.batch_bytes.min(self.request_bytes);
        let (mut batches, mut total) = (Vec::with_capacity(self.ready.len()), 0);
        self.is_full = false;
        for index in self.ready.drain(..) {
            let room = if batches.is_empty() { usize::MAX } else { self.request_bytes.saturating_sub(total) };
            let Some((batch, bytes)) = routes[index].partition.batch(now, batch_bytes, room) else {
                (self.first, self.is_full) = (index, true);
                break;
            };
            routes[index].is_in_flight = true;
            self.is_full |= bytes > batch_bytes / 2;
            total += bytes;
            batches.push(batch);
        }
        self.is_shared = batches.iter().map(|batch| batch.records.len()).sum::<usize>() > 1;
        self.sent = Some(now);
        batches
    }

    /// Ends the request. `has_more`: records wait for this node.
    pub(super) fn finish(
        &mut self,
        now: Instant,
        result: &Result<Response, Failure>,
        has_more: bool,
        options: &Options,
    ) -> Option<Requests> {
        let sent = self.sent.take()?;
        let time = now - sent;
        // Kafka closes the connection if a request exceeds its `socket.request.max.bytes`.
        if time > SLOW_RESPONSE || result.is_err() {
            self.request_bytes = REQUEST_BYTES_MIN.max(self.request_bytes / 2);
        } else if self.is_full {
            self.request_bytes = REQUEST_BYTES_MAX.min(self.request_bytes * 2);
        }
        match result {
            Ok(response) => {
                let throttled = response.throttle.min(WAIT_MAX);
                // The interval must neither delay a client that waits for each record nor limit the throughput.
                let is_busy = (self.is_shared || has_more) && !self.is_full;
                self.not_before = (now + throttled).max(if is_busy { sent + options.interval } else { now });
                self.timeout = options.socket_timeout.max(self.timeout.min(2 * time));
                self.failures = 0;
                Some(Requests { count: 1, connections: 1, time, throttled })
            }
            Err(failure) => {
                if failure.is_response_late {
                    self.timeout = WAIT_MAX.min(2 * self.timeout);
                }
                self.failures = self.failures.saturating_add(1);
                self.not_before = now + backoff(self.failures);
                None
            }
        }
    }
}
