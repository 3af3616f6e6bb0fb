//! What `cargo package` needs of the manifests, so that every crate can be packaged: CI packages them, this says at once why it
//! would fail.

use toml::{Table, Value};

use super::arrows::never_ships;
use super::{Finding, TextFile};

/// Checks one manifest. What is no TOML has its finding elsewhere.
pub(super) fn check(file: &TextFile) -> Vec<Finding> {
    let Ok(manifest) = file.text.parse::<Table>() else { return Vec::new() };
    let text = |table: &Value, key| table.get(key).and_then(Value::as_str).map(str::to_owned);
    let mut findings = Vec::new();
    if let Some(package) = manifest.get("package")
        && text(package, "description").is_none_or(|description| description.is_empty())
    {
        findings.push(Finding::new(&file.path, 0, "has no description, which a package needs"));
    }
    let Some(workspace) = manifest.get("workspace") else { return findings };
    let version = workspace.get("package").and_then(|package| text(package, "version"));
    let dependencies = workspace.get("dependencies").and_then(Value::as_table);
    for (name, dependency) in dependencies.into_iter().flatten() {
        if dependency.get("path").is_none() {
            continue;
        }
        let found = text(dependency, "version");
        // The helpers of tests depend on the crates under test, so a version would close a circle that cannot be packaged.
        let expected = version.clone().filter(|_| !never_ships(name));
        if found != expected {
            let what = match expected {
                Some(version) => format!(
                    "{name} needs version = {version:?}, as the workspace has it, to be packaged"
                ),
                None => format!("{name} has a version, and only tests may depend on it"),
            };
            findings.push(Finding::new(&file.path, 0, what));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(text: &str) -> Vec<String> {
        let file = TextFile { path: "Cargo.toml".into(), text: text.into() };
        check(&file).into_iter().map(|finding| finding.what).collect()
    }

    #[test]
    fn what_keeps_a_crate_from_being_packaged_is_said() {
        let workspace = "[workspace.package]\nversion = \"0.2.0\"\n[workspace.dependencies]\n";
        for (text, expected) in [
            ("[package]\nname = \"x\"\n".to_owned(), "description"),
            (
                format!("{workspace}ringfort-log = {{ path = \"l\" }}\n"),
                "ringfort-log needs version = \"0.2.0\"",
            ),
            (
                format!("{workspace}ringfort-log = {{ path = \"l\", version = \"0.1.0\" }}\n"),
                "\"0.2.0\"",
            ),
            (
                format!("{workspace}ringfort-sim = {{ path = \"s\", version = \"0.2.0\" }}\n"),
                "only tests",
            ),
        ] {
            let found = findings(&text);
            assert!(found.len() == 1 && found[0].contains(expected), "{text}: {found:?}");
        }
        let good = format!(
            "{workspace}serde = \"1\"\nringfort-log = {{ path = \"l\", version = \"0.2.0\" }}\nringfort-sim = {{ path = \"s\" }}\n"
        );
        assert_eq!(findings(&good), Vec::<String>::new());
        assert_eq!(
            findings("[package]\nname = \"x\"\ndescription = \"X\"\n"),
            Vec::<String>::new()
        );
    }
}
