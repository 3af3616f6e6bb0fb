//! When the content of a file expires, and when to warn about that.

use rustls::pki_types::{CertificateDer, UnixTime};

const DAY_SECONDS: i64 = 86_400;
/// The warning begins this long before the end, but only in the last quarter of the period: certificates that are renewed
/// automatically are short-lived, and usually replaced when a third is left.
const WARNING_SECONDS: i64 = 30 * DAY_SECONDS;

/// The period of the certificate or revocation list in a file that ends first.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    /// The setting that names the file.
    pub setting: &'static str,
    pub(crate) period: Period,
}

/// A period of validity, in seconds since 1970. Both ends belong to it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Period {
    pub(crate) from: i64,
    pub(crate) until: i64,
}

impl Expiry {
    /// The expiry of these certificates. `None` if there is no readable one.
    #[must_use]
    pub fn of(setting: &'static str, certificates: &[CertificateDer<'_>]) -> Option<Self> {
        Self::first(setting, certificates.iter().filter_map(Period::of))
    }

    pub(crate) fn first(setting: &'static str, all: impl Iterator<Item = Period>) -> Option<Self> {
        all.min_by_key(|period| period.until).map(|period| Self { setting, period })
    }

    /// The end, in seconds since 1970.
    #[must_use]
    pub fn unix_seconds(&self) -> i64 {
        self.period.until
    }

    /// Days until the end; negative after it.
    #[must_use]
    pub fn days_left(&self, now: UnixTime) -> f64 {
        self.seconds_left(now) as f64 / DAY_SECONDS as f64
    }

    /// A sentence for the operator, if the end is near or past. It changes at most once a day.
    #[must_use]
    pub fn warning(&self, now: UnixTime) -> Option<String> {
        let left = self.seconds_left(now);
        if left > WARNING_SECONDS.min((self.period.until - self.period.from) / 4) {
            return None;
        }
        let when = match left.div_euclid(DAY_SECONDS) {
            ..0 => "has expired".to_owned(),
            0 => "expires within a day".to_owned(),
            days => format!("expires within {} days", days + 1),
        };
        Some(format!("{} {when}: renew the file; no restart is needed", self.setting))
    }

    fn seconds_left(&self, now: UnixTime) -> i64 {
        self.period.until.saturating_sub(seconds(now))
    }
}

impl Period {
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let validity = parsed.validity();
        Some(Self { from: validity.not_before.timestamp(), until: validity.not_after.timestamp() })
    }
}

pub(crate) fn seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_warning_comes_later_for_short_periods() {
        for (days, day, expected) in [
            (365, 334, None),
            (365, 335, Some("x expires within 30 days")),
            (8, 5, None),
            (8, 7, Some("x expires within a day")),
            (8, 8, Some("x has expired")),
        ] {
            let period = Period { from: 0, until: days * DAY_SECONDS };
            let now = UnixTime::since_unix_epoch(Duration::from_secs(day * 86_400 + 1));
            let warning = Expiry { setting: "x", period }.warning(now);
            assert_eq!(warning.as_ref().and_then(|text| text.split(':').next()), expected);
        }
    }
}
