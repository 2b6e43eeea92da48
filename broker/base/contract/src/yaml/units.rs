//! Converts sizes and durations with units to integers. The name of a key determines its base unit.

use super::Fault;
use super::scalars::visit;
use crate::span::ConfigDuration;
use std::collections::BTreeSet;

/// A longer value is not a size or a duration.
const TEXT_BYTES_MAX: usize = 64;

#[derive(Clone, Copy)]
pub(super) enum Unit {
    Bytes,
    Seconds,
    Milliseconds,
}

impl Unit {
    pub(super) fn of_key(key: &str) -> Option<Self> {
        let suffixes = [
            ("bytes", Self::Bytes),
            ("Bytes", Self::Bytes),
            ("bytesPerSecond", Self::Bytes),
            ("BytesPerSecond", Self::Bytes),
            ("Secs", Self::Seconds),
            ("Ms", Self::Milliseconds),
            ("Millis", Self::Milliseconds),
        ];
        suffixes.into_iter().find(|(suffix, _)| key.ends_with(suffix)).map(|(_, unit)| unit)
    }

    fn parse(self, text: &str) -> Result<u64, String> {
        let ms = || text.parse().map(ConfigDuration::ms).map_err(|error| format!("{error}"));
        match self {
            Self::Bytes => parse_size(text).ok_or_else(|| {
                "expected a whole number of bytes, such as 4096, 500kB, 16MiB or 1.5Gi".to_owned()
            }),
            Self::Seconds if ms()?.is_multiple_of(1_000) => Ok(ms()? / 1_000),
            Self::Seconds => Err("expected a whole number of seconds".to_owned()),
            Self::Milliseconds => ms(),
        }
    }
}

/// Replaces each value that has a unit with its integer.
pub(super) fn convert(yaml: &str) -> Result<String, Fault> {
    let (mut output, mut copied, mut converted) = (String::new(), 0, BTreeSet::new());
    visit("", yaml, |scalar| {
        let Some((text, range)) = scalar.text.filter(|text| has_unit(text)).zip(scalar.range.clone()) else {
            return Ok(());
        };
        let replacement = match Unit::of_key(scalar.key()) {
            Some(unit) => unit.parse(text.trim())?.to_string(),
            // This alias needs the original text of its anchor.
            None if scalar.anchor != 0 && converted.contains(&scalar.anchor) => format!("{text:?}"),
            None => return Ok(()),
        };
        converted.insert(scalar.anchor);
        output.extend([&yaml[copied..range.start], &replacement]);
        copied = range.end;
        Ok(())
    })?;
    Ok(output + &yaml[copied..])
}

fn has_unit(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX
        && text.trim().starts_with(|first: char| first.is_ascii_digit())
        && text.trim().ends_with(char::is_alphabetic)
        && !matches!(text.get(..2), Some("0x" | "0X"))
}

fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|one: char| !one.is_ascii_digit() && one != '.')?);
    // `m` means milli in Kubernetes and mebi in Docker.
    let unit = Some(unit.trim_start()).filter(|unit| *unit != "m")?.to_ascii_lowercase();
    let factor: u128 = match unit.strip_suffix('b').unwrap_or(&unit) {
        "" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "t" => 1_000_000_000_000,
        "ki" => 1 << 10,
        "mi" => 1 << 20,
        "gi" => 1 << 30,
        "ti" => 1 << 40,
        _ => return None,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let scaled = [whole, fraction].concat().parse::<u128>().ok()?.checked_mul(factor)?;
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (scaled / scale).try_into().ok().filter(|_| scaled.is_multiple_of(scale))
}

#[cfg(test)]
mod tests {
    use crate::yaml::parse_config;

    #[test]
    fn a_value_with_a_unit_equals_its_integer() {
        for (yaml, text, integer) in [
            ("# ü\r\nlimits:\r\n  mailboxBytes: @ # note\r\n", "16MiB", 16_u64 << 20),
            ("limits: {retainedBytes: @ }", "'256Mi'", 256 << 20),
            ("limits: {<<: {memoryBytes: @}}", "1.5 GiB", 3 << 29),
            ("limits: {memoryBytes: @}", "0x1B", 27),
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
        let sizes = ["16m", "1,5MB", "1.5B", "1.2.3k", "30s", "-1k", "4GiB", "99999999999Ti"];
        let sizes = sizes.map(|text| ("limits", "maximumPacketBytes", text));
        let times = ["1500ms", "1M", "1MiB", "1.5h"].map(|text| ("drain", "delaySecs", text));
        for (section, key, text) in sizes.into_iter().chain(times) {
            let fault = parse_config(&format!("{section}:\n  {key}: {text}")).unwrap_err();
            assert!(fault.message.starts_with(&format!("{section}.{key}: expected")), "{text}: {fault}");
            assert_eq!(fault.place.unwrap().0, 2);
        }
    }
}
