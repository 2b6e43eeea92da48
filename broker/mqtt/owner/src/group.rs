//! The task that owns all state of one partition group. The registry of connected clients needs only the Lease. The
//! queues also need the message log and the state store. Each asynchronous operation runs as a [`Job`].

mod alarm;
mod backlog_trim;
mod catch_up;
mod client_events;
mod commit;
mod dead_letter;
mod effects;
mod flow;
pub(crate) mod head;
mod inbox;
mod job;
mod load;
mod lost_end;
mod lost_state;
mod migrate;
mod moving;
pub(crate) mod origins;
mod pace;
mod partition_run;
mod rebuild;
mod recent;
mod rollback;
mod routes;
mod rules;
mod scan;
mod trim;
mod truncation;
mod unreadable;

pub(super) use inbox::{GroupHandle, ReplySender, Request};

use super::fence_search::FenceSearch;
use super::intent_search::IntentSearch;
use super::parts::OwnerParts;
use crate::metrics::Phase;
use crate::preparation::Claim;
use crate::stream_state::StreamWrites;
use alarm::Alarm;
use commit::CommitQueue;
use futures::StreamExt;
use inbox::Inbox;
use job::{Job, Jobs};
use partition_run::PartitionRun;
use rollback::Rollback;
use routes::RouteChanges;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::RandomState;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::attach::{OwnerError, OwnerNotice, OwnerRequest};
use tidemill_core::member::{Member, OwnerEpoch};
use tidemill_core::owner::attach::OldConnection;
use tidemill_core::owner::effect::Ticket;
use tidemill_core::owner::{Owner, OwnerCounts, OwnerLimits};
use tidemill_core::partition::{Partition, PartitionGroup, QueueKind};
use tidemill_core::time::Now;
use tidemill_runtime::health::Affected;
use tidemill_store::state::KEY_BYTES_MAX;
use tokio::sync::mpsc;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

/// How long a stopping group tries to store its last cursors. What is not stored is delivered again.
const LAST_COMMIT_WAIT: Duration = Duration::from_secs(1);

/// How long members of shared subscriptions keep their messages without a link to their host.
const LINK_WAIT: Duration = Duration::from_secs(2);

/// Most sessions that the task of a group frees itself when it ends.
const INLINE_SESSIONS_MAX: usize = 1_000;

/// Creates the task of a group and the handle to it. Nothing happens before [`Group::run`].
pub(super) fn prepare(
    parts: Arc<OwnerParts>,
    intent_search: Arc<IntentSearch>,
    fence_search: Arc<FenceSearch>,
    group: PartitionGroup,
    epoch: OwnerEpoch,
) -> (GroupHandle, Group) {
    let (handle, inbox) = inbox::open();
    let started = Instant::now();
    let rules = rules::Rules::new(&parts.queues);
    let limits = OwnerLimits {
        subscriptions: rules.current.subscriptions_max,
        key_bytes: KEY_BYTES_MAX,
        has_peers: parts.has_peers,
    };
    let now = Now { unix_ms: parts.context.now_ms(), monotonic_ms: 0 };
    let group = Group {
        owner: Owner::new(parts.partitioning, epoch, limits, &RandomState::new(), now),
        parts,
        rules,
        intent_search,
        fence_search,
        unlinked: BTreeMap::new(),
        group,
        started,
        runs: BTreeMap::new(),
        pacers: flow::Pacers::default(),
        qos_0_links: flow::Qos0Links::default(),
        is_damaged: false,
        rollback: Rollback::default(),
        answers: HashMap::new(),
        counted: OwnerCounts::default(),
        commits: CommitQueue::new(group),
        stream_writes: mpsc::channel(1).1,
        routes: RouteChanges::default(),
        jobs: Jobs::default(),
        publishing: client_events::Publishing::new(),
        inbox,
        end: None,
        has_more: false,
    };
    (handle, group)
}

/// Why a group ends.
#[derive(Debug)]
enum End {
    /// Told to stop; the sender reports when that is done.
    Stopped(Option<oneshot::Sender<()>>),
    /// Another owner has opened the group.
    Fenced,
    /// This broker's membership is not valid any more.
    Invalid,
}

