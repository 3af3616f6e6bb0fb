//! The choices of the `[logging]` section, parsed.

use std::fmt;
use std::path::{Path, PathBuf};

use tracing_subscriber::filter::{LevelFilter, Targets};

use crate::paths;

/// Which events count: a level, and other levels for some targets: `info,ringfort_log=debug`.
#[derive(Clone, Debug)]
pub(crate) struct Filter {
    text: String,
    targets: Targets,
}

/// The target of the audit log. Its events have the level `info` or a more severe one.
const AUDIT: &str = "audit";

const LEVELS: [(&str, LevelFilter); 6] = [
    ("off", LevelFilter::OFF),
    ("error", LevelFilter::ERROR),
    ("warn", LevelFilter::WARN),
    ("info", LevelFilter::INFO),
    ("debug", LevelFilter::DEBUG),
    ("trace", LevelFilter::TRACE),
];

impl Filter {
    /// Reads directives, the levels in any letter case.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut targets = Targets::new().with_default(LevelFilter::INFO);
        let mut directives = Vec::new();
        for directive in text.split(',').map(str::trim) {
            let (target, name) = match directive.split_once('=') {
                None => (None, directive),
                Some((target, name)) if is_target(target) => (Some(target), name),
                Some((target, _)) => {
                    return Err(format!("{target:?} is not a target of log events"));
                }
            };
            let (name, level) = level(name)?;
            targets = match target {
                None => targets.with_default(level),
                Some(target) => targets.with_target(target, level),
            };
            directives.push(target.map_or(name.into(), |target| format!("{target}={name}")));
        }
        Ok(Self { text: directives.join(","), targets })
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    /// The filter. It passes the audit log unless a directive names that.
    pub(crate) fn targets(&self) -> Targets {
        let targets = self.targets.clone();
        if targets.iter().any(|(target, _)| target == AUDIT)
            || targets.would_enable(AUDIT, &tracing::Level::INFO)
        {
            return targets;
        }
        targets.with_target(AUDIT, LevelFilter::INFO)
    }
}

impl Default for Filter {
    fn default() -> Self {
        Self { text: "info".into(), targets: Targets::new().with_default(LevelFilter::INFO) }
    }
}

/// A level by its name, with the name as it is written here.
fn level(name: &str) -> Result<(&'static str, LevelFilter), String> {
    let known = LEVELS.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
    known.ok_or_else(|| {
        let names: Vec<_> = LEVELS.iter().map(|(name, _)| *name).collect();
        format!(
            "must be one of {}, or such as \"info,ringfort_log=debug\"; got {name:?}",
            names.join(", ")
        )
    })
}

fn is_target(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b':'))
}

/// How an event is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Format {
    #[default]
    Text,
    Json,
}

impl Format {
    pub(crate) const ALL: [(&'static str, Self); 2] = [("text", Self::Text), ("json", Self::Json)];
}

/// Where lines go: `stderr`, `journald`, or a path. A path has a dot or a slash in it, so that a mistyped word makes no file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Output {
    #[default]
    Stderr,
    Journald,
    File(PathBuf),
}

impl Output {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match text {
            word if word.eq_ignore_ascii_case("stderr") => Ok(Self::Stderr),
            word if word.eq_ignore_ascii_case("journald") => Ok(Self::Journald),
            path if path.contains(['.', '/']) => Ok(Self::File(paths::expand(Path::new(path))?)),
            other => Err(format!(
                "must be \"stderr\", \"journald\" or a path with a . or a / in it, such as \"ringfort.log\" or \"./log\"; \
                 got {other:?}"
            )),
        }
    }
}

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stderr => f.write_str("stderr"),
            Self::Journald => f.write_str("journald"),
            Self::File(path) => path.display().fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_directive_silences_the_audit_log() {
        for (text, expected) in
            [("off", true), ("error,a=off", true), ("debug", true), ("audit=off,info", false)]
        {
            let targets = Filter::parse(text).unwrap().targets();
            assert_eq!(targets.would_enable(AUDIT, &tracing::Level::INFO), expected, "{text}");
        }
    }

    #[test]
    fn a_mistyped_level_is_no_target() {
        for text in ["info", "warn,ringfort_log=debug", "ringfort::raft=trace,off"] {
            assert!(Filter::parse(text).is_ok(), "{text}");
        }
        let shouted = Filter::parse("INFO, ringfort::log=Debug").unwrap();
        assert_eq!(shouted.as_str(), "info,ringfort::log=debug");
        for text in ["", "inof", "info,", "a=b", "=info", "a b=info", "3"] {
            assert!(Filter::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_output_is_a_known_word_or_a_path() {
        assert_eq!(Output::parse("stderr"), Ok(Output::Stderr));
        assert_eq!(Output::parse("Journald"), Ok(Output::Journald));
        for path in ["ringfort.log", "./log", "/var/log/ringfort", "logs/a"] {
            assert_eq!(Output::parse(path), Ok(Output::File(path.into())));
        }
        for word in ["stdout", "stdrr", "journal", "log", ""] {
            let refused = Output::parse(word).unwrap_err();
            assert!(refused.contains("\"./log\""), "{refused}");
        }
    }
}
