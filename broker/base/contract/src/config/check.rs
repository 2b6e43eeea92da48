//! Checks that the types of the keys do not make.

mod access;
mod addresses;

use super::{Config, Coordination, Durability, Store};
use crate::streams::is_stream_name;
pub(super) use addresses::is_host_and_port;
use std::borrow::Cow;

/// A config that parses but is not valid. Each message names the key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A number is too small or too large.
    #[error("{key} is {value}, but must be {allowed}")]
    OutOfRange {
        /// The key as written in the file.
        key: &'static str,
        /// The value in the file.
        value: u64,
        /// The allowed values, in words.
        allowed: &'static str,
    },
    /// A key that another one requires is missing.
    #[error("{key} is missing: {reason}")]
    Missing {
        /// The key as written in the file.
        key: &'static str,
        /// Why it is needed.
        reason: &'static str,
    },
    /// A key is not valid as it is, or not together with another one.
    #[error("{key}: {reason}")]
    Conflict {
        /// The key as written in the file.
        key: Cow<'static, str>,
        /// Why it is not valid.
        reason: &'static str,
    },
    /// An address that is not `host:port`.
    #[error("{key} is '{value}', but must be host:port with an IP address")]
    Address {
        /// The key as written in the file.
        key: String,
        /// The value in the file.
        value: String,
    },
    /// A name is not valid.
    #[error("{key} is '{value}', but must be {allowed}")]
    Name {
        /// The key as written in the file.
        key: Cow<'static, str>,
        /// The value in the file.
        value: String,
        /// The allowed values, in words.
        allowed: &'static str,
    },
    /// A time of the Kafka client is too short or too long.
    #[error("{key} is '{value}', but must be {least} to {most} milliseconds")]
    Milliseconds {
        /// The key as written in the file.
        key: String,
        /// The value in the file.
        value: String,
        /// The shortest allowed time.
        least: u32,
        /// The longest allowed time.
        most: u32,
    },
    /// The buffer of a bridge has no partitions, or more than the session message log.
    #[error(
        "buffer.partitions is {value}, but must be 1 to {most}, the partition count of the session message log"
    )]
    BufferPartitions {
        /// The value in the file.
        value: u16,
        /// The maximum.
        most: u16,
    },
    /// Two names or addresses are the same and must differ.
    #[error("{key} is '{value}', the same as {other}; they must differ")]
    Same {
        /// The key as written in the file.
        key: String,
        /// The other key.
        other: String,
        /// The value of both.
        value: String,
    },
    /// A listener is reachable from other machines, and the config does not say who may connect.
    #[error(
        "{key} is {address}, which accepts remote clients without authentication{cause}: configure auth, or set \
         auth.anonymous (--allow-anonymous)"
    )]
    OpenListener {
        /// The key as written in the file.
        key: String,
        /// The address of the listener.
        address: String,
        /// The proxy setting that exposes the listener, as a part of the message. Can be empty.
        cause: &'static str,
    },
    /// An error in an entry of a list.
    #[error("{parent}.{error}")]
    Within {
        /// The entry, such as `bridges[backend]`.
        parent: String,
        /// The error, with a key that is relative to the entry.
        error: Box<ConfigError>,
    },
}

impl ConfigError {
    pub(crate) fn within(self, parent: String) -> Self {
        Self::Within { parent, error: Box::new(self) }
    }
}

