//! Passes changes of durable routes to the route exchange, in order.
//!
//! The routes of a large partition are set on a thread for blocking work, so that deliveries do not wait for them. The
//! routes of the previous owner stay valid meanwhile. Later changes wait, and so do their SUBACKs.

use super::Group;
use super::job::Job;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use std::collections::VecDeque;
use std::sync::Arc;
use tidemill_core::member::OwnerEpoch;
use tidemill_core::owner::effect::Ticket;
use tidemill_core::partition::Partition;
use tidemill_core::routes::AwaitedBrokers;
use tidemill_core::topic::TopicFilter;

/// Most routes of a partition that the task of the group sets itself.
const INLINE_ROUTES_MAX: usize = 1_000;

pub(super) enum RouteChange {
    Set { partition: Partition, epoch: OwnerEpoch, filters: Vec<TopicFilter> },
    Announce { ticket: Ticket, partition: Partition, filters: Vec<TopicFilter>, awaited: AwaitedBrokers },
    Withdraw { partition: Partition, filters: Vec<TopicFilter> },
}

#[derive(Default)]
pub(super) struct RouteChanges {
    /// Completes when the thread has set the routes.
    setting: Option<Shared<BoxFuture<'static, ()>>>,
    /// Bounded by the requests in progress and by the sessions that end.
    waiting: VecDeque<RouteChange>,
}

impl RouteChanges {
    /// Waits for the thread. Afterwards the partitions can be released.
    pub(super) async fn finish(&mut self) {
        if let Some(setting) = self.setting.take() {
            setting.await;
        }
    }
}

impl Group {
    pub(super) fn change_routes(&mut self, change: RouteChange) {
        self.routes.waiting.push_back(change);
        self.pass_route_changes();
    }

    pub(super) fn handle_routes_set(&mut self) {
        self.routes.setting = None;
        self.pass_route_changes();
    }

    fn pass_route_changes(&mut self) {
        while self.routes.setting.is_none()
            && let Some(change) = self.routes.waiting.pop_front()
        {
            match change {
                RouteChange::Set { partition, epoch, filters } => self.set_routes(partition, epoch, filters),
                RouteChange::Announce { ticket, partition, filters, awaited } => {
                    self.announce(ticket, partition, filters, awaited)
                }
                RouteChange::Withdraw { partition, filters } => self.withdraw(partition, filters),
            }
        }
    }

    fn set_routes(&mut self, partition: Partition, epoch: OwnerEpoch, filters: Vec<TopicFilter>) {
        if !self.parts.has_peers || filters.len() <= INLINE_ROUTES_MAX {
            return self.parts.route_exchange.set_partition_routes(partition, epoch, filters);
        }
        let exchange = Arc::clone(&self.parts.route_exchange);
        let thread =
            tokio::task::spawn_blocking(move || exchange.set_partition_routes(partition, epoch, filters));
        let setting = thread.map(|ended| {
            if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                std::panic::resume_unwind(panic);
            }
        });
        let setting = setting.boxed().shared();
        self.routes.setting = Some(setting.clone());
        self.jobs.push(setting.map(|()| Job::RoutesSet));
    }
}
