//! Documents: links that point nowhere, tests that do not exist, names of decisions, and the one command that both README and CI run.

use std::collections::BTreeMap;

use super::{Finding, TextFile};

/// The commands that run the tests, in the README and in `.ci/run`.
const TEST_COMMANDS: [&str; 2] =
    ["cargo test --workspace --no-fail-fast", "cargo xtask system-tests"];
/// The page that names a test for each pair of a feature and a situation.
const FEATURE_PAIRS: &str = "docs/internals/feature-pairs.md";

/// Relative links of a document must lead to a file or directory of the tree, and their anchors to a heading.
pub(super) fn check_links(file: &TextFile, files: &[TextFile], paths: &[String]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (number, line) in prose(&file.text) {
        for target in link_targets(line) {
            if !leads_somewhere(&file.path, &target, files, paths) {
                let what = format!("the link to {target} leads nowhere");
                findings.push(Finding::new(&file.path, number, what));
            }
        }
    }
    findings
}

/// On the page of feature pairs, a link to a Rust file whose text is code must name a function of that file.
pub(super) fn check_named_tests(files: &[TextFile]) -> Vec<Finding> {
    let find = |path: &str| files.iter().find(|file| file.path == path);
    let mut findings = Vec::new();
    for (number, line) in find(FEATURE_PAIRS).into_iter().flat_map(|page| prose(&page.text)) {
        let links = line.split("[`").skip(1).filter_map(|rest| {
            let (name, rest) = rest.split_once("`](")?;
            Some((name, rest.split_once(')')?.0)).filter(|(_, target)| target.ends_with(".rs"))
        });
        for (name, target) in links {
            let source = resolve(FEATURE_PAIRS, target).and_then(|path| find(&path));
            if !source.is_some_and(|source| source.text.contains(&format!("fn {name}("))) {
                let what = format!("{target} has no function {name}");
                findings.push(Finding::new(FEATURE_PAIRS, number, what));
            }
        }
    }
    findings
}

/// The lines outside fenced blocks, with their numbers from 1.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut fenced = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        fenced ^= line.trim_start().starts_with("```");
        !fenced
    })
}

/// The anchors that GitHub gives to headings: lower case, hyphens for spaces, no punctuation, and a number for a repetition.
fn anchors(text: &str) -> Vec<String> {
    let mut anchors = Vec::new();
    for (_, line) in prose(text).filter(|(_, line)| line.starts_with('#')) {
        let Some(title) = line.trim_start_matches('#').strip_prefix(' ') else { continue };
        let mut plain = title.trim().to_lowercase().replace(' ', "-");
        plain.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let numbered = (1..=anchors.len()).map(|number| format!("{plain}-{number}"));
        let free =
            std::iter::once(plain.clone()).chain(numbered).find(|one| !anchors.contains(one));
        anchors.extend(free);
    }
    anchors
}

/// What stands in `](…)` and in `[label]: …`, outside inline code.
fn link_targets(line: &str) -> Vec<String> {
    let prose: String = line.split('`').step_by(2).collect::<Vec<_>>().join("`");
    let mut targets = Vec::new();
    for (at, _) in prose.match_indices("](") {
        let rest = &prose[at + 2..];
        if let Some(end) = rest.find(')') {
            targets.push(rest[..end].split(' ').next().unwrap_or_default().to_owned());
        }
    }
    if let Some((label, target)) = prose.split_once("]: ")
        && label.starts_with('[')
        && !label.contains(' ')
    {
        targets.push(target.trim().to_owned());
    }
    targets
}

fn leads_somewhere(document: &str, target: &str, files: &[TextFile], paths: &[String]) -> bool {
    if ["http://", "https://", "mailto:"].iter().any(|prefix| target.starts_with(prefix)) {
        return true;
    }
    let (relative, anchor) = target.split_once('#').unwrap_or((target, ""));
    let Some(path) = resolve(document, relative) else { return false };
    if !anchor.is_empty() && path.ends_with(".md") {
        let page = files.iter().find(|file| file.path == path);
        return page.is_some_and(|page| anchors(&page.text).iter().any(|known| known == anchor));
    }
    let directory = format!("{path}/");
    path.is_empty() || paths.iter().any(|known| *known == path || known.starts_with(&directory))
}

/// The path from the root that a link of a document names. `None` if it leaves the tree.
fn resolve(document: &str, relative: &str) -> Option<String> {
    let mut parts: Vec<&str> = document.split('/').collect();
    if !relative.is_empty() {
        parts.pop();
    }
    for part in relative.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop()?;
            }
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

/// Decisions are `docs/rfd/NNNN-title.md`, each number once.
pub(super) fn check_rfd_names(paths: &[String]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut numbers: BTreeMap<&str, &str> = BTreeMap::new();
    for path in paths {
        let Some(name) = path.strip_prefix("docs/rfd/") else {
            continue;
        };
        if name == "README.md" {
            continue;
        }
        let Some(number) = rfd_number(name) else {
            let what = "decisions are named NNNN-words-of-the-title.md";
            findings.push(Finding::new(path, 0, what));
            continue;
        };
        if let Some(other) = numbers.insert(number, path) {
            let what = format!("{other} has the same number");
            findings.push(Finding::new(path, 0, what));
        }
    }
    findings
}

