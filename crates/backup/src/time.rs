//! The labels of restore points: milliseconds of Unix time.

use std::time::{SystemTime, UNIX_EPOCH};

pub use ringfort_status::text::format_time;
use time::OffsetDateTime;
use time::format_description::well_known::{Iso8601, Rfc3339};

/// The present time.
#[must_use]
pub fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Parses a time with its offset, or a duration before `now_ms`.
///
/// # Errors
/// It is neither.
pub fn parse_time(text: &str, now_ms: u64) -> Result<u64, &'static str> {
    let text = text.trim();
    let ago = text.trim_start_matches('-').trim_end_matches("ago").trim_end();
    if let Ok(ago) = ringfort_types::parse_duration(ago) {
        return Ok(now_ms.saturating_sub(u64::try_from(ago.as_millis()).unwrap_or(u64::MAX)));
    }
    let text = text.to_ascii_uppercase().replace("UTC", "Z").replacen(' ', "T", 1).replace(' ', "");
    let at = OffsetDateTime::parse(&text, &Rfc3339)
        .or_else(|_| OffsetDateTime::parse(&text, &Iso8601::DEFAULT));
    let unix_ms = at.ok().and_then(|at| u64::try_from(at.unix_timestamp_nanos() / 1_000_000).ok());
    unix_ms.ok_or("give a time with its zone, such as 2026-01-31T09:30:00Z or 2026-01-31T10:30:00+01:00, or how long ago it was, such as 15m")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them_but_never_without_a_zone() {
        let at = 1_769_851_800_000;
        assert_eq!(format_time(at + 250), "2026-01-31T09:30:00.250Z");
        for text in [
            "2026-01-31T09:30:00.000Z",
            "2026-01-31t10:30:00+01:00",
            "2026-01-31 09:30:00 UTC",
            "2026-01-31 10:30:00 +0100",
            "2026-01-31T09:30Z",
            "20260131T093000Z",
            "1s",
            "-1s",
            "1s ago",
        ] {
            assert_eq!(parse_time(text, at + 1000), Ok(at), "{text}");
        }
        for text in ["2026-01-31T09:30:00", "2026-01-31", "1969-01-01T00:00:00Z", "yesterday", ""] {
            assert!(parse_time(text, at).is_err(), "{text}");
        }
    }
}
