//! Subscriptions that are served from memory, and their announcement to peers.

use super::tables::{Entry, Receiver};
use super::{Links, Router};
use crate::mailbox::Mailbox;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::MutexGuard;
use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use tidemill_core::packet::{QoS, SubscriptionOptions};
use tidemill_core::routes::{LiveChanges, LiveClass, LiveRoute};
use tidemill_core::topic::{SharedFilter, TopicFilter};

/// A subscription that is served from memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveSubscription {
    pub filter: TopicFilter,
    pub options: SubscriptionOptions,
    pub identifier: Option<u32>,
    /// [`LiveClass::QosZeroOnly`] for a persistent session, whose other messages come from its owner.
    pub class: LiveClass,
    /// The client had a subscription to the same filter.
    pub replaces: bool,
}

/// What the peers were told.
#[derive(Debug, Default)]
pub(super) struct Announced {
    /// Number of local receivers of each route. A hash map would hold the lock while it resizes millions of entries.
    receivers: BTreeMap<LiveRoute, usize>,
    groups: HashMap<SharedFilter, LiveRoute>,
}

/// Changes to announce to the peers. Holds the lock until they are sent, so that peers see all changes in the same order.
struct Announcement<'a> {
    announced: MutexGuard<'a, Announced>,
    changes: LiveChanges,
    links: &'a Links,
}

impl Announcement<'_> {
    fn add(&mut self, filter: &TopicFilter, class: LiveClass) {
        let route = LiveRoute { filter: filter.clone(), class };
        *self.announced.receivers.entry(route.clone()).or_insert(0) += 1;
        // Also a route that was announced before: not all peers may know it yet.
        self.changes.added.push(route);
    }

    fn remove(&mut self, filter: &TopicFilter, class: LiveClass) {
        let route = LiveRoute { filter: filter.clone(), class };
        let Some(count) = self.announced.receivers.get_mut(&route) else { return };
        *count -= 1;
        if *count == 0 {
            self.announced.receivers.remove(&route);
            self.changes.removed.push(route);
        }
    }

    /// Completes when all reachable peers have applied the changes.
    fn send(self) -> BoxFuture<'static, ()> {
        if self.changes.is_empty() {
            return futures::future::ready(()).boxed();
        }
        self.links.exchange.announce_live(self.changes)
    }
}

impl Router {
    /// Adds receivers. Messages published on this broker reach them at once; the future completes when those of reachable
    /// peers do, which SUBACK waits for. Dropping the future only ends the wait.
    pub fn subscribe_live(
        &self,
        mailbox: &Arc<Mailbox>,
        subscriptions: Vec<LiveSubscription>,
    ) -> BoxFuture<'static, ()> {
        let mut announcement = self.announcement();
        for subscription in subscriptions {
            let LiveSubscription { filter, options, identifier, class, replaces } = subscription;
            let receiver = Receiver::new(Arc::clone(mailbox), options, identifier, class);
            if self.tables.insert(&filter, Entry::Local(receiver)) {
                self.metrics.add_subscriptions(1);
            }
            if let Some(announcement) = &mut announcement
                && !replaces
            {
                announcement.add(&filter, class);
            }
        }
        announcement.map_or_else(|| futures::future::ready(()).boxed(), Announcement::send)
    }

    /// Removes receivers. Each filter comes with the class that it was added with.
    pub fn unsubscribe_live(
        &self,
        mailbox: &Arc<Mailbox>,
        filters: &[(TopicFilter, SubscriptionOptions, LiveClass)],
    ) {
        let mut announcement = self.announcement();
        for (filter, options, class) in filters {
            let receiver = Receiver::new(Arc::clone(mailbox), *options, None, *class);
            if self.tables.remove(filter, &Entry::Local(receiver)) {
                self.metrics.add_subscriptions(-1);
                if let Some(announcement) = &mut announcement {
                    announcement.remove(filter, *class);
                }
            }
        }
        // UNSUBACK does not wait for the peers.
        drop(announcement.map(Announcement::send));
    }

    /// Tells the peers how many members these groups have here now. The future is as that of [`Self::subscribe_live`].
    pub fn announce_groups<'a>(
        &self,
        targets: impl IntoIterator<Item = &'a SharedFilter>,
    ) -> BoxFuture<'static, ()> {
        let Some(mut announcement) = self.announcement().filter(|_| self.is_in_cluster()) else {
            return futures::future::ready(()).boxed();
        };
        for target in targets {
            let route = LiveRoute::of_group(target, self.own_members(target));
            let former = announcement.announced.groups.remove(target);
            announcement.changes.removed.extend(former.filter(|former| Some(former) != route.as_ref()));
            announcement.announced.groups.extend(route.clone().map(|route| (target.clone(), route)));
            announcement.changes.added.extend(route);
        }
        announcement.send()
    }

    /// The clean sessions that have subscribed to one of `routes` above QoS 0, each once.
    #[must_use]
    pub fn reliable_receivers(&self, routes: &[LiveRoute]) -> Vec<Arc<Mailbox>> {
        let mut mailboxes = BTreeMap::new();
        for route in routes.iter().filter(|route| route.class == LiveClass::AnyQos) {
            self.tables.for_each_entry(&route.filter, |entry| {
                if let Entry::Local(receiver) = entry
                    && receiver.class == LiveClass::AnyQos
                    && receiver.qos > QoS::AtMostOnce
                {
                    mailboxes.insert(receiver.mailbox.id(), Arc::clone(&receiver.mailbox));
                }
            });
        }
        mailboxes.into_values().collect()
    }

    /// Adds a receiver of the broker itself, which is not announced to peers.
    pub fn subscribe_internal(
        &self,
        mailbox: &Arc<Mailbox>,
        filter: &TopicFilter,
        options: SubscriptionOptions,
    ) {
        let receiver = Receiver::new(Arc::clone(mailbox), options, None, LiveClass::AnyQos);
        self.tables.insert(filter, Entry::Local(receiver));
    }

    /// All live routes that this broker has announced, in order. They are read in slices, so subscriptions can
    /// change in the meantime.
    #[must_use]
    pub fn announced_live(&self) -> Vec<LiveRoute> {
        let Some(links) = self.links.get() else { return Vec::new() };
        const SLICE: usize = 1_024;
        let mut routes: Vec<LiveRoute> = Vec::new();
        loop {
            let after = routes.last().cloned().map_or(Bound::Unbounded, Bound::Excluded);
            routes.reserve(SLICE);
            let (announced, before) = (links.announced.lock(), routes.len());
            let slice = announced.receivers.range((after, Bound::Unbounded)).take(SLICE);
            routes.extend(slice.map(|(route, _)| route.clone()));
            if routes.len() < before + SLICE {
                return routes;
            }
            MutexGuard::unlock_fair(announced);
        }
    }

    /// Starts an announcement; `None` without peers.
    fn announcement(&self) -> Option<Announcement<'_>> {
        let links = self.links.get()?;
        Some(Announcement { announced: links.announced.lock(), changes: LiveChanges::default(), links })
    }
}
