//! Keeps checks of old feature levels out of the product.
//!
//! A cluster serves nothing below `FeatureLevel::FLOOR`, so most code may assume that level. Only the gate, and the code that reads stored
//! data, may name the floor or a lower level.

use super::source::blank_out;
use super::{Finding, TextFile, is_test_file};

const DEFINITIONS: &str = "crates/types/src/level.rs";

/// The beginnings of the paths that may name old levels, and why.
const ALLOWED: &[(&str, &str)] = &[
    (DEFINITIONS, "the definitions"),
    ("crates/cluster/src/control/floor.rs", "the gate: the catalog's leader raises the level"),
    ("crates/node/src/coordinator/levels.rs", "the gate: requests wait"),
    ("crates/replica/src/replica/floor.rs", "the gate: no shard is led"),
    ("crates/request/src/status/floor.rs", "the gate: the status says that clients wait"),
    ("crates/request/src/floor.rs", "the gate: other clusters and their readers are refused"),
    ("crates/server/src/shell/settings.rs", "the gate: the level of a new cluster"),
    ("crates/replica/src/machine/", "stored entries replay by their own level"),
    ("crates/replica/src/queue/", "stored entries replay by their own level"),
    ("crates/node/src/recovery/", "a recovery reads stored directories and plans of any level"),
];

pub(super) fn check(files: &[TextFile]) -> Vec<Finding> {
    let definitions = files.iter().find(|file| file.path == DEFINITIONS);
    let levels = definitions.map_or_default(|file| named_levels(&file.text));
    let level_of = |name: &str| levels.iter().find(|(known, _)| *known == name).map(|it| it.1);
    let Some(floor) = level_of("FLOOR") else {
        return vec![Finding::new(DEFINITIONS, 0, "defines no FLOOR")];
    };
    let is_old = |after: &str| {
        let level = match after.strip_prefix("::") {
            // An alias could hide an old level.
            Some(name) if name.starts_with(char::is_uppercase) => level_of(word(name)).or(Some(0)),
            _ => after.strip_prefix('(').and_then(|number| word(number).parse().ok()),
        };
        level.is_some_and(|level| level <= floor)
    };
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| is_checked(&file.path)) {
        let code = blank_out(&file.text);
        let product = code.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for (index, line) in product.lines().enumerate() {
            if line.split("FeatureLevel").skip(1).any(is_old) || compares_number(line, floor) {
                let what = format!("names a feature level up to {floor}, which every cluster has");
                findings.push(Finding::new(&file.path, index + 1, what));
            }
        }
    }
    findings
}

fn is_checked(path: &str) -> bool {
    path.starts_with("crates/")
        && path.ends_with(".rs")
        && !is_test_file(path)
        && !ALLOWED.iter().any(|(allowed, _)| path.starts_with(allowed))
}

/// The constants that are defined as `Self(number)`.
fn named_levels(definitions: &str) -> Vec<(&str, u8)> {
    let levels = definitions.lines().filter_map(|line| {
        let (name, number) = line.split_once("const ")?.1.split_once(": Self = Self(")?;
        Some((name, word(number).parse().ok()?))
    });
    levels.collect()
}

/// Whether a line compares a field `feature_level` with the number of an old level.
fn compares_number(line: &str, floor: u8) -> bool {
    line.split("feature_level").skip(1).any(|after| {
        let mut words = after.trim_start_matches(".0").split_whitespace();
        words.next().is_some_and(|operator| ["<", "<=", ">", ">=", "==", "!="].contains(&operator))
            && words.next().and_then(|it| word(it).parse().ok()).is_some_and(|it: u8| it <= floor)
    })
}

fn word(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_refused(path: &str, text: &str) -> bool {
        let file = |path: &str, text: &str| TextFile { path: path.into(), text: text.into() };
        let definitions =
            "const OLD: Self = Self(6);\nconst FLOOR: Self = Self(7);\nconst NEW: Self = Self(8);";
        !check(&[file(DEFINITIONS, definitions), file(path, text)]).is_empty()
    }

    #[test]
    fn an_old_level_is_refused_outside_the_gate_and_the_replay() {
        for old in [
            "level >= FeatureLevel::OLD",
            "level < FeatureLevel::FLOOR.0",
            "level < FeatureLevel::ALIAS",
            "level > FeatureLevel(5)",
            "status.feature_level >= 7 && b",
            "settings.feature_level.0 < 6;",
        ] {
            assert!(is_refused("crates/server/src/a.rs", old), "{old}");
            assert!(!is_refused("crates/replica/src/machine/a.rs", old), "{old}");
            assert!(!is_refused("crates/server/tests/a.rs", old), "{old}");
        }
    }

    #[test]
    fn new_levels_comments_and_tests_pass() {
        for fine in [
            "level >= FeatureLevel::NEW",
            "FeatureLevel(8), FeatureLevel(stored), FeatureLevel::max",
            "status.feature_level >= 8",
            "// FeatureLevel::OLD",
            "#[cfg(test)]\nmod tests {\nFeatureLevel::OLD",
        ] {
            assert!(!is_refused("crates/server/src/a.rs", fine), "{fine}");
        }
    }
}
