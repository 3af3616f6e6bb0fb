//! Which crate may depend on which: the table of ARCHITECTURE.md, and what only tests use.

use toml::{Table, Value};

use super::Finding;

/// Arrows of each crate, besides the one to `types` that everyone has.
#[rustfmt::skip]
const ARROWS: [(&str, &[&str]); 42] = [
    ("types", &[]),
    ("request", &[]),
    ("raft", &[]),
    ("placement", &[]),
    ("retry", &["request", "placement"]),
    ("disk", &[]),
    ("log", &["disk"]),
    ("engine", &["disk"]),
    ("tables", &["engine"]),
    ("replica", &["request", "disk", "raft", "log", "engine"]),
    ("redis", &["request"]),
    ("cluster", &["request", "raft", "placement", "disk", "log", "proto", "status"]),
    ("node", &["request", "cluster", "raft", "placement", "retry", "disk", "log", "engine", "replica", "proto", "mirror", "redis", "status"]),
    ("proto", &["request", "raft"]),
    ("dial", &[]),
    ("auth", &["request", "tls"]),
    ("tls", &[]),
    ("api", &["request", "auth", "mirror", "status"]),
    ("listener", &["auth", "tls", "api"]),
    ("otlp", &["request", "api", "status"]),
    ("server", &["request", "cluster", "node", "listener", "disk", "tables", "dial", "auth", "tls", "api", "proto", "backup", "mirror", "client", "redis", "status"]),
    ("client", &["request", "tls", "retry", "dial"]),
    ("router", &["request", "auth", "tls", "api", "listener", "client", "status"]),
    ("backup", &["request", "mirror", "status"]),
    ("import", &["request", "client", "redis", "status"]),
    ("mirror", &["request"]),
    ("status", &["request", "mirror"]),
    ("bench", &["client"]),
    ("ringfort", &["cli", "redis"]),
    ("cli", &["request", "api", "listener", "otlp", "server", "auth", "tls", "router", "client", "bench", "backup", "import", "mirror", "status"]),
    ("check", &[]),
    ("sim-random", &[]),
    ("sim-disk", &["disk", "sim-random"]),
    ("sim-raft", &["raft", "sim-random"]),
    ("sim-node", &["request", "disk", "log", "engine", "raft", "proto", "cluster", "node", "sim-disk"]),
    ("sim", ANY),
    ("fuzz", ANY),
    ("system", ANY),
    ("testkit", &["client", "check"]),
    ("conformance", &["client", "testkit"]),
    ("faults", &["check", "testkit"]),
    ("lab", &["testkit"]),
];

/// May depend on every crate that ships, and on the helpers of tests.
const ANY: &[&str] = &["*"];
/// The helpers of tests. The tests of every crate may use them.
const HELPERS: [&str; 6] = ["check", "testkit", "sim-random", "sim-disk", "sim-raft", "sim-node"];
/// The other crates in `testing/`. They use much of the workspace, so a crate that depended on one would be slow to build and to test.
const TOOLS: [&str; 6] = ["sim", "system", "fuzz", "conformance", "faults", "lab"];

/// Whether a package is in `testing/`.
pub(super) fn never_ships(package: &str) -> bool {
    short(package).is_some_and(|name| HELPERS.contains(&name) || TOOLS.contains(&name))
}

/// Checks one manifest: its arrows, and that it takes the workspace's lints.
pub(super) fn check(path: &str, text: &str) -> Vec<Finding> {
    let manifest: Table = match text.parse() {
        Ok(manifest) => manifest,
        Err(error) => return vec![Finding::new(path, 0, format!("is no TOML: {error}"))],
    };
    let Some(package) =
        manifest.get("package").and_then(|package| package.get("name")).and_then(Value::as_str)
    else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    let takes_lints =
        manifest.get("lints").and_then(|lints| lints.get("workspace")).and_then(Value::as_bool);
    if takes_lints != Some(true) {
        let what = "takes no lints from the workspace: add [lints] workspace = true";
        findings.push(Finding::new(path, 0, what));
    }
    if package == "xtask" {
        return findings;
    }
    findings.extend(check_name(path, package));
    let name = short(package).unwrap_or(package);
    let Some((_, allowed)) = ARROWS.iter().find(|(from, _)| *from == name) else {
        let what = format!("{name} is in no table of arrows (ARCHITECTURE.md, xtask's arrows.rs)");
        findings.push(Finding::new(path, 0, what));
        return findings;
    };
    for (kind, dependency) in dependencies(&manifest) {
        if !is_allowed(allowed, kind, &dependency) {
            let what = format!("forbidden arrow: {name} -> {dependency} ({kind})");
            findings.push(Finding::new(path, 0, what));
        }
    }
    findings
}

fn is_allowed(allowed: &[&str], kind: Kind, to: &str) -> bool {
    if TOOLS.contains(&to) {
        return false;
    }
    to == "types"
        || allowed == ANY
        || allowed.contains(&to)
        || (kind == Kind::Dev && HELPERS.contains(&to))
}

