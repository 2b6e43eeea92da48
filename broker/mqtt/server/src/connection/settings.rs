//! The live settings of connections. Each connection refers to an immutable snapshot, so reading a setting takes no lock.

use super::Connection;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tidemill_contract::bridges::Bridge;
use tidemill_contract::config::{Config, Limits, Mqtt, SharedSubscriptions};
use tidemill_core::session::inbound::PayloadFormat;

/// One version of the live settings.
#[derive(Debug)]
pub struct Settings {
    pub limits: Limits,
    pub shared_subscriptions: SharedSubscriptions,
    pub mqtt: Mqtt,
    pub payload_format: PayloadFormat,
    pub max_expiry_secs: u32,
    pub(super) dead_letter_topic: String,
    /// The client IDs of the configured bridges. No client may connect with one of them.
    pub(super) reserved_client_ids: Vec<String>,
    /// Set when a newer version exists.
    pub(super) is_outdated: AtomicBool,
}

impl Settings {
    pub(super) fn new(config: &Config) -> Arc<Self> {
        Arc::new(Self {
            limits: config.limits.clone(),
            shared_subscriptions: config.shared_subscriptions.clone(),
            mqtt: config.mqtt.clone(),
            payload_format: if config.mqtt.check_payload_format {
                PayloadFormat::Checked
            } else {
                PayloadFormat::Trusted
            },
            max_expiry_secs: config.sessions.max_expiry_secs,
            dead_letter_topic: config.sessions.queue.dead_letter_topic.clone(),
            reserved_client_ids: config.bridges.iter().map(Bridge::client_id).collect(),
            is_outdated: AtomicBool::new(false),
        })
    }
}

impl Connection {
    /// Switches to the newest settings. The terms of the CONNACK and the in-flight window stay.
    #[inline]
    pub(super) fn follow_settings(&mut self) {
        // A SUBSCRIBE completes under the limit against which it was checked.
        if self.settings.is_outdated.load(Ordering::Acquire) && !self.work.is_under_way() {
            self.replace_settings();
        }
    }

    #[cold]
    fn replace_settings(&mut self) {
        self.settings = self.services.settings();
        self.inbound.set_payload_format(self.settings.payload_format);
        self.registered.subscriptions().set_maximum(self.settings.limits.subscriptions);
        self.update_memberships();
    }
}
