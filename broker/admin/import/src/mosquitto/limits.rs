//! Converts the options that limit sessions, queues and packets.

use super::Conversion;
use super::conf::{self, Line};
use crate::ImportError;
use serde_json::json;
use tidemill_contract::config::Config;

const PACKET_BYTES_MAX: u64 = 268_435_455;
/// The allowance for the topic and the properties when a payload limit becomes a packet limit.
const HEADER_BYTES: u64 = 1024;
/// Mosquitto's default for `max_inflight_messages`.
const IN_FLIGHT: u64 = 20;
/// Replaces "no limit" for a queue.
const UNLIMITED: u64 = 1 << 50;

/// The limits whose effect differs from Mosquitto's.
const DIFFERENCES: [(&str, &str); 4] = [
    (
        "message_size_limit",
        "a larger message disconnects its publisher; Mosquitto drops only the message. \
         limits.maximumPacketBytes has 1024 more bytes for the header",
    ),
    (
        "max_queued_messages",
        "at this limit (limits.mailboxMessages), a QoS 1 or 2 subscriber without a persistent session is \
         disconnected; Mosquitto drops only the message",
    ),
    ("max_queued_bytes", "applies to persistent sessions; limits.mailboxBytes limits other clients"),
    ("max_keepalive", "applies to MQTT 5 clients; MQTT 3.x clients keep their own Keep Alive"),
];

pub(super) fn convert(lines: &mut Vec<Line>, into: &mut Conversion) -> Result<(), ImportError> {
    let Conversion { settings, notes, .. } = into;
    let expiry = conf::take(lines, "persistent_client_expiration", notes);
    settings["sessions"]["maxExpirySecs"] = json!(expiry.as_ref().map_or(Ok(u32::MAX), duration_secs)?);
    settings["sessions"]["queue"]["policy"] = json!("dropNewest");
    for (name, text) in DIFFERENCES {
        let line = lines.iter().rfind(|line| line.name == name);
        // Without a limit in bytes, the default of limits.mailboxBytes still applies.
        if let Some(line) = line.filter(|line| line.word() != "0" || name == "max_queued_bytes") {
            notes.add(line, text);
        }
    }
    // `zero` replaces the value 0, which usually means "no limit".
    let mut take = |name, zero| {
        let count = conf::take(lines, name, notes).map(|line| line.count()).transpose();
        count.map(|count| count.map(|count| if count == 0 { zero } else { count }))
    };
    let in_flight = take("max_inflight_messages", 65_535)?.map(|count| count.min(65_535));
    let payload = take("message_size_limit", PACKET_BYTES_MAX)?.map(|bytes| bytes + HEADER_BYTES);
    let packet = take("max_packet_size", PACKET_BYTES_MAX)?.into_iter().chain(payload).min();
    // Mosquitto's limit excludes the messages in flight.
    let messages =
        take("max_queued_messages", UNLIMITED)?.map(|count| count + in_flight.unwrap_or(IN_FLIGHT));
    let bytes = take("max_queued_bytes", UNLIMITED)?;
    // A mailbox must hold the largest message, so its size is only raised.
    let mailbox_bytes = u64::from(Config::default().mailbox_bytes())..UNLIMITED;
    let mailbox_bytes = bytes.filter(|bytes| mailbox_bytes.contains(bytes));
    for (key, value) in [
        ("sessions.queue.messages", messages),
        ("sessions.queue.bytes", bytes),
        ("limits.mailboxMessages", messages.filter(|count| u32::try_from(*count).is_ok())),
        ("limits.mailboxBytes", mailbox_bytes.map(|bytes| bytes.min(u32::MAX.into()))),
        ("limits.inFlight", in_flight),
        ("limits.maximumPacketBytes", packet.map(|bytes| bytes.clamp(128, PACKET_BYTES_MAX))),
        ("limits.connections", take("global_max_connections", 0)?.filter(|count| *count > 0)),
        ("mqtt.maximumKeepAliveSecs", take("max_keepalive", 0)?.filter(|secs| *secs > 0)),
        ("mqtt.sysIntervalSecs", take("sys_interval", 0)?),
    ] {
        if let Some(value) = value {
            *key.split('.').fold(&mut *settings, |section, name| &mut section[name]) = json!(value);
        }
    }
    Ok(())
}

fn duration_secs(line: &Line) -> Result<u32, ImportError> {
    const DAY: u32 = 86_400;
    let units = [('s', 1), ('h', 3600), ('d', DAY), ('w', 7 * DAY), ('m', 30 * DAY), ('y', 365 * DAY)];
    let parse =
        |(unit, secs)| Some(line.word().strip_suffix(unit)?.parse::<u32>().ok()?.saturating_mul(secs));
    let secs = units.into_iter().find_map(parse).filter(|secs| *secs > 0);
    secs.ok_or_else(|| line.error("expected a positive number with the unit h, d, w, m or y"))
}
