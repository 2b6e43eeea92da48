//! What all connections of a broker share.

use super::Settings;
use super::backlogs::Backlogs;
use super::read_ahead;
use super::tenancy::{close_unguarded, detect_moves};
use super::unfinished::UnfinishedPackets;
use crate::mailbox::{BacklogControl, MailboxContext, MailboxLimits};
use crate::registry::Registry;
use crate::router::Router;
use crate::stream_service::StreamService;
use parking_lot::RwLock;
use std::fmt;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use tidemill_auth::access::AccessControl;
use tidemill_auth::quota::ClusterUsage;
use tidemill_cluster_api::OwnerSide;
use tidemill_cluster_api::Validity;
use tidemill_contract::config::Config;
use tidemill_core::member::Member;
use tidemill_core::session::streams::stream_of;
use tidemill_core::tenant::{self, Tenant};
use tidemill_core::topic::levels;
use tidemill_metrics::Metrics;
use tidemill_runtime::lifecycle::{Lifecycle, Phase};
use tidemill_runtime::memory::{budget, scaled};
use tokio::sync::Semaphore;

/// What all connections of a broker use.
#[derive(Debug)]
pub struct Services {
    pub own: Member,

    settings: RwLock<Arc<Settings>>,
    /// `limits.topicLevels`, for callers without a snapshot of the settings.
    topic_levels: AtomicU8,
    /// `limits.maximumPacketBytes` or its default.
    pub packet_bytes_max: u32,
    pub(super) unfinished: Arc<UnfinishedPackets>,
    /// The bytes that paused connections may read ahead.
    pub(super) read_ahead: Arc<Semaphore>,
    backlogs: Arc<Backlogs>,
    pub validity: Arc<Validity>,
    pub router: Arc<Router>,
    pub registry: Arc<Registry>,
    pub owner: OwnerHandle,
    pub streams: Arc<dyn StreamService>,

    pub mailboxes: Arc<MailboxContext>,
    pub metrics: Metrics,
    pub lifecycle: Lifecycle,
    /// Set while the process is above its watermark.
    pub short_of_memory: AtomicBool,
    pub gate: Arc<AccessControl>,
    /// Set before the listeners start.
    pub cluster_usage: OnceLock<Box<dyn ClusterUsage>>,
    /// The name and the URL of each bound listener.
    pub listener_urls: OnceLock<Vec<(String, String)>>,
}

/// The owners of all sessions, as this broker reaches them.
#[derive(Clone)]
pub struct OwnerHandle(pub Arc<dyn OwnerSide>);

impl fmt::Debug for OwnerHandle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("OwnerHandle")
    }
}

impl std::ops::Deref for OwnerHandle {
    type Target = dyn OwnerSide;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

/// What [`Services`] needs besides the config.
pub struct ServiceParts {
    pub lifecycle: Lifecycle,
    pub own: Member,
    pub validity: Arc<Validity>,
    pub router: Arc<Router>,
    pub registry: Arc<Registry>,

    pub owner: Arc<dyn OwnerSide>,
    pub streams: Arc<dyn StreamService>,
    pub gate: Arc<AccessControl>,
}

impl Services {
    /// Builds the services with the limits of `config`.
    #[must_use]
    pub fn new(config: &Config, parts: ServiceParts) -> Arc<Self> {
        let ServiceParts { lifecycle, own, validity, router, registry, owner, streams, gate } = parts;

        let limits = MailboxLimits::of(config).into();
        let metrics = router.metrics().clone();
        let membership = Arc::clone(&validity);
        let may_acknowledge = Box::new(move || membership.is_valid());
        let backlogs = Backlogs::new(&registry, router.flow());
        let control = Some(Arc::clone(&backlogs) as _);
        detect_moves(gate.tenants(), Arc::downgrade(&registry));
        let connections = Arc::downgrade(&registry);
        gate.tenants().on_first_use(move || {
            connections
                .upgrade()
                .iter()
                .flat_map(|registry| registry.all())
                .for_each(|client| close_unguarded(&client.mailbox));
        });
        let services = Arc::new(Self {
            own,

            settings: RwLock::new(Settings::new(config)),
            topic_levels: config.limits.topic_levels.into(),
            packet_bytes_max: config.maximum_packet_bytes(),
            unfinished: UnfinishedPackets::new(config),
            read_ahead: Arc::new(Semaphore::new(scaled(read_ahead::TOTAL_BYTES_MAX))),
            backlogs,
            validity,
            router,
            registry,
            owner: OwnerHandle(owner),
            streams,
            mailboxes: Arc::new(MailboxContext {
                limits,
                metrics: metrics.clone(),
                control,
                may_acknowledge,
            }),
            metrics,
            lifecycle,
            short_of_memory: AtomicBool::new(false),
            cluster_usage: OnceLock::new(),
            listener_urls: OnceLock::new(),
            gate,
        });
        services.configure_backlogs(config);
        services
    }

