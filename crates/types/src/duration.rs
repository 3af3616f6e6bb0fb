//! Durations in settings and parameters: `250ms`, `30s`, `5m`, `2h`, `7d`, `1h30m`, `1.5s`.
//!
//! `humantime` does not fit: it reads `1M` as a month and `1 5s` as 15 seconds, and refuses `0.001h`.

use std::time::Duration;

/// A text is not a valid duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a duration is numbers with units (ms, s, m, h or d) that give whole milliseconds, such as 250ms, 1.5s or 1h30m; got {0:?}"
)]
pub struct DurationError(String);

const UNITS: [(&str, u64); 5] =
    [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// An error shows this many characters of the text.
const SHOWN_MAX: usize = 80;

/// Parses a duration: one or more decimal numbers, each directly followed by a unit. The parts are added.
///
/// # Errors
/// The text has another form, a part has a fraction of a millisecond, or the duration does not fit into 64 bits of milliseconds.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    let error = || DurationError(text.chars().take(SHOWN_MAX).collect());
    let (mut rest, mut total_ms) = (text, 0_u64);
    loop {
        let (number, after) = split_while(rest, |byte| byte.is_ascii_digit() || byte == b'.');
        let (unit, after) = split_while(after, |byte| byte.is_ascii_alphabetic());
        total_ms =
            part_ms(number, unit).and_then(|ms| ms.checked_add(total_ms)).ok_or_else(error)?;
        if after.is_empty() {
            return Ok(Duration::from_millis(total_ms));
        }
        rest = after;
    }
}

/// Formats a duration with the largest unit that gives a whole number. Fractions of a millisecond are dropped.
#[must_use]
pub fn format_duration(duration: Duration) -> String {
    let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let whole = UNITS.iter().rev().find(|(_, unit_ms)| ms > 0 && ms.is_multiple_of(*unit_ms));
    let (unit, unit_ms) = whole.unwrap_or(&UNITS[0]);
    format!("{}{unit}", ms / unit_ms)
}

/// Splits after the leading bytes that match. Only ASCII may match.
fn split_while(text: &str, matches: impl Fn(u8) -> bool) -> (&str, &str) {
    text.split_at(text.bytes().take_while(|byte| matches(*byte)).count())
}

/// The exact milliseconds of a number with its unit.
fn part_ms(number: &str, unit: &str) -> Option<u64> {
    let (_, unit_ms) = UNITS.iter().find(|(name, _)| *name == unit)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let whole_ms = whole.parse::<u64>().ok()?.checked_mul(*unit_ms)?;
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let scaled_ms = fraction.parse::<u128>().ok()?.checked_mul(u128::from(*unit_ms))?;
    let fraction_ms = scaled_ms.is_multiple_of(scale).then_some(scaled_ms / scale)?;
    whole_ms.checked_add(fraction_ms.try_into().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_round_trips() {
        for text in ["250ms", "30s", "5m", "2h", "7d", "0ms", "90s", "1001ms"] {
            assert_eq!(format_duration(parse_duration(text).unwrap()), text);
        }
    }

    #[test]
    fn compound_and_fractional_durations_are_exact() {
        for (text, ms) in [
            ("1h30m", 5_400_000),
            ("5m0s", 300_000),
            ("1.5s", 1500),
            ("1.001s", 1001),
            ("30.000000000s", 30_000),
            ("0.001h", 3600),
            ("0.1d", 8_640_000),
            ("2h45m30.25s", 9_930_250),
            ("1m1ms", 60_001),
            ("18446744073709551.615s", u64::MAX),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn what_is_not_a_duration_is_refused() {
        for text in [
            "",
            "5",
            "s",
            "1.5ms",
            "1.0001s",
            "1.s",
            ".s",
            "1.2.3s",
            "1,5s",
            "1e3s",
            "1h 30m",
            "1h-30m",
            "1µs",
            "18446744073709551615ms1ms",
            "0.00000000000000000000000000000000000000001s",
            "-1s",
            " 1s",
            "1s ",
            "1S",
            "1w",
            "1M",
            "1 5s",
            "18446744073709551615s1000ms",
            "1s2",
            "99999999999999999999s",
            "213503982335d",
        ] {
            assert!(parse_duration(text).is_err(), "{text:?}");
        }
    }
}
