//! The positions that clients read from: keywords, times, timestamps and tokens.

use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::stream::token::{Start, Token};

/// The error is a message for the client.
pub(super) fn parse_last(last: &str, partitions: u16) -> Result<Token, String> {
    if let Some(time) = compact_date(last) {
        return Err(format!("{last} can be a date or a Unix time; for the date in UTC, write {time}Z"));
    }
    let time = || {
        let time = unix_time(last).or_else(|| last.parse().ok())?;
        Some(Timestamp::before(time.as_millisecond().try_into().unwrap_or(0)))
    };
    let start = match last {
        "" | "earliest" => Some(Start::Earliest),
        "latest" => Some(Start::Latest),
        _ => Timestamp::parse(last).or_else(time).map(Start::After),
    };
    match start {
        Some(start) => Ok(Token(vec![start; partitions.into()])),
        None => Token::parse(last, partitions).map_err(|error| match last.parse::<jiff::civil::DateTime>() {
            Ok(time) => format!("the time has no time zone; for UTC, write {time}Z"),
            Err(_) => error.to_string(),
        }),
    }
}

/// Reads `YYYY[MM[DD[hhmm[ss]]]]`. No Unix time from 2002 to 2285 has one of these lengths.
fn compact_date(text: &str) -> Option<jiff::civil::DateTime> {
    if ![4, 6, 8, 12, 14].contains(&text.len()) || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let digits = format!("{text}{}", &"00000101000000"[text.len()..]);
    let time: jiff::civil::DateTime = format!("{}T{}", &digits[..8], &digits[8..]).parse().ok()?;
    (time.year() >= 1970).then_some(time)
}

/// EMQX counts microseconds. A number that would then be before 1973 is taken for milliseconds, or else seconds.
fn unix_time(text: &str) -> Option<jiff::Timestamp> {
    let (whole, _fraction) = text.split_once('.').unwrap_or((text, ""));
    let number: f64 = text.parse().ok()?;
    let ms = match whole.parse::<i64>().ok()? {
        ..0 => return None,
        0..100_000_000_000 => (number * 1_000.0) as i64,
        ms @ 100_000_000_000..100_000_000_000_000 => ms,
        us => us / 1_000,
    };
    jiff::Timestamp::from_millisecond(ms).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_one_time_gives_the_same_position() {
        for text in ["1700000000.5", "1700000000500", "1700000000500000", "2023-11-14T23:13:20.5+01:00"] {
            assert_eq!(
                parse_last(text, 1).unwrap().0,
                [Start::After(Timestamp::before(1_700_000_000_500))],
                "{text}"
            );
        }
    }
}