/// A package `ringfort-x` lives in `crates/x`, or in `testing/x` if it never ships.
fn check_name(path: &str, package: &str) -> Option<Finding> {
    let expected = manifest_path(short(package).unwrap_or(package));
    (path != expected).then(|| Finding::new(path, 0, format!("{package} belongs into {expected}")))
}

fn manifest_path(name: &str) -> String {
    let folder = if never_ships(&format!("ringfort-{name}")) { "testing" } else { "crates" };
    format!("{folder}/{name}/Cargo.toml")
}

fn short(package: &str) -> Option<&str> {
    package.strip_prefix("ringfort-")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Normal,
    Build,
    Dev,
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Normal => "dependency",
            Self::Build => "build-dependency",
            Self::Dev => "dev-dependency",
        })
    }
}

/// Crates of this workspace that a manifest names, without their prefix; those for one target only included.
fn dependencies(manifest: &Table) -> Vec<(Kind, String)> {
    let targets = manifest.get("target").and_then(Value::as_table);
    let tables = targets
        .into_iter()
        .flat_map(|targets| targets.values().filter_map(Value::as_table))
        .chain([manifest]);
    let mut found = Vec::new();
    for table in tables {
        for (kind, key) in [
            (Kind::Normal, "dependencies"),
            (Kind::Build, "build-dependencies"),
            (Kind::Dev, "dev-dependencies"),
        ] {
            let Some(listed) = table.get(key).and_then(Value::as_table) else {
                continue;
            };
            for (name, value) in listed {
                let package = value.get("package").and_then(Value::as_str).unwrap_or(name);
                if let Some(short) = short(package) {
                    found.push((kind, short.to_owned()));
                } else if package == "ringfort" {
                    found.push((kind, package.to_owned()));
                }
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(name: &str, dependencies: &str) -> Vec<String> {
        let package = if name == "ringfort" { name.to_owned() } else { format!("ringfort-{name}") };
        let text =
            format!("[package]\nname = \"{package}\"\n[lints]\nworkspace = true\n{dependencies}\n");
        check(&manifest_path(name), &text).into_iter().map(|finding| finding.what).collect()
    }

    #[test]
    fn an_arrow_of_the_table_is_fine() {
        for (name, dependencies) in [
            ("log", "[dependencies]\nringfort-types = {}\nringfort-disk = {}\ntokio = \"1\""),
            ("log", "[dev-dependencies]\nringfort-sim-disk = {}\nringfort-testkit = {}"),
            ("sim", "[dependencies]\nringfort-node = {}\nringfort-check = {}"),
            ("testkit", "[dependencies]\nringfort-check = {}\nringfort-client = {}"),
            ("cli", "[dependencies]\nringfort-server = {}"),
        ] {
            assert_eq!(findings(name, dependencies), Vec::<String>::new(), "{name}");
        }
    }

    #[test]
    fn any_other_arrow_is_forbidden() {
        for (name, dependencies, arrow) in [
            ("types", "[dependencies]\nringfort-disk = {}", "types -> disk"),
            ("raft", "[dependencies]\nringfort-log = {}", "raft -> log"),
            ("log", "[dependencies]\nringfort-sim-disk = {}", "log -> sim-disk"),
            ("log", "[dev-dependencies]\nringfort-sim = {}", "log -> sim (dev"),
            ("fuzz", "[dependencies]\nringfort-sim = {}", "fuzz -> sim"),
            ("sim-disk", "[dependencies]\nringfort-node = {}", "sim-disk -> node"),
            ("log", "[build-dependencies]\nringfort-node = {}", "log -> node (build"),
            ("engine", "[dev-dependencies]\nringfort-log = {}", "engine -> log (dev"),
            ("api", "[dependencies]\nringfort-node.workspace = true", "api -> node"),
            ("node", "[dependencies]\nx = { package = \"ringfort-server\" }", "node -> server"),
            ("server", "[dependencies]\nringfort = {}", "server -> ringfort"),
            ("node", "[target.'cfg(unix)'.dependencies]\nringfort-api = {}", "node -> api"),
        ] {
            let found = findings(name, dependencies);
            assert_eq!(found.len(), 1, "{name}: {found:?}");
            assert!(found[0].contains(arrow), "{found:?}");
        }
    }

    #[test]
    fn a_crate_has_its_place_its_lints_and_its_row() {
        let found = check("crates/b/Cargo.toml", "[package]\nname = \"ringfort-log\"\n");
        let text: Vec<&str> = found.iter().map(|finding| finding.what.as_str()).collect();
        assert!(text[0].contains("lints"), "{text:?}");
        assert!(text[1].contains("crates/log"), "{text:?}");
        assert!(findings("misc", "")[0].contains("table of arrows"));
        let root = "[workspace]\nmembers = []\n[workspace.dependencies]\nringfort-log = {}\n";
        assert!(check("Cargo.toml", root).is_empty());
        assert!(check("Cargo.toml", "[").len() == 1);
    }
}
