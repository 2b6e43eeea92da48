//! Deserializers for integer fields that also accept a size or a duration with a unit. The field can be optional.

use crate::span::ConfigDuration;
use bytesize::ByteSize;
use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error};
use serde_json::Value;

/// Whether the config key is a size or a duration.
pub(crate) fn has_unit(key: &str) -> bool {
    let key = key.trim_end_matches("PerSecond");
    ["bytes", "Bytes", "Secs", "Ms"].iter().any(|suffix| key.ends_with(suffix))
}

/// A number of bytes. Fractions of a byte are discarded.
///
/// # Errors
///
/// The value is not a size, or is too large for the field.
pub fn bytes<'de, T: DeserializeOwned, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    with_unit(deserializer, "a number of bytes, such as 4096, 500kB, 16MiB or 1.5Gi", |text| {
        // `m` means milli in Kubernetes and mebi in Docker.
        let has_unit = text.ends_with(|last: char| last.is_alphabetic() && last != 'm');
        text.parse().ok().filter(|size| has_unit && *size != ByteSize::MAX).map(|ByteSize(bytes)| bytes)
    })
}

pub(crate) fn secs<'de, T: DeserializeOwned, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    with_unit(deserializer, "a whole number of seconds, such as 30, 5m or 7d", |text| {
        let ms = text.parse().map(ConfigDuration::ms).ok()?;
        ms.is_multiple_of(1_000).then_some(ms / 1_000)
    })
}

pub(crate) fn ms<'de, T: DeserializeOwned, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    with_unit(deserializer, "a number of milliseconds, such as 500, 500ms or 2s", |text| {
        text.parse().map(ConfigDuration::ms).ok()
    })
}

fn with_unit<'de, T: DeserializeOwned, D: Deserializer<'de>>(
    deserializer: D,
    expected: &str,
    parse: fn(&str) -> Option<u64>,
) -> Result<T, D::Error> {
    let invalid = || D::Error::custom(format_args!("expected {expected}"));
    let number = match Value::deserialize(deserializer)? {
        Value::Null => return T::deserialize(Value::Null).map_err(|_| invalid()),
        Value::Number(number) => number.as_u64(),
        Value::String(text) => text.trim().parse().ok().or_else(|| parse(text.trim())),
        Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    };
    let field = |number: u64| T::deserialize(Value::from(number));
    field(number.ok_or_else(invalid)?).map_err(|_| {
        let max = if field(u32::MAX.into()).is_ok() { u32::MAX } else { u16::MAX.into() };
        D::Error::custom(format_args!("expected an integer from 0 to {max}"))
    })
}

#[cfg(test)]
mod tests {
    use super::has_unit;
    use crate::yaml::parse_config;

    #[test]
    fn a_value_with_a_unit_equals_its_integer() {
        for (yaml, text, integer) in [
            ("# ü\r\nlimits:\r\n  mailboxBytes: @ # note\r\n", "16MiB", 16_u64 << 20),
            ("limits: {retainedBytes: @ }", "'256Mi'", 256 << 20),
            ("limits: {<<: {memoryBytes: @}}", "1.5 GiB", 3 << 29),
            ("limits: {memoryBytes: @}", "0x1B", 27),
            ("limits: {memoryBytes: @}", "'27'", 27),
            (r#"{"limits":{"publishBytesPerSecond":@}}"#, "\"500kB\"", 500_000),
            ("streams: [{name: a}, {retention: {bytes: @}}]", "2T", 2_000_000_000_000),
            ("sessions: {maxExpirySecs: @}", "30d", 30 * 86_400),
            ("embedded: {syncIntervalMs: @}", "1s500ms", 1_500),
        ] {
            let with = |value: &str| parse_config(&yaml.replace('@', value)).unwrap();
            assert_eq!(with(text), with(&integer.to_string()), "{yaml}");
        }
    }

    #[test]
    fn every_key_whose_name_ends_in_a_unit_accepts_one() {
        let manual = include_str!("../../../../docs/reference/config.md");
        let keys = manual.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
        let mut count = 0;
        for key in keys.filter(|key| key.contains('.') && has_unit(key.rsplit('.').next().unwrap())) {
            let yaml = key.rsplit('.').fold("x".to_owned(), |value, level| match level.strip_suffix("[]") {
                Some(list) => format!("{{{list}: [{value}]}}"),
                None => format!("{{{level}: {value}}}"),
            });
            let message = parse_config(&yaml).unwrap_err().message;
            assert!(message.contains(", such as "), "{key}: {message}");
            count += 1;
        }
        assert!(count > 25, "{count}");
    }

    #[test]
    fn an_alias_gets_the_unit_of_its_own_key_and_user_data_is_unchanged() {
        let yaml = "drain: {delaySecs: &t 2s}\nembedded: {syncIntervalMs: *t}\nmember: *t\n\
                    auth: {jwt: {claims: {ageSecs: 5m}}}";

        let config = parse_config(yaml).unwrap();

        assert_eq!(
            [config.drain.delay_secs, config.embedded.unwrap().sync_interval_ms],
            [Some(2), Some(2_000)]
        );
        assert_eq!(config.member.unwrap(), "2s");
        assert_eq!(config.auth.jwt.unwrap().claims["ageSecs"], "5m");
    }

    #[test]
    fn an_ambiguous_inexact_or_oversized_value_is_rejected() {
        let sizes = ["16m", "1,5MB", "1.5", "1.2.3k", "30s", "-1k", "4GiB", "99999999999Ti"];
        let sizes = sizes.map(|text| ("limits", "maximumPacketBytes", text));
        let times = ["1500ms", "1M", "1MiB", "1.5h"].map(|text| ("drain", "delaySecs", text));
        for (section, key, text) in sizes.into_iter().chain(times) {
            let fault = parse_config(&format!("{section}:\n  {key}: {text}")).unwrap_err();
            assert!(fault.message.starts_with(&format!("{section}.{key}: expected")), "{text}: {fault}");
            assert_eq!(fault.place.unwrap().0, 2);
        }
    }
}