impl Config {
    /// Checks ranges, keys that depend on each other, and that the broker is not open by accident.
    ///
    /// # Errors
    ///
    /// The first [`ConfigError`]. The broker must not start with such a config.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.check_one_store()?;
        self.check_partitioning()?;
        if let Some(threads) = self.threads {
            range("threads", u64::from(threads), 1..=1_024, "1 to 1024")?;
        }
        self.check_embedded()?;
        self.shared_subscriptions.check()?;
        crate::streams::check_all(&self.streams, self.partition_count())?;
        if self.streams_file.is_some() && !self.streams.is_empty() {
            return Err(conflict("streamsFile", "cannot be combined with streams"));
        }
        self.check_limits()?;
        self.check_tenants()?;
        self.sessions.check()?;
        self.check_mqtt()?;
        self.check_names()?;
        self.check_store()?;
        self.check_bridges()?;
        self.check_membership()?;
        self.drain.check()?;
        self.diagnostics.check()?;
        self.tracing.check()?;
        self.backup.as_ref().map_or(Ok(()), super::Backup::check)?;
        self.check_paths()?;
        self.check_addresses()?;
        self.check_access()
    }

    /// Whether several brokers can use the configured store at the same time.
    #[must_use]
    pub fn has_shared_store(&self) -> bool {
        !matches!(self.store(), Store::Embedded(_))
    }

    /// Partitions of the log.
    #[must_use]
    pub fn partition_count(&self) -> u16 {
        self.store().partition_count()
    }

    /// Partition groups of the log.
    #[must_use]
    pub fn group_count(&self) -> u16 {
        self.store().group_count()
    }

    /// `limits.maximumPacketBytes` or its default. Kafka rejects records above about 1 MiB unless it is configured otherwise.
    #[must_use]
    pub fn maximum_packet_bytes(&self) -> u32 {
        self.limits.maximum_packet_bytes.unwrap_or(if self.has_shared_store() { 1 << 20 } else { 16 << 20 })
    }

    /// `limits.mailboxBytes` or its default, without regard to the limit of a container.
    #[must_use]
    pub fn mailbox_bytes(&self) -> u32 {
        self.limits.mailbox_bytes_within(self.limits.memory_bytes)
    }

    fn check_partitioning(&self) -> Result<(), ConfigError> {
        let (partitions, groups) = (self.partition_count(), self.group_count());
        let (partitions_key, groups_key, groups_allowed) = match self.store() {
            Store::Embedded(_) => {
                ("embedded.partitions", "embedded.partitionGroups", "1 to embedded.partitions")
            }
            Store::Kafka(_) => ("kafka.partitions", "kafka.partitionGroups", "1 to kafka.partitions"),
            Store::Valkey(_) => ("valkey.partitions", "valkey.partitionGroups", "1 to valkey.partitions"),
            Store::Postgres(_) => {
                ("postgres.partitions", "postgres.partitionGroups", "1 to postgres.partitions")
            }
            Store::Hbase(_) => ("hbase.partitions", "hbase.partitionGroups", "1 to hbase.partitions"),
        };
        range(partitions_key, u64::from(partitions), 1..=64, "1 to 64")?;
        range(groups_key, u64::from(groups), 1..=u64::from(partitions), groups_allowed)
    }

    fn check_embedded(&self) -> Result<(), ConfigError> {
        let Some(embedded) = &self.embedded else { return Ok(()) };
        let Some(interval) = embedded.sync_interval_ms else { return Ok(()) };
        if embedded.durability != Durability::Interval {
            let reason = "requires embedded.durability: interval";
            return Err(conflict("embedded.syncIntervalMs", reason));
        }
        range("embedded.syncIntervalMs", u64::from(interval), 1..=60_000, "1 to 60000")
    }

    fn check_limits(&self) -> Result<(), ConfigError> {
        let limits = &self.limits;
        let packet = u64::from(self.maximum_packet_bytes());
        range("limits.maximumPacketBytes", packet, 128..=268_435_455, "128 to 268435455")?;
        if self.kafka.is_some() {
            let allowed = "128 to 103809024 with kafka, because Kafka rejects requests above 100 MiB";
            range("limits.maximumPacketBytes", packet, 128..=PACKET_BYTES_MAX_KAFKA, allowed)?;
        }
        if self.store().is_database() {
            let allowed = "128 to 8388608 with valkey, postgres or hbase";
            range("limits.maximumPacketBytes", packet, 128..=PACKET_BYTES_MAX_DATABASE, allowed)?;
        }
        for (key, value) in
            [("limits.receiveMaximum", limits.receive_maximum), ("limits.inFlight", limits.in_flight)]
        {
            range(key, u64::from(value), 1..=65_535, "1 to 65535")?;
        }
        for (key, value) in [
            ("limits.connections", limits.connections),
            ("limits.mailboxMessages", limits.mailbox_messages.unwrap_or(1)),
            ("limits.mailboxBytes", limits.mailbox_bytes.unwrap_or(1)),
            ("limits.subscriptions", limits.subscriptions),
            ("limits.pendingConnections", limits.pending_connections),
            ("limits.connectionsPerSecond", limits.connections_per_second.unwrap_or(1)),
            ("limits.publishesPerSecond", limits.publishes_per_second.unwrap_or(1)),
            ("limits.publishBytesPerSecond", limits.publish_bytes_per_second.unwrap_or(1)),
        ] {
            range(key, u64::from(value), 1..=u64::from(u32::MAX), "at least 1")?;
        }
        range("limits.topicLevels", u64::from(limits.topic_levels), 1..=128, "1 to 128")?;
        range(
            "limits.memoryBytes",
            limits.memory_bytes.unwrap_or(u64::MAX),
            1 << 20..=u64::MAX,
            "at least 1048576",
        )?;
        range("limits.publisherDelayMs", limits.publisher_delay_ms().into(), 0..=3_600_000, "0 to 3600000")?;
        range("limits.retainedBytes", limits.retained_bytes.unwrap_or(1), 1..=u64::MAX, "at least 1")
    }

    fn check_mqtt(&self) -> Result<(), ConfigError> {
        if let Some(secs) = self.mqtt.maximum_keep_alive_secs {
            range("mqtt.maximumKeepAliveSecs", u64::from(secs), 1..=65_535, "1 to 65535")?;
        }
        range("mqtt.sysIntervalSecs", u64::from(self.mqtt.sys_interval_secs), 0..=86_400, "0 to 86400")?;
        if let Some(text) = &self.mqtt.response_information
            && (text.is_empty() || text.len() > RESPONSE_INFORMATION_BYTES_MAX || text.contains('\0'))
        {
            return Err(conflict(
                "mqtt.responseInformation",
                "must be 1 to 1024 bytes and must not contain U+0000",
            ));
        }
        Ok(())
    }

    /// Names end up in leases, topics of Kafka, certificates and paths.
    fn check_names(&self) -> Result<(), ConfigError> {
        let names = [("member", self.member.as_deref()), ("cluster", Some(&*self.cluster.0))];
        for (key, name) in names {
            let Some(name) = name else { continue };
            let (is_allowed, allowed) = match self.coordination {
                Coordination::Local => (is_plain_name(name), PLAIN_NAME),
                Coordination::Kubernetes => (is_stream_name(name), DNS_NAME),
            };
            if !is_allowed {
                return Err(invalid_name(key, name, allowed));
            }
        }
        Ok(())
    }

    fn check_paths(&self) -> Result<(), ConfigError> {
        if self.data.directory.as_os_str().is_empty() {
            let reason = "the broker stores durable data in this directory";
            return Err(missing("data.directory", reason));
        }
        if self.data.directory.starts_with("~") {
            return Err(conflict("data.directory", "~ is not expanded; use the full path"));
        }
        let Some(tls) = self.peers.as_ref().map(|peers| &peers.tls) else { return Ok(()) };
        for (key, file) in [
            ("peers.tls.caFile", &tls.ca_file),
            ("peers.tls.certificateFile", &tls.certificate_file),
            ("peers.tls.keyFile", &tls.key_file),
        ] {
            if file.as_os_str().is_empty() {
                return Err(missing(key, "connections between brokers require mutual TLS"));
            }
        }
        Ok(())
    }

    fn check_membership(&self) -> Result<(), ConfigError> {
        if self.coordination == Coordination::Kubernetes {
            if !self.has_shared_store() {
                return Err(missing(
                    "kafka",
                    "coordination: kubernetes requires a message log that all brokers share; \
                             set one of kafka, postgres, valkey and hbase",
                ));
            }
            if self.peers.is_none() {
                return Err(missing(
                    "peers",
                    "coordination: kubernetes requires connections between brokers",
                ));
            }
        }
        let membership = &self.membership;
        if let Some(limit) = membership.hold_limit_secs {
            range("membership.holdLimitSecs", u64::from(limit), 30..=3_600, "30 to 3600")?;
            if membership.lease_duration_secs.is_some_and(|duration| limit < duration) {
                return Err(conflict(
                    "membership.holdLimitSecs",
                    "must be at least membership.leaseDurationSecs",
                ));
            }
        }
        if let (Some(renew), Some(stop), Some(duration)) =
            (membership.renew_interval_secs, membership.stop_after_secs, membership.lease_duration_secs)
        {
            if renew == 0 || stop <= renew.saturating_mul(2) || duration.saturating_sub(3) < stop {
                return Err(conflict(
                    "membership",
                    "membership.stopAfterSecs must exceed twice membership.renewIntervalSecs, and \
                     membership.leaseDurationSecs must exceed membership.stopAfterSecs by at least 3",
                ));
            }
            return Ok(());
        }
        let timings = [
            ("membership.renewIntervalSecs", membership.renew_interval_secs),
            ("membership.stopAfterSecs", membership.stop_after_secs),
            ("membership.leaseDurationSecs", membership.lease_duration_secs),
        ];
        match timings.iter().find(|(_, secs)| secs.is_none()) {
            Some((key, _)) if timings.iter().any(|(_, secs)| secs.is_some()) => Err(missing(
                key,
                "membership.renewIntervalSecs, membership.stopAfterSecs and membership.leaseDurationSecs \
                         must be set together",
            )),
            Some(_) | None => Ok(()),
        }
    }
}

