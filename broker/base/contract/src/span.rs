//! A length of time as people write it.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

const UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
/// A hundred years, so that no sum with a time overflows.
const MS_MAX: u64 = 36_500 * 86_400_000;
/// humantime panics if a sum is exactly 2^64 seconds, which needs a longer text.
const TEXT_BYTES_MAX: usize = 24;

/// A duration of whole numbers with the units `ms`, `s`, `m`, `h` and `d`, such as `30s` or `1h30m`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, JsonSchema)]
#[serde(rename = "Span", into = "String")]
#[schemars(try_from = "String", extend("pattern" = "^([0-9]+(ms|s|m|h|d))+$"))]
pub struct ConfigDuration(u64);

/// The text is not a valid [`ConfigDuration`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a duration such as 500ms, 30s, 5m, 6h or 7d, up to 36500d")]
pub struct ConfigDurationError;

impl ConfigDuration {
    /// So many seconds.
    #[must_use]
    pub const fn from_secs(secs: u32) -> Self {
        Self(secs as u64 * 1_000)
    }

    /// In milliseconds.
    #[must_use]
    pub const fn ms(self) -> u64 {
        self.0
    }

    /// For timers.
    #[must_use]
    pub const fn duration(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

impl FromStr for ConfigDuration {
    type Err = ConfigDurationError;

    fn from_str(text: &str) -> Result<Self, ConfigDurationError> {
        // The CRD accepts only these units. humantime also knows others, and would read `1M` as a month.
        let has_known_units = text.bytes().all(|byte| byte.is_ascii_digit() || b"msdh".contains(&byte));
        let text = Some(text).filter(|text| has_known_units && text.len() <= TEXT_BYTES_MAX);
        let ms = text.and_then(|text| humantime::parse_duration(text).ok()?.as_millis().try_into().ok());
        ms.filter(|ms| *ms <= MS_MAX).map(Self).ok_or(ConfigDurationError)
    }
}

impl fmt::Display for ConfigDuration {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, ms) =
            UNITS.into_iter().find(|(_, ms)| self.0 > 0 && self.0.is_multiple_of(*ms)).unwrap_or(("s", 1));
        write!(formatter, "{}{unit}", self.0 / ms)
    }
}

impl<'de> Deserialize<'de> for ConfigDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_string(ConfigDurationVisitor)
    }
}

struct ConfigDurationVisitor;

impl de::Visitor<'_> for ConfigDurationVisitor {
    type Value = ConfigDuration;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a duration with a unit, such as \"20s\"")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<ConfigDuration, E> {
        text.parse().map_err(E::custom)
    }
}

impl From<ConfigDuration> for String {
    fn from(duration: ConfigDuration) -> Self {
        duration.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_has_units_and_is_written_with_the_largest_that_fits() {
        for (text, written) in [("0ms", "0s"), ("1500ms", "1500ms"), ("1h30m", "90m"), ("48h", "2d")] {
            assert_eq!(text.parse::<ConfigDuration>().unwrap().to_string(), written);
        }
        for text in
            ["", "30", "s", "-1s", "1.5s", "1 s", "1h30", "36501d", "1M", "18446744073709551615s1000ms"]
        {
            assert_eq!(text.parse::<ConfigDuration>(), Err(ConfigDurationError), "{text}");
        }
    }
}
