//! Converts the options that limit sessions, queues and packets.

use super::Conversion;
use super::conf::{self, Line};
use crate::ImportError;
use serde_json::json;

const PACKET_BYTES_MAX: u64 = 268_435_455;
/// The allowance for the topic and the properties when a payload limit becomes a packet limit.
const HEADER_BYTES: u64 = 1024;
/// Mosquitto's default for `max_inflight_messages`.
const IN_FLIGHT: u64 = 20;
/// Replaces "no limit" for a queue.
const UNLIMITED: u64 = 1 << 50;

pub(super) fn convert(lines: &mut Vec<Line>, into: &mut Conversion) -> Result<(), ImportError> {
    let Conversion { settings, notes, .. } = into;
    let expiry = conf::take(lines, "persistent_client_expiration", notes);
    settings["sessions"]["maxExpirySecs"] = json!(expiry.as_ref().map_or(Ok(u32::MAX), duration_secs)?);
    settings["sessions"]["queue"]["policy"] = json!("dropNewest");
    if let Some(line) = lines.iter().rfind(|line| line.name == "message_size_limit" && line.word() != "0") {
        notes.add(
            line,
            format!("becomes a packet size limit, with {HEADER_BYTES} bytes added for the header"),
        );
    }
    // `zero` replaces the value 0, which usually means "no limit".
    let mut take = |name, zero| {
        let count = conf::take(lines, name, notes).map(|line| line.count()).transpose();
        count.map(|count| count.map(|count| if count == 0 { zero } else { count }))
    };
    let in_flight = take("max_inflight_messages", 65_535)?.map(|count| count.min(65_535));
    let payload = take("message_size_limit", PACKET_BYTES_MAX)?.map(|bytes| bytes + HEADER_BYTES);
    let packet = take("max_packet_size", PACKET_BYTES_MAX)?.into_iter().chain(payload).min();
    for (key, value) in [
        // Mosquitto's limit excludes the messages in flight.
        (
            "sessions.queue.messages",
            take("max_queued_messages", UNLIMITED)?.map(|count| count + in_flight.unwrap_or(IN_FLIGHT)),
        ),
        ("sessions.queue.bytes", take("max_queued_bytes", UNLIMITED)?),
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