/// 1 MiB below `socket.request.max.bytes`, which nobody changes: a record carries more than the packet.
const PACKET_BYTES_MAX_KAFKA: u64 = 99 << 20;
/// A record is stored as one value, and HBase limits a cell to 10 MiB.
const PACKET_BYTES_MAX_DATABASE: u64 = 8 << 20;
const RESPONSE_INFORMATION_BYTES_MAX: usize = 1_024;
pub(super) const PLAIN_NAME: &str =
    "1 to 253 letters, digits, '-', '_' or '.', starting with a letter or digit";
pub(crate) const DNS_NAME: &str =
    "1 to 63 lowercase letters, digits or '-', starting and ending with a letter or digit";

pub(super) fn is_plain_name(name: &str) -> bool {
    name.len() <= 253
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

pub(super) fn range(
    key: &'static str,
    value: u64,
    bounds: std::ops::RangeInclusive<u64>,
    allowed: &'static str,
) -> Result<(), ConfigError> {
    if bounds.contains(&value) { Ok(()) } else { Err(ConfigError::OutOfRange { key, value, allowed }) }
}

pub(crate) fn conflict(key: impl Into<Cow<'static, str>>, reason: &'static str) -> ConfigError {
    ConfigError::Conflict { key: key.into(), reason }
}

pub(crate) fn missing(key: &'static str, reason: &'static str) -> ConfigError {
    ConfigError::Missing { key, reason }
}

pub(crate) fn invalid_name(
    key: impl Into<Cow<'static, str>>,
    value: &str,
    allowed: &'static str,
) -> ConfigError {
    ConfigError::Name { key: key.into(), value: value.to_owned(), allowed }
}

#[cfg(test)]
mod tests;
