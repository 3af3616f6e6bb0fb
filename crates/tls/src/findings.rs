//! What the operator should know about files that are in use.

use rustls::pki_types::UnixTime;

use crate::expiry::Expiry;
use crate::validity::Validity;

/// What a reading of files has found, other than errors.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// The expiry of each file.
    pub expiries: Vec<Expiry>,
    /// Sentences about content that does not do what it seems to do, each with a remedy.
    pub warnings: Vec<String>,
    /// When the certificates that the process shows are valid.
    pub validity: Validity,
}

impl Findings {
    /// Adds what is not known yet. A file can have several uses.
    pub fn merge(&mut self, other: Self) {
        self.validity.merge(other.validity);
        for expiry in other.expiries {
            if !self.expiries.iter().any(|known| known.setting == expiry.setting) {
                self.expiries.push(expiry);
            }
        }
        for warning in other.warnings {
            if !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
    }

    /// The warnings, and those about files that expire soon.
    #[must_use]
    pub fn present_warnings(&self) -> Vec<String> {
        let expiring = self.expiries.iter().filter_map(|expiry| expiry.warning(UnixTime::now()));
        self.warnings.iter().cloned().chain(expiring).collect()
    }

    /// The warnings about files that have expired.
    #[must_use]
    pub fn expired(&self) -> Vec<String> {
        let now = UnixTime::now();
        let expired = self.expiries.iter().filter(|expiry| expiry.days_left(now) < 0.0);
        expired.filter_map(|expiry| expiry.warning(now)).collect()
    }
}
