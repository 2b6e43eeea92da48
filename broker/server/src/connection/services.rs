//! What all connections of a broker share.

use super::unfinished::UnfinishedPackets;
use crate::access::AccessControl;
use crate::mailbox::{MailboxContext, MailboxLimits};
use crate::metrics::Metrics;
use crate::registry::Registry;
use crate::router::Router;
use crate::stream_service::StreamService;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tidemill_cluster_api::OwnerSide;
use tidemill_cluster_api::Validity;
use tidemill_contract::config::{Config, Limits, Mqtt, SharedSubscriptions};
use tidemill_core::member::Member;
use tidemill_core::session::streams::stream_of;
use tidemill_core::topic::levels;
use tidemill_runtime::lifecycle::{Lifecycle, Phase};

use tidemill_core::session::inbound::PayloadFormat;

/// What all connections of a broker use.
#[derive(Debug)]
pub struct Services {
    pub own: Member,

    pub limits: Limits,
    /// `limits.maximumPacketBytes` or its default.
    pub packet_bytes_max: u32,
    pub(super) unfinished: Arc<UnfinishedPackets>,
    pub shared_subscriptions: SharedSubscriptions,
    pub mqtt: Mqtt,
    pub payload_format: PayloadFormat,
    pub max_expiry_secs: u32,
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

        let limits = Self::mailbox_limits(config);
        let metrics = router.metrics().clone();
        let membership = Arc::clone(&validity);
        let may_acknowledge = Box::new(move || membership.is_valid());
        Arc::new(Self {
            own,

            limits: config.limits.clone(),
            packet_bytes_max: config.maximum_packet_bytes(),
            unfinished: UnfinishedPackets::new(config),
            shared_subscriptions: config.shared_subscriptions.clone(),
            mqtt: config.mqtt.clone(),
            payload_format: if config.mqtt.check_payload_format {
                PayloadFormat::Checked
            } else {
                PayloadFormat::Trusted
            },
            max_expiry_secs: config.sessions.max_expiry_secs,
            validity,
            router,
            registry,
            owner: OwnerHandle(owner),
            streams,
            mailboxes: Arc::new(MailboxContext { limits, metrics: metrics.clone(), may_acknowledge }),
            metrics,
            lifecycle,
            short_of_memory: AtomicBool::new(false),
            gate,
        })
    }

    /// What a mailbox may hold.
    #[must_use]
    pub fn mailbox_limits(config: &Config) -> MailboxLimits {
        MailboxLimits {
            messages: usize::try_from(config.limits.mailbox_messages).unwrap_or(usize::MAX),
            bytes: usize::try_from(config.mailbox_bytes()).unwrap_or(usize::MAX),
        }
    }

    #[must_use]
    pub fn is_short_of_memory(&self) -> bool {
        self.short_of_memory.load(Ordering::Relaxed)
    }

    /// Whether a topic or filter has more levels than the config allows, which is counted.
    #[must_use]
    pub fn refuses_depth(&self, topic: &str) -> bool {
        let most = usize::from(self.limits.topic_levels);
        let is_too_deep = topic.len() >= most && levels(topic) > most;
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
