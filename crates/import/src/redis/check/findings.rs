//! The result of a check.

use serde::Serialize;

use crate::error::escape;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// An application would fail, or a key would not be copied.
    Problem,
    /// The server has refused a part of the check.
    Unknown,
    /// Something works differently, or concerns only the operator.
    Note,
}

#[derive(Debug, Serialize)]
pub struct Finding {
    pub severity: Severity,
    /// `command`, `module`, `function`, `setting`, `database` or `key`.
    pub subject: &'static str,
    pub message: String,
}

/// The result of a check.
#[derive(Default, Serialize)]
pub struct Check {
    /// The number of keys that were read.
    pub keys: u64,
    /// The number of different commands that the server has run.
    pub commands: u64,
    /// The time that those commands cover. `None`: it is unknown, for example because the statistics were reset.
    pub uptime_seconds: Option<u64>,
    /// The most severe findings come first.
    pub findings: Vec<Finding>,
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let word = match self.severity {
            Severity::Problem => "problem",
            Severity::Unknown => "unknown",
            Severity::Note => "note",
        };
        write!(f, "{word}: {}", self.message)
    }
}

impl Check {
    /// Whether everything was checked, and no problem was found.
    pub fn is_success(&self) -> bool {
        self.findings.iter().all(|it| it.severity == Severity::Note)
    }

    /// A message can contain text of the server.
    pub(super) fn add(
        &mut self,
        severity: Severity,
        subject: &'static str,
        message: impl AsRef<[u8]>,
    ) {
        let position = self.findings.partition_point(|it| it.severity <= severity);
        let message = escape(message.as_ref());
        self.findings.insert(position, Finding { severity, subject, message });
    }
}
