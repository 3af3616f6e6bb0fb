//! `cargo run` and the tests have to select the same features of each package. Otherwise cargo compiles that package twice, and every
//! package that depends on it too.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, ensure};
use xtask::workspace::cargo;

use super::Finding;

const MANIFEST: &str = "crates/ringfort/Cargo.toml";

/// Asks cargo for the packages of the executable and of the tests, and compares their features.
pub(super) fn check(root: &Path) -> anyhow::Result<Vec<Finding>> {
    let of_executable = tree(root, "--package ringfort --edges normal,no-proc-macro")?;
    let of_tests = tree(root, "--workspace --edges normal,dev,no-proc-macro")?;
    Ok(compare(&of_executable, &of_tests))
}

/// A line `PACKAGE|FEATURE,FEATURE|` for each dependency.
fn tree(root: &Path, selection: &str) -> anyhow::Result<String> {
    let mut cargo = cargo(root);
    cargo.args("tree --quiet --prefix none --format {p}|{f}|".split(' '));
    let output = cargo.args(selection.split(' ')).output().context("cannot run cargo")?;
    ensure!(output.status.success(), "cargo tree: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

fn compare(of_executable: &str, of_tests: &str) -> Vec<Finding> {
    let of_executable = features(of_executable);
    let is_used = |package| of_executable.iter().any(|(used, _)| *used == package);
    let of_tests = features(of_tests);
    let missing = of_tests.difference(&of_executable);
    let missing = missing.filter(|(package, feature)| is_used(*package) && !feature.is_empty());
    let finding = |(package, feature): &(&str, &str)| {
        let what = format!("lacks the feature {feature} of {package}, which the tests switch on");
        Finding::new(MANIFEST, 0, what)
    };
    missing.map(finding).collect()
}

/// Pairs of a package and a feature. A package without features has one with an empty name.
fn features(tree: &str) -> BTreeSet<(&str, &str)> {
    let mut pairs = BTreeSet::new();
    for line in tree.lines() {
        if let [package, features, _] = Vec::from_iter(line.split('|'))[..] {
            pairs.extend(features.split(',').map(|feature| (package, feature)));
        }
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_that_only_the_tests_switch_on_is_named() {
        let of_executable = "tokio v1|net|\nlibc v0.2||\ntokio v1|net| (*)\n";
        let of_tests = "tokio v1|net,test-util|\nlibc v0.2|std|\n\nproptest v1|std|\n";
        let found = compare(of_executable, of_tests);
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].what.contains("std of libc"), "{found:?}");
        assert!(found[1].what.contains("test-util of tokio"), "{found:?}");
        assert_eq!(compare(of_executable, of_executable), []);
    }
}