/// One group being served.
pub(super) struct Group {
    parts: Arc<OwnerParts>,
    rules: rules::Rules,
    intent_search: Arc<IntentSearch>,
    fence_search: Arc<FenceSearch>,
    group: PartitionGroup,
    /// Makes all decisions; its effects are carried out in `effects`.
    owner: Owner<RandomState>,
    /// Its monotonic clock begins here.
    started: Instant,
    /// What is read of each partition; empty until the state is loaded.
    runs: BTreeMap<Partition, PartitionRun>,
    pacers: flow::Pacers,
    qos_0_links: flow::Qos0Links,
    /// The state cannot be read.
    is_damaged: bool,
    rollback: Rollback,
    /// Where the answers to requests under way go.
    answers: HashMap<Ticket, ReplySender>,
    /// The numbers of clients and sessions that the metrics have.
    counted: OwnerCounts,
    /// Hosts of members of shared subscriptions that have no link, and since when.
    unlinked: BTreeMap<Member, Instant>,
    commits: CommitQueue,
    /// Closed until the group is open. Its streams end when it closes again.
    stream_writes: mpsc::Receiver<StreamWrites>,
    routes: RouteChanges,
    jobs: Jobs,
    publishing: client_events::Publishing,
    inbox: Inbox,
    end: Option<End>,
    /// A step stopped at its bound with work left: continue without waiting.
    has_more: bool,
}

impl Group {
    /// Serves the group until it is told to stop, is fenced, or this broker may not act any more.
    pub(super) async fn run(mut self, prepared: Option<Claim>) {
        debug!(group = self.group.0, epoch = self.owner.epoch().0, "owner started");
        self.parts.metrics.groups.inc();
        self.report("the state is loading".to_owned());
        self.start_loading(Duration::ZERO, prepared);
        let mut alarm = Alarm::new();
        while self.end.is_none() {
            tokio::select! {
                stopped = &mut self.inbox.stop => self.end = Some(End::Stopped(stopped.ok())),
                Some(request) = self.inbox.requests.recv() => self.handle_request(request),
                notices = self.inbox.notices.take() => self.handle_notices(notices),
                Some(job) = self.jobs.running.next() => self.handle_job(job),
                Some(client_id) = self.publishing.next(), if !self.publishing.is_empty() => {
                    self.finish_client_events(client_id);
                }
                Some(writes) = self.stream_writes.recv() => self.commits.write_for_stream(writes),
                () = alarm.ring() => self.handle_tick(),
                () = tokio::task::yield_now(), if self.has_more => {}
            }
            self.settle();
            alarm.set(self.next_look());
        }
        self.finish().await;
    }

    /// Continues reading and serving after an input, carries out its effects, and starts a commit if one is due.
    fn settle(&mut self) {
        self.has_more = false;
        if self.end.is_none() && !self.parts.validity.is_valid() {
            self.end = Some(End::Invalid);
        }
        if self.end.is_some() {
            return;
        }
        self.follow_rules();
        self.inbox.notices.set_commit_scheduled(false);
        self.take_notices();
        self.end_reattachment();
        self.process_heads();
        self.catch_up();
        self.copy_queues();
        self.pace_publishers();
        self.publish_dead_letters();
        self.publish_client_events();
        self.owner.send_deliveries();
        self.carry_out();
        self.start_commit();
        self.inbox.notices.set_commit_scheduled(self.commits.is_scheduled());
    }