fn rfd_number(name: &str) -> Option<&str> {
    let (number, title) = name.strip_suffix(".md")?.split_once('-')?;
    let words = title.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    let good = number.len() == 4
        && number.bytes().all(|b| b.is_ascii_digit())
        && !title.is_empty()
        && words;
    good.then_some(number)
}

/// CI runs the tests as README says.
pub(super) fn check_test_command(files: &[TextFile]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for path in ["README.md", ".ci/run"] {
        let file = files.iter().find(|file| file.path == path);
        for command in TEST_COMMANDS {
            // A comment may follow the command. Further arguments would select other tests.
            let is_command = |line: &str| {
                line.split('#').next().is_some_and(|code| code.trim_end().ends_with(command))
            };
            if !file.is_some_and(|file| file.text.lines().any(is_command)) {
                findings.push(Finding::new(path, 0, format!("has no line that runs {command:?}")));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> TextFile {
        TextFile { path: path.to_owned(), text: text.to_owned() }
    }

    fn paths(paths: &[&str]) -> Vec<String> {
        paths.iter().map(|path| (*path).to_owned()).collect()
    }

    #[test]
    fn links_lead_somewhere() {
        let known = paths(&["README.md", "docs/a.md", "docs/rfd/0001-x.md"]);
        let files = [file("README.md", "# Top\n## Here\n")];
        for (document, text, findings) in [
            ("README.md", "[a](docs/a.md) [b](docs/) [c](#here) [d](https://x/y)", 0),
            ("docs/a.md", "[a](../README.md#top) [b](rfd/0001-x.md \"title\")", 0),
            ("docs/a.md", "[label]: rfd/0001-x.md", 0),
            ("README.md", "[a](docs/b.md)", 1),
            ("README.md", "[a](doc) and [b](docs/a.md/x)", 2),
            ("docs/a.md", "[a](../../outside.md)", 1),
            ("docs/a.md", "[label]: rfd/0002-y.md", 1),
            ("README.md", "`[a](nowhere)` is code", 0),
            ("README.md", "```\n[a](nowhere)\n```", 0),
        ] {
            let found = check_links(&file(document, text), &files, &known);
            assert_eq!(found.len(), findings, "{text}: {found:?}");
        }
    }

    #[test]
    fn anchors_name_headings() {
        let text = "# From 0.1 to `a_b`, c-d\n## Full\n### Full\n```sh\n# comment\n```\n";
        let (files, known) = ([file("docs/a.md", text)], paths(&["docs/a.md"]));
        for (anchor, findings) in
            [("from-01-to-a_b-c-d", 0), ("full", 0), ("full-1", 0), ("full-2", 1), ("comment", 1)]
        {
            for (document, page) in [("README.md", "docs/a.md"), ("docs/a.md", "")] {
                let link = file(document, &format!("[a]({page}#{anchor})"));
                assert_eq!(check_links(&link, &files, &known).len(), findings, "{link:?}");
            }
        }
    }

    #[test]
    fn named_tests_are_functions_of_their_files() {
        for (text, findings) in [
            ("| a | [`it_works`](../../a.rs), [the file](../../a.rs), [`a page`](a.md) |", 0),
            ("[`it_works`](../../a.rs) and [`it`](../../a.rs)", 1),
            ("[`works`](../../a.rs) [`called`](../../a.rs)", 2),
            ("[`it_works`](../../b.rs)", 1),
        ] {
            let files = [file(FEATURE_PAIRS, text), file("a.rs", "fn it_works() { called() }")];
            assert_eq!(check_named_tests(&files).len(), findings, "{text}");
        }
    }

    #[test]
    fn decisions_have_a_number_and_a_title() {
        let good = paths(&["docs/rfd/0001-one-api.md", "docs/rfd/README.md", "docs/x.md"]);
        assert!(check_rfd_names(&good).is_empty());
        for bad in ["docs/rfd/1-a.md", "docs/rfd/0002-A.md", "docs/rfd/0003.md", "docs/rfd/a.txt"] {
            assert_eq!(check_rfd_names(&paths(&[bad])).len(), 1, "{bad}");
        }
        let twice = paths(&["docs/rfd/0001-a.md", "docs/rfd/0001-b.md"]);
        assert_eq!(check_rfd_names(&twice).len(), 1);
    }

    #[test]
    fn readme_and_ci_run_the_same_tests() {
        let [first, second] = TEST_COMMANDS;
        let readme = file(
            "README.md",
            &format!(
                "Run

    {first}  # quick
    {second}
"
            ),
        );
        let same = file(
            ".ci/run",
            &format!(
                "time {first}
time {second}
"
            ),
        );
        let other = file(
            ".ci/run",
            &format!(
                "{first} --release
{second}
"
            ),
        );
        assert!(check_test_command(&[readme.clone(), same]).is_empty());
        assert_eq!(check_test_command(&[readme, other]).len(), 1);
        assert_eq!(check_test_command(&[]).len(), 4);
    }
}
