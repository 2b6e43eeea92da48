//! The background operations of a partition group, which must not block its task.

use super::catch_up::ReadResult;
use super::dead_letter::DeadLetterOutcome;
use super::load::LoadOutcome;
use super::moving::{PassError, Plan, Step};
use super::origins::Origins;
use super::truncation::{Symptom, TruncationSearchError};
use crate::fence_search::AttemptLocations;
use bytestring::ByteString;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use std::future::Future;
use std::time::Duration;
use tidemill_core::attach::{QueueId, ReceiverId};
use tidemill_core::member::Member;
use tidemill_core::owner::effect::Ticket;
use tidemill_core::owner::wills::WillPublished;
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::state::{Commit, CommitOutcome, StateWriter};
use tidemill_store::{Bounds, LogReader, ReadError, ReadEvent};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;

/// Something that has completed.
pub(super) enum Job {
    /// The group was opened, or not.
    Loaded(LoadOutcome),
    /// The old connection of a client is closed, or counts as closed.
    TakenOver {
        client_id: ByteString,
        /// The attach that waits for it.
        ticket: Ticket,
        host: Member,
        /// Whether the host has confirmed it; false if the time limit has passed.
        is_closed: bool,
    },
    /// The armed read at the head of a partition.
    Read { partition: Partition, reader: Box<dyn LogReader>, event: Result<ReadEvent, ReadError> },
    /// The broker's budget allows a catch-up read.
    MayRead { partition: Partition, permit: OwnedSemaphorePermit },
    /// A catch-up read.
    CaughtUp { partition: Partition, ticket: u64, result: Box<ReadResult> },
    /// The end of the log for a SUBSCRIBE or UNSUBSCRIBE; `None` when it cannot be asked.
    LogEnd { ticket: Ticket, end: Option<Offset> },
    /// All members have the routes of a SUBSCRIBE, or not.
    Routed { ticket: Ticket, is_routed: bool },
    /// A congested link may have room for QoS 0 deliveries again.
    LinkChecked,
    /// The routes of a large partition are set.
    RoutesSet,
    /// A commit ended.
    Committed { writer: Box<dyn StateWriter>, commit: Commit, outcome: CommitOutcome },
    /// The log was trimmed, or not.
    Trimmed { partition: Partition, result: Result<(), ReadError> },
    /// A dead letter is durable, or was not published.
    DeadLettered { partition: Partition, queue: QueueId, offset: Offset, outcome: DeadLetterOutcome },
    /// The broker's budget allows a pass over old records.
    MayMove { partition: Partition, ticket: u64, plan: Plan },
    /// A step has written records to the backlog log.
    Moved { partition: Partition, ticket: u64, step: Result<Box<Step>, PassError> },
    /// The end of the backlog log for a trim, or why the trim has failed.
    BacklogEnd { partition: Partition, end: Result<Offset, ReadError> },
    /// The result of a search for a truncation `below` an offset. `read` returns the origins that the search used.
    TruncationChecked {
        partition: Partition,
        below: Offset,
        symptom: Symptom,
        found: Result<Offset, TruncationSearchError>,
        read: Origins,
    },
    /// The connections of a rejected partition are closed, so it can be rewound.
    ConnectionsClosed { partition: Partition },
    /// The log of a refused partition is ready to be served again.
    LossAccepted { partition: Partition, bounds: Bounds, skipped: std::ops::Range<Offset> },
    /// Attempts of a client are fenced, and were found in these places.
    Searched { client_id: ByteString, found: AttemptLocations },
    /// The attempt of a will has ended.
    WillPublished { of: ReceiverId, outcome: WillPublished },
    /// Nobody waits for the result any more.
    Nothing,
}

/// The running jobs. Their number is bounded by what starts them: one load, one commit, one read for each partition,
/// the catch-up reads, one for each client that attaches, subscribes or has left, [`DEAD_LETTERS_MAX`](
/// tidemill_core::queue::progress::dead_letters::DEAD_LETTERS_MAX) for each queue, one for each partition that moves
/// records, and one for each refused partition.
#[derive(Default)]
pub(super) struct Jobs {
    pub(super) running: FuturesUnordered<BoxFuture<'static, Job>>,
    tickets: u64,
}

impl Jobs {
    /// A number that no job of this group has had.
    pub(super) fn next_ticket(&mut self) -> u64 {
        self.tickets += 1;
        self.tickets
    }

    pub(super) fn push(&mut self, job: impl Future<Output = Job> + Send + 'static) {
        self.running.push(Box::pin(job));
    }

    /// Reads on at the head of a partition, after `pause`.
    pub(super) fn read(&mut self, partition: Partition, mut reader: Box<dyn LogReader>, pause: Duration) {
        self.push(async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            let event = reader.next().await;
            Job::Read { partition, reader, event }
        });
    }
}
