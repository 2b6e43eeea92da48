//! File descriptors: every connection takes one, and so do the log, the links and the admin port.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tidemill_contract::config::{Config, Limits};

/// Descriptors reserved in every broker, for the log, the listeners and the admin port.
const RESERVED: u64 = 256;
/// The links to 64 peers. A link has two connections, and twice as many while it is being replaced.
const RESERVED_FOR_PEERS: u64 = 64 * 4;
/// The Kafka producer and consumer of a partition group. Each has a socket and a pipe for every Kafka broker that it uses.
const RESERVED_PER_GROUP: u64 = 32;

/// Raises the open file limit for `limits.connections`, and returns the number of clients that fit.
pub(super) fn connections_max(config: &Config) -> u32 {
    make_room_for_clients(config.limits.connections, reserved(config, config.group_count()))
}

/// The descriptors that clients must not use. Members join and partition groups move while clients are connected, so
/// this covers all peers and all partition groups.
fn reserved(config: &Config, groups: u16) -> u64 {
    let peers = config.peers.as_ref().map_or(0, |_| RESERVED_FOR_PEERS);
    RESERVED + peers + config.kafka.as_ref().map_or(0, |_| u64::from(groups) * RESERVED_PER_GROUP)
}

/// Raises this process's limit of open files as far as the system lets it, and answers how many clients fit: at most
/// `wanted`, and at least one.
fn make_room_for_clients(wanted: u32, reserved: u64) -> u32 {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    let current = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(error) => {
            tracing::warn!(%error, "cannot raise the open file limit");
            limit.current
        }
    };
    let fitting = clients_that_fit(current, wanted, reserved);
    const WHY: &str = "the open file limit of the process allows fewer connections than limits.connections";
    // No warning about the default: nobody asked for it.
    if fitting < wanted && wanted != Limits::default().connections {
        tracing::warn!(connections = fitting, open_files = current, "{WHY}");
    } else if fitting < wanted {
        tracing::info!(connections = fitting, open_files = current, "{WHY}");
    }
    fitting
}

/// An `open_files` of `None` means no limit.
fn clients_that_fit(open_files: Option<u64>, wanted: u32, reserved: u64) -> u32 {
    let Some(open_files) = open_files else { return wanted };
    // A process with very few descriptors keeps half of them for itself.
    let reserved = reserved.min(open_files / 2);
    u32::try_from(open_files - reserved).unwrap_or(u32::MAX).min(wanted).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_never_take_the_descriptors_of_the_broker() {
        assert_eq!(clients_that_fit(None, 1_000_000, RESERVED), 1_000_000);
        assert_eq!(clients_that_fit(Some(1_024), 1_000_000, RESERVED), 768);
        assert_eq!(clients_that_fit(Some(1_024), 100, RESERVED), 100);
        assert_eq!(clients_that_fit(Some(64), 1_000, RESERVED), 32);
        assert_eq!(clients_that_fit(Some(0), 1_000, RESERVED), 1);
    }

    #[test]
    fn the_reserve_grows_with_the_partition_groups_on_kafka() {
        let kafka = Some(tidemill_contract::config::Kafka::at("kafka:9092".to_owned()));
        let on_kafka = Config { kafka, ..Config::default() };

        assert_eq!(reserved(&Config::default(), 16), 256);
        assert_eq!(reserved(&on_kafka, 16), 768);
        assert_eq!(clients_that_fit(Some(20_000), 1_000_000, reserved(&on_kafka, 64)), 17_696);
    }
}
