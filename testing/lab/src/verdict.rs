//! Compares a result with its target.

use serde_json::{Value, json};

/// A target.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Limit {
    AtLeast(f64),
    AtMost(f64),
}

/// A result with its target.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Verdict {
    pub(crate) what: String,
    pub(crate) figure: f64,
    pub(crate) unit: &'static str,
    pub(crate) limit: Limit,
}

impl Verdict {
    pub(crate) fn new(
        what: impl Into<String>,
        figure: f64,
        unit: &'static str,
        limit: Limit,
    ) -> Self {
        Self { what: what.into(), figure, unit, limit }
    }

    /// Whether the result meets the target. Unknown results do not.
    pub(crate) fn is_met(&self) -> bool {
        match self.limit {
            Limit::AtLeast(limit) => self.figure >= limit,
            Limit::AtMost(limit) => self.figure <= limit,
        }
    }

    pub(crate) fn line(&self) -> String {
        let (side, limit) = match self.limit {
            Limit::AtLeast(limit) => ("at least", limit),
            Limit::AtMost(limit) => ("at most", limit),
        };
        let verdict = if self.is_met() { "met" } else { "MISSED" };
        let Self { what, figure, unit, .. } = self;
        format!("  {what:<52} {figure:>9.2} {unit:<7} {side} {limit:<6} {verdict}\n")
    }

    pub(crate) fn json(&self) -> Value {
        let (at_least, at_most) = match self.limit {
            Limit::AtLeast(limit) => (Some(limit), None),
            Limit::AtMost(limit) => (None, Some(limit)),
        };
        json!({
            "what": self.what,
            "figure": Some(self.figure).filter(|figure| figure.is_finite()),
            "unit": self.unit,
            "at_least": at_least,
            "at_most": at_most,
            "met": self.is_met(),
        })
    }
}

/// Formats results as lines.
pub(crate) fn lines(verdicts: &[Verdict]) -> String {
    verdicts.iter().map(Verdict::line).collect()
}

/// Formats results as JSON.
pub(crate) fn json(verdicts: &[Verdict]) -> Value {
    verdicts.iter().map(Verdict::json).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_unknown_is_missed() {
        for (figure, limit, met) in [
            (1.0, Limit::AtLeast(1.0), true),
            (0.9, Limit::AtLeast(1.0), false),
            (1.1, Limit::AtMost(1.0), false),
            (f64::NAN, Limit::AtMost(1.0), false),
            (f64::NAN, Limit::AtLeast(1.0), false),
        ] {
            let verdict = Verdict::new("x", figure, "", limit);
            assert_eq!(verdict.is_met(), met, "{verdict:?}");
        }
    }
}