    fn handle_request(&mut self, request: Request) {
        self.follow_rules();
        // What a host reported before its request applies first.
        self.take_notices();
        let now = self.now();
        match request {
            // A connection that is gone must not take over the one that its client may have now.
            Request::OfHost(OwnerRequest::Attach(_), answer) if answer.is_closed() => {}
            Request::OfHost(request, answer) => {
                if let OwnerRequest::Reattach { host, attachments } = &request {
                    if !self.check_reattach(host, attachments) {
                        // The host retries without the closed connections.
                        return drop(answer.send(Err(OwnerError::Unavailable)));
                    }
                    self.owner.handle_link(host, self.parts.hosts.link(host));
                }
                let ticket = Ticket(self.jobs.next_ticket());
                self.answers.insert(ticket, answer);
                self.owner.handle_request(ticket, request, now);
                self.carry_out();
            }
            // The receiver may have given up.
            Request::Visit(visit) => visit(&mut self.owner, now),
            Request::ListSessions(query, answer) => {
                drop(answer.send(self.owner.list_sessions(&query, now.unix_ms)));
            }
            Request::ShowSession(client_id, answer) => {
                drop(answer.send(self.owner.show_session(&client_id, now.unix_ms)));
            }
            Request::ListGroups(query, answer) => {
                drop(answer.send(self.owner.list_groups(&query, now.unix_ms)))
            }
            Request::Snapshot(partition, kind, name, answer) => {
                let log = self.runs.get(&partition).map(|run| Arc::clone(&run.log));
                let queue = self.owner.snapshot(partition, kind, &name, now.unix_ms);
                drop(answer.send(queue.map(|queue| queue.zip(log))));
            }
            Request::LargestBacklogs(count, answer) => {
                let largest = self.owner.partitions().flat_map(|owned| {
                    [QueueKind::Session, QueueKind::SharedGroup]
                        .into_iter()
                        .flat_map(|kind| owned.queues.largest_backlogs(Some(kind), count))
                });
                drop(answer.send(Ok(largest.collect())));
            }
            Request::Backlog(answer) => {
                let _ = answer.send(Ok(self.owner.partitions().map(|owned| owned.queues.backlog()).sum()));
            }
            Request::Commit(scan, committed) => self.commits.commit_for_backup(scan, committed),
            Request::ListRefused(answer) => drop(answer.send(Ok(self.refused_partitions()))),
            Request::AcceptLoss(partition, answer) => drop(answer.send(self.accept_loss(partition))),
        }
    }

    fn take_notices(&mut self) {
        self.handle_notices(self.inbox.notices.take_now());
    }

    fn handle_notices(&mut self, notices: Vec<OwnerNotice>) {
        if notices.is_empty() {
            return;
        }
        let now = self.now();
        for notice in notices {
            self.owner.handle_notice(notice, now);
        }
        self.carry_out();
    }

    fn handle_job(&mut self, job: Job) {
        match job {
            Job::Loaded(loaded) => self.handle_loaded(loaded),
            Job::TakenOver { client_id, ticket, host, is_closed } => {
                // The old connection's host reported its end, and what it had in flight, before it answered.
                self.take_notices();
                let is_lost = !is_closed || self.parts.context.is_dead(host.incarnation);
                let old = if is_lost { OldConnection::Lost } else { OldConnection::Closed };
                let now = self.now();
                self.owner.handle_taken_over(&client_id, ticket, old, now);
            }
            Job::Read { partition, reader, event } => self.handle_read(partition, reader, event),
            Job::MayRead { partition, permit } => self.handle_read_permit(partition, permit),
            Job::CaughtUp { partition, ticket, result } => self.handle_caught_up(partition, ticket, *result),
            Job::LogEnd { ticket, end } => self.owner.handle_log_end(ticket, end),
            Job::Routed { ticket, is_routed } => {
                self.parts.metrics.gates_closed.inc_by(u64::from(!is_routed));
                self.owner.handle_routed(ticket, is_routed);
            }
            Job::Committed { writer, commit, outcome } => self.handle_commit_outcome(writer, commit, outcome),
            Job::Trimmed { partition, result } => self.handle_trimmed(partition, result),
            Job::DeadLettered { partition, queue, offset, outcome } => {
                self.handle_dead_letter_stored(partition, &queue, offset, outcome);
            }
            Job::MayMove { partition, ticket, plan } => self.start_pass(partition, ticket, plan),
            Job::Moved { partition, ticket, step } => self.handle_moved(partition, ticket, step),
            Job::BacklogEnd { partition, end } => self.handle_backlog_end(partition, end),
            Job::TruncationChecked { partition, below, symptom, found, read } => {
                self.handle_truncation_checked(partition, below, symptom, found, read);
            }
            Job::ConnectionsClosed { partition } => self.rewind(partition),
            Job::LossAccepted { partition, bounds, skipped } => {
                self.handle_loss_accepted(partition, bounds, skipped)
            }
            Job::Searched { client_id, found } => self.owner.handle_searched(&client_id, &found, self.now()),
            Job::WillPublished { of, outcome } => self.owner.handle_will_published(&of, outcome, self.now()),
            Job::RoutesSet => self.handle_routes_set(),
            Job::LinkChecked => self.qos_0_links.is_waiting = false,
            Job::Nothing => {}
        }
        self.carry_out();
    }

