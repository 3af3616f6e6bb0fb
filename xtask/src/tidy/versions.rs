//! The versions of the executable and of the libraries tell releases apart.
//!
//! The newest section of the changelog names both versions. Each has to be higher than in the section before, and every file that repeats a
//! version has to agree. The check needs no history in git, so it also works in a shallow clone.

use super::{Finding, TextFile};

const CHANGELOG: &str = "CHANGELOG.md";
/// In a section of the changelog, the version of the libraries follows these words.
const LIBRARIES: &str = "The Rust client and the SDKs have version ";

/// Files, and a text in each in which `{}` stands for the version of the executable. `cargo xtask chart` compares the chart.
const OF_EXECUTABLE: [(&str, &str); 2] = [
    ("crates/ringfort/Cargo.toml", "\nversion = \"{}\""),
    ("crates/server/src/lib.rs", "VERSION: &str = \"{}\""),
];
/// The same for the version of the libraries. [`packages`](super::packages) compares the dependencies between crates.
const OF_LIBRARIES: [(&str, &str); 8] = [
    ("Cargo.toml", "\nversion = \"{}\""),
    ("sdk/go/README.md", "ringfort-go-{}.tar.gz"),
    ("sdk/go/task", "\nversion={}\n"),
    ("sdk/python/README.md", "ringfort-{}-py3"),
    ("sdk/python/pyproject.toml", "\nversion = \"{}\""),
    ("sdk/typescript/README.md", "ringfort-js-{}.tgz"),
    ("sdk/typescript/package-lock.json", "\n  \"version\": \"{}\""),
    ("sdk/typescript/package.json", "\n  \"version\": \"{}\""),
];

pub(super) fn check(files: &[TextFile]) -> Vec<Finding> {
    let text_of = |path: &str| {
        files.iter().find(|file| file.path == path).map_or("", |file| file.text.as_str())
    };
    let mut sections = text_of(CHANGELOG).split("\n## ").skip(1).map(versions_of);
    let (Some(Some(newest)), Some(Some(before))) = (sections.next(), sections.next()) else {
        let what = format!("each of the two newest sections needs the line \"{LIBRARIES}X.Y.Z.\"");
        return vec![Finding::new(CHANGELOG, 0, what)];
    };
    let mut findings = Vec::new();
    for (owner, version, released, places) in [
        ("executable", newest.0, before.0, &OF_EXECUTABLE[..]),
        ("libraries", newest.1, before.1, &OF_LIBRARIES[..]),
    ] {
        if numbers(version) <= numbers(released) {
            let what = format!("the version of the {owner} must be higher than {released}");
            findings.push(Finding::new(CHANGELOG, 0, what));
        }
        for (path, pattern) in places {
            let expected = pattern.replace("{}", version);
            if !text_of(path).contains(&expected) {
                let what = format!("needs `{}` to agree with {CHANGELOG}", expected.trim());
                findings.push(Finding::new(path, 0, what));
            }
        }
    }
    findings
}

/// The versions of the executable and of the libraries in a section that begins like `0.3.0, 2027-01-01`.
fn versions_of(section: &str) -> Option<(&str, &str)> {
    let libraries = section.lines().find_map(|line| line.strip_prefix(LIBRARIES))?;
    Some((section.split([',', '\n']).next()?, libraries.strip_suffix('.')?))
}

/// Major, minor and patch, without a suffix such as `-rc1`.
fn numbers(version: &str) -> Vec<u64> {
    version.split(['.', '-']).take(3).map_while(|part| part.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A tree whose files agree on these versions, after the release of 0.9.0 with libraries of 0.1.9.
    fn tree(executable: &str, libraries: &str) -> Vec<TextFile> {
        let text = format!(
            "# Changelog\n\n## {executable}, unreleased\n\n{LIBRARIES}{libraries}.\n\n## 0.9.0, 2027-01-01\n\n{LIBRARIES}0.1.9.\n"
        );
        let file = |(path, pattern): (&str, &str), version| TextFile {
            path: path.into(),
            text: pattern.replace("{}", version),
        };
        let mut files = vec![TextFile { path: CHANGELOG.into(), text }];
        files.extend(OF_EXECUTABLE.map(|place| file(place, executable)));
        files.extend(OF_LIBRARIES.map(|place| file(place, libraries)));
        files
    }

    fn findings(files: &[TextFile]) -> Vec<String> {
        check(files).iter().map(Finding::to_string).collect()
    }

    #[test]
    fn both_versions_have_to_rise() {
        assert_eq!(findings(&tree("0.10.0", "0.1.10")), Vec::<String>::new());
        assert_eq!(
            findings(&tree("0.10.0", "0.1.9")),
            ["CHANGELOG.md: the version of the libraries must be higher than 0.1.9"]
        );
        assert_eq!(
            findings(&tree("0.8.0", "0.1.10")),
            ["CHANGELOG.md: the version of the executable must be higher than 0.9.0"]
        );
    }

    #[test]
    fn a_file_that_keeps_the_released_version_is_named() {
        let released = tree("0.9.0", "0.1.9");
        for (index, stale) in released.iter().enumerate().skip(1) {
            let mut files = tree("0.10.0", "0.1.10");
            files[index] = stale.clone();
            let found = check(&files);
            assert!(found.len() == 1 && found[0].file == stale.path, "{found:?}");
        }
    }

    #[test]
    fn a_new_section_has_to_name_the_version_of_the_libraries() {
        let mut files = tree("0.10.0", "0.1.10");
        files[0].text = files[0].text.replacen("\n## ", "\n## 0.11.0, unreleased\n\n## ", 1);
        assert!(findings(&files)[0].contains("needs the line"));
    }
}
