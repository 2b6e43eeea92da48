//! The traces and live tails that exist on this broker. Brokers exchange their traces as a [`Replica`].

use super::buffer::Buffer;
use crate::documents::time;
use crate::documents::traces::Trace;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tidemill_core::topic::TopicName;

/// Further live tails are rejected.
pub const TAILS_MAX: usize = 16;
/// Running and finished traces. Above the limit, the trace with the earliest end is deleted.
const TRACES_MAX: usize = 16;
/// How long a finished trace can be read.
const RETENTION_MS: u64 = 3_600_000;
/// Above the limit, the oldest tombstone is deleted.
const TOMBSTONES_MAX: usize = 256;

/// What a trace or live tail records. It is part of the peer protocol.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    pub id: String,
    pub client: Option<String>,
    pub filter: Option<String>,
    /// The recorded length of each payload.
    pub payload_bytes: usize,
    pub started_ms: u64,
    pub ends_ms: u64,
}

impl Definition {
    #[must_use]
    pub fn into_document(self, now_ms: u64) -> Trace {
        Trace {
            id: self.id,
            client: self.client,
            filter: self.filter,
            payloads: self.payload_bytes > 0,
            started_at: time(self.started_ms),
            ends_at: time(self.ends_ms),
            running: now_ms < self.ends_ms,
        }
    }
}

/// The traces that a broker knows. Replicas can be merged in any order, and repeatedly.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    pub traces: Vec<Definition>,
    /// The deletion time and the ID of deleted traces.
    pub tombstones: BTreeSet<(u64, String)>,
}

#[derive(Debug)]
pub struct Recordings {
    state: RwLock<State>,
    is_recording: AtomicBool,
    has_spans: bool,
    /// `is_recording || has_spans`, so that the data path needs one load.
    needs_steps: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// Sorted by end, latest first.
    traces: Vec<Arc<Buffer>>,
    /// The number of running traces, which are at the start of `traces`.
    running: usize,
    tails: Vec<Arc<Buffer>>,
    tombstones: BTreeSet<(u64, String)>,
}

impl Recordings {
    pub(super) fn new(has_spans: bool) -> Self {
        Self {
            state: RwLock::default(),
            is_recording: false.into(),
            has_spans,
            needs_steps: has_spans.into(),
        }
    }

    #[inline]
    pub(super) fn needs_steps(&self) -> bool {
        self.needs_steps.load(Ordering::Relaxed)
    }

    pub(super) fn is_recording(&self) -> bool {
        self.is_recording.load(Ordering::Relaxed)
    }

    /// Live tails record only publishes.
    pub(super) fn matching(
        &self,
        clients: [&str; 2],
        topic: Option<&TopicName>,
        is_publish: bool,
    ) -> Vec<Arc<Buffer>> {
        if !self.is_recording() {
            return Vec::new();
        }
        let state = self.state.read();
        let buffers =
            state.traces.iter().take(state.running).chain(state.tails.iter().filter(|_| is_publish));
        buffers.filter(|buffer| buffer.matches(clients, topic)).cloned().collect()
    }

    #[must_use]
    pub fn replica(&self) -> Replica {
        let state = self.state.read();
        let traces = state.traces.iter().map(|buffer| buffer.definition.clone()).collect();
        Replica { traces, tombstones: state.tombstones.clone() }
    }

    /// Starts and deletes traces. `random` identifies the new buffers in cursors.
    pub fn merge(&self, replica: Replica, random: u64, now_ms: u64) {
        self.update(now_ms, |State { traces, tombstones, .. }| {
            tombstones.extend(replica.tombstones);
            for definition in replica.traces {
                if find(traces, &definition.id).is_none() {
                    traces.extend(Buffer::new(definition, random));
                }
            }
            traces.retain(|buffer| tombstones.iter().all(|(_, id)| *id != buffer.definition.id));
            traces.sort_by(|a, b| (b.ends_ms(), &b.definition.id).cmp(&(a.ends_ms(), &a.definition.id)));
            traces.truncate(TRACES_MAX);
            while tombstones.len() > TOMBSTONES_MAX {
                tombstones.pop_first();
            }
        });
    }

    #[must_use]
    pub fn trace(&self, id: &str) -> Option<Arc<Buffer>> {
        find(&self.state.read().traces, id)
    }

    #[must_use]
    pub fn tail(&self, id: &str) -> Option<Arc<Buffer>> {
        find(&self.state.read().tails, id)
    }

    #[must_use]
    pub fn tail_count(&self) -> usize {
        self.state.read().tails.len()
    }

    /// Returns false at [`TAILS_MAX`]. The tail is closed at its end unless [`Buffer::extend`] is called.
    pub fn open_tail(&self, definition: Definition, random: u64, now_ms: u64) -> bool {
        let id = definition.id.clone();
        self.update(now_ms, |State { tails, .. }| {
            if tails.len() < TAILS_MAX && find(tails, &id).is_none() {
                tails.extend(Buffer::new(definition, random));
            }
        });
        self.tail(&id).is_some()
    }

    pub fn close_tail(&self, id: &str, now_ms: u64) {
        self.update(now_ms, |state| state.tails.retain(|buffer| buffer.definition.id != id));
    }

    pub(super) fn expire(&self, now_ms: u64) {
        self.update(now_ms, |_| {});
    }

    fn update(&self, now_ms: u64, change: impl FnOnce(&mut State)) {
        let mut state = self.state.write();
        // Removed buffers are freed after the lock is released.
        let _previous = (state.traces.clone(), state.tails.clone());
        change(&mut state);
        state.tails.retain(|buffer| now_ms < buffer.ends_ms());
        state.traces.retain(|buffer| now_ms < buffer.ends_ms().saturating_add(RETENTION_MS));
        state.tombstones.retain(|(deleted_ms, _)| now_ms < deleted_ms.saturating_add(RETENTION_MS));
        state.running = state.traces.partition_point(|buffer| now_ms < buffer.ends_ms());
        let is_recording = state.running > 0 || !state.tails.is_empty();
        self.is_recording.store(is_recording, Ordering::Relaxed);
        self.needs_steps.store(is_recording || self.has_spans, Ordering::Relaxed);
        drop(state);
    }
}

fn find(buffers: &[Arc<Buffer>], id: &str) -> Option<Arc<Buffer>> {
    buffers.iter().find(|buffer| buffer.definition.id == id).cloned()
}