    fn handle_tick(&mut self) {
        self.follow_rules();
        self.take_notices();
        let now = self.now();
        let is_dead = |host: &&Member| self.parts.context.is_dead(host.incarnation);
        let dead: BTreeSet<Member> = self.owner.hosts().into_iter().filter(is_dead).cloned().collect();
        self.owner.handle_dead_hosts(&dead, now);
        self.owner.handle_living(|host| !self.parts.context.is_dead(host));
        self.drop_unlinked_members(now);
        self.owner.handle_timeout(now);
        self.carry_out();
        self.accept_lost_topics();
        self.scan_queues();
        self.report_drops(now.unix_ms);
        self.plan_trims();
    }

    fn drop_unlinked_members(&mut self, now: Now) {
        let unlinked =
            self.owner.member_hosts().into_iter().filter(|host| !self.parts.context.is_linked(host));
        self.unlinked = unlinked
            .map(|host| (host.clone(), self.unlinked.get(host).copied().unwrap_or_else(Instant::now)))
            .collect();
        let overdue = self.unlinked.iter().filter(|(_, since)| since.elapsed() >= LINK_WAIT);
        self.owner.handle_unreachable_hosts(&overdue.map(|(host, _)| host.clone()).collect(), now);
    }

    /// Lets new connections in when every member has re-attached its own, or after a bound.
    fn end_reattachment(&mut self) {
        if !self.owner.is_reattaching() {
            return;
        }
        let awaited = self.parts.context.awaited_members();
        let now = self.now();
        if let Some(missing) = self.owner.handle_members(&awaited, now).filter(|missing| *missing > 0) {
            info!(group = self.group.0, missing, "some brokers did not re-attach their connections in time");
        }
        self.carry_out();
    }

    fn now(&self) -> Now {
        let monotonic_ms = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        Now { unix_ms: self.parts.context.now_ms(), monotonic_ms }
    }

    fn partition_count(&self) -> usize {
        self.parts.partitioning.partitions_of(self.group).count()
    }

    /// Ends the group: nothing is acknowledged from here on. Whoever waits learns it when its answer is dropped.
    async fn finish(mut self) {
        let end = self.end.take();
        self.answers.clear();
        self.stream_writes.close();
        self.commits.drop_waiters();
        if matches!(end, Some(End::Stopped(_))) {
            let started = Instant::now();
            self.take_notices();
            if self.parts.context.is_cluster_stopping() {
                self.owner.events.handle_cluster_shutdown(self.parts.context.now_ms());
            }
            // With stored cursors, less is delivered again. The next owner fences this one in any case.
            let last = tokio::time::timeout(LAST_COMMIT_WAIT, self.commit_last());
            if last.await.is_err() {
                warn!(
                    group = self.group.0,
                    "timed out storing the final cursors; some messages will be redelivered"
                );
            }
            self.parts.metrics.hand_over.observe(Phase::Stop, started);
        }
        self.close_after_loss().await;
        self.routes.finish().await;
        for (partition, run) in &self.runs {
            run.forget(&self.parts.metrics);
            self.parts.route_exchange.release_partition(*partition);
        }
        let refused = self.owner.partitions().filter(|owned| owned.is_refused()).count();
        let refused = if self.is_damaged { self.partition_count() } else { refused };
        self.parts.metrics.partitions_refused.sub(i64::try_from(refused).unwrap_or(i64::MAX));
        self.parts.metrics.count_clients(self.counted, OwnerCounts::default());
        self.parts.metrics.groups.dec();
        self.parts.troubles.end(Affected::Group(self.group));
        for partition in self.parts.partitioning.partitions_of(self.group) {
            self.parts.troubles.end(Affected::Partition(partition));
        }
        match end {
            Some(End::Stopped(stopped)) => {
                debug!(group = self.group.0, "owner stopped");
                // The receiver may have been dropped.
                stopped.map(|stopped| stopped.send(()));
            }
            Some(End::Fenced) => {
                error!(
                    group = self.group.0,
                    epoch = self.owner.epoch().0,
                    "owner was fenced by another owner"
                );
                self.parts.metrics.fenced.inc();
                self.parts.context.fenced(self.group);
            }
            Some(End::Invalid) | None => {
                warn!(group = self.group.0, "owner stopped: this broker's cluster membership is not valid");
            }
        }
        if self.counted.sessions > INLINE_SESSIONS_MAX {
            // Freeing many sessions here would delay the task that releases the lease.
            let owner = self.owner;
            tokio::task::spawn_blocking(move || drop(owner));
        }
    }
}