    fn configure_backlogs(&self, config: &Config) {
        let budget = budget(config.limits.memory_bytes);
        self.backlogs.set_budget(budget);
        self.router.set_retained_bytes(config.limits.retained_bytes_within(budget));
        self.router.flow().set_delay_ms(config.limits.publisher_delay_ms());
    }

    /// Frees the largest mailboxes if the process is near its memory budget.
    pub fn check_memory(&self) {
        self.backlogs.check_memory(&self.mailboxes.limits);
    }

    /// The newest live settings. This takes a lock, so a connection keeps the result.
    #[must_use]
    pub fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.read())
    }

    /// Applies the live settings of `config` to connections, mailboxes and the router.
    pub fn configure(&self, config: &Config) {
        self.topic_levels.store(config.limits.topic_levels, Ordering::Relaxed);
        self.unfinished.configure(config);
        self.gate.tenants().configure(&config.tenants);
        self.mailboxes.limits.set(MailboxLimits::of(config));
        self.router.configure_groups(config);
        self.configure_backlogs(config);
        let previous = std::mem::replace(&mut *self.settings.write(), Settings::new(config));
        previous.is_outdated.store(true, Ordering::Release);
        // Other connections notice the change before they handle their next packet.
        if previous.shared_subscriptions != config.shared_subscriptions {
            self.registry.wake_members();
        }
    }

    #[must_use]
    pub fn is_short_of_memory(&self) -> bool {
        self.short_of_memory.load(Ordering::Relaxed)
    }

    /// Whether a topic or filter has more levels than the config allows, which is counted.
    #[must_use]
    pub fn refuses_depth(&self, topic: &str) -> bool {
        let most = usize::from(self.topic_levels.load(Ordering::Relaxed));
        let is_too_deep = topic.len() >= most && levels(tenant::unprefixed(topic)) > most;
        if is_too_deep {
            self.metrics.access().count_too_deep();
        }
        is_too_deep
    }

    /// Whether a topic or filter is `$stream/NAME` or below it, and there is such a stream.
    #[must_use]
    pub fn names_stream(&self, topic: &str) -> bool {
        stream_of(topic).is_some_and(|name| self.streams.definition(name).is_some())
    }

    /// The filters of a stream that capture client events.
    #[must_use]
    pub fn event_filters_of_stream(&self, stream: &str) -> Vec<String> {
        let definition = self.gate.has_client_events().then(|| self.streams.definition(stream)).flatten();
        definition
            .iter()
            .flat_map(|it| &it.filters)
            .filter(|filter| self.gate.reserves(filter))
            .cloned()
            .collect()
    }

    /// `None` if the stream does not exist or has no tenant.
    #[must_use]
    pub fn tenant_of_stream(&self, stream: &str) -> Option<Tenant> {
        self.streams.definition(stream)?.tenant.as_deref().map(Tenant::new)
    }

    /// Whether nobody may publish to a topic. The queue of a session would pass it off as a message of the stream that it names.
    #[must_use]
    pub fn refuses_topic(&self, topic: &str) -> bool {
        self.refuses_depth(topic) || self.names_stream(topic)
    }

    /// Whether the broker is stopping: no more clients are accepted.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.lifecycle.phase() >= Phase::Closing
    }
}
