//! A check of `/readyz` that fails. In the diagnostics it has the form `name: detail`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A check that a process fails.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(from = "String", into = "String")]
pub struct FailedCheck {
    /// The name for programs.
    pub name: String,
    /// The explanation for people.
    pub detail: String,
}

impl FailedCheck {
    /// Describes several checks in one line.
    #[must_use]
    pub fn describe(all: &[Self]) -> String {
        all.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    }
}

impl fmt::Display for FailedCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.detail)
    }
}

impl From<String> for FailedCheck {
    fn from(text: String) -> Self {
        let (name, detail) = text.split_once(": ").unwrap_or((text.as_str(), ""));
        Self { name: name.to_owned(), detail: detail.to_owned() }
    }
}

impl From<FailedCheck> for String {
    fn from(check: FailedCheck) -> Self {
        check.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_is_one_string_in_json() {
        let check = FailedCheck { name: "joined".into(), detail: "refused: no member".into() };
        let json = serde_json::json!(check);
        assert_eq!(json, "joined: refused: no member");
        assert_eq!(serde_json::from_value::<FailedCheck>(json).unwrap(), check);
    }
}
