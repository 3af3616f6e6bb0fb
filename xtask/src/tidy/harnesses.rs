//! A library without unit tests or without examples in its documentation switches that harness off, because each harness costs a
//! compilation. A test that is added to such a library would never run.

use toml::Table;

use super::{Finding, TextFile};

/// Checks the library of one manifest. A manifest that is no TOML has its finding elsewhere.
pub(super) fn check(manifest: &TextFile, files: &[TextFile]) -> Vec<Finding> {
    let Ok(table) = manifest.text.parse::<Table>() else { return Vec::new() };
    let is_off = |key| table.get("lib").and_then(|lib| lib.get(key)?.as_bool()) == Some(false);
    let sources = manifest.path.replace("Cargo.toml", "src/");
    // Beside a library, most files may belong to the program, which has its own harness.
    if files.iter().any(|file| file.path == format!("{sources}main.rs")) {
        return Vec::new();
    }
    // `cargo xtask system-tests` asks for the unit tests of the simulator explicitly.
    let is_off = |key| is_off(key) && (key, sources.as_str()) != ("test", "testing/sim/src/");
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| file.path.starts_with(&sources)) {
        for (key, has_test) in
            [("test", has_unit_test as fn(&str) -> bool), ("doctest", has_example)]
        {
            if is_off(key) && has_test(&file.text) {
                let what = format!(
                    "has a test that never runs: remove `{key} = false` from {}",
                    manifest.path
                );
                findings.push(Finding::new(&file.path, 0, what));
            }
        }
    }
    findings
}

fn has_unit_test(text: &str) -> bool {
    text.contains("#[cfg(test)]")
}

/// Whether a documentation comment opens a block of Rust.
fn has_example(text: &str) -> bool {
    let fences = text
        .lines()
        .map(str::trim)
        .filter_map(|line| line.strip_prefix("/// ```").or_else(|| line.strip_prefix("//! ```")));
    let is_rust = |tag| matches!(tag, "" | "rust" | "no_run" | "compile_fail" | "should_panic");
    fences.step_by(2).filter_map(|tags| tags.split(',').next()).any(is_rust)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(lib: &str, source: &str) -> usize {
        let file = |path: &str, text: String| TextFile { path: path.into(), text };
        let manifest = file("crates/x/Cargo.toml", format!("[lib]\n{lib}"));
        check(&manifest, &[file("crates/x/src/lib.rs", source.into())]).len()
    }

    #[test]
    fn a_test_needs_its_harness() {
        assert_eq!(findings("test = false", "#[cfg(test)]\nmod tests;"), 1);
        assert_eq!(findings("doctest = false", "#[cfg(test)]\nmod tests;"), 0);
        assert_eq!(findings("doctest = false", "/// ```compile_fail,E0308\n/// a();\n/// ```"), 1);
        assert_eq!(findings("doctest = false", "//! ```text\n//! a drawing\n//! ```"), 0);
    }
}
