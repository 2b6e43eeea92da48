//! Sizes, durations and times as text.

use jiff::Timestamp;
use serde::Serialize;
use std::time::Duration;
use tidemill_contract::span::ConfigDuration;

pub(crate) fn bytes(count: u64) -> String {
    bytesize::ByteSize(count).display().iec().to_string()
}

/// The two largest units, such as `1h5m`.
pub(crate) fn duration(secs: u64) -> String {
    let parts = [(secs / 86_400, 'd'), (secs / 3_600 % 24, 'h'), (secs / 60 % 60, 'm'), (secs % 60, 's')];
    let shown = parts.iter().skip_while(|(count, _)| *count == 0).take(2).filter(|(count, _)| *count > 0);
    let text = shown.map(|(count, unit)| format!("{count}{unit}")).collect::<Vec<_>>().concat();
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// An RFC 3339 time as `5m ago` or `in 5m`.
pub(crate) fn relative(time: &str) -> String {
    match time.parse().map(|time| Timestamp::now().duration_since(time).as_secs()) {
        Ok(secs @ 0..) => format!("{} ago", duration(secs.unsigned_abs())),
        Ok(secs) => format!("in {}", duration(secs.unsigned_abs())),
        Err(_) => time.to_owned(),
    }
}

/// An RFC 3339 time with a constant width.
pub(crate) fn timestamp(time: &str) -> String {
    time.parse::<Timestamp>().map_or_else(|_| time.to_owned(), |time| format!("{time:.3}"))
}

pub(crate) fn time_and_age(time: &str) -> String {
    format!("{} ({})", timestamp(time), relative(time))
}

/// The name that an enum value has in the admin API.
pub(crate) fn name(value: &impl Serialize) -> String {
    serde_json::to_value(value).unwrap_or_default().as_str().unwrap_or_default().to_owned()
}

pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = text.parse::<ConfigDuration>().map_err(|error| error.to_string())?.duration();
    if duration.is_zero() { Err("the duration must be greater than zero".to_owned()) } else { Ok(duration) }
}

/// A duration in seconds, rounded up.
pub(crate) fn parse_seconds(text: &str) -> Result<u32, String> {
    u32::try_from(parse_duration(text)?.as_millis().div_ceil(1_000)).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_use_their_largest_units() {
        assert_eq!([0, 1_023, 1_536, 5 << 30].map(bytes), ["0 B", "1023 B", "1.5 KiB", "5.0 GiB"]);
        assert_eq!([0, 59, 61, 3_601, 90_061].map(duration), ["0s", "59s", "1m1s", "1h", "1d1h"]);
        assert_eq!(timestamp("2026-01-02T03:04:05.5Z"), "2026-01-02T03:04:05.500Z");
    }

    #[test]
    fn durations_are_positive_and_have_a_unit() {
        assert_eq!(parse_seconds("1m500ms"), Ok(61));
        for text in ["", "0s", "10", "-1s", "99999999d"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
