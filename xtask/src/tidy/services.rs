//! The services of `server` reach its shell only through the traits that their signatures name.

use super::imports::imports;
use super::tokens::product_tokens;
use super::{Finding, TextFile};

const SOURCE: &str = "crates/server/src/";
const SERVICES: &str = "crates/server/src/services/";
const SHELL: &str = "crates/server/src/shell/";

/// What a service may import from the shell: the small files of the data directory, the translation of settings, and the errors of a
/// start. None of them leads to the state of a running node.
const OPEN: [&str; 3] = ["directory/", "settings.rs", "start/start_error.rs"];

const REMEDY: &str = "a service takes a trait of services/handles.rs instead";

pub(super) fn check(files: &[TextFile]) -> Vec<Finding> {
    let named = files.iter().filter(|file| file.path.starts_with(SERVICES) && names_host(file));
    let named = named.map(|file| Finding::new(&file.path, 0, format!("names `Host`: {REMEDY}")));
    // This also finds `Shared`, and whatever the shell offers that contains a `Host`.
    let imported = imports(files, SOURCE).into_iter().filter_map(|((from, to), names)| {
        let to = to.strip_prefix(SHELL).filter(|_| from.starts_with(SERVICES))?;
        let names = Vec::from_iter(names).join("`, `");
        let what = format!("imports `{names}` from shell/{to}: {REMEDY}");
        (!OPEN.iter().any(|open| to.starts_with(open))).then(|| Finding::new(&from, 0, what))
    });
    named.chain(imported).collect()
}

/// Other crates have traits of the same name, such as `ringfort_mirror::Host`. A service writes those with their crate.
fn names_host(file: &TextFile) -> bool {
    product_tokens(&file.text).array_windows().any(|[owner, separator, name]| {
        name == "Host" && !(separator == "::" && owner.starts_with("ringfort_"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(path: &str, text: &str) -> usize {
        let files = [
            ("lib.rs", "mod services; mod shell; use shell::host::Shared as Everything;"),
            ("shell/mod.rs", "pub mod host; pub mod directory; pub use host::Host as Renamed;"),
            ("shell/host.rs", "pub struct Host; pub struct Shared;"),
            ("shell/directory/mod.rs", "pub const MARKER: &str = \"\";"),
            (path, text),
        ];
        let file = |(path, text): (&str, &str)| TextFile {
            path: format!("{SOURCE}{path}"),
            text: text.to_owned(),
        };
        check(&files.map(file)).len()
    }

    #[test]
    fn a_service_gets_neither_the_host_nor_anything_else_of_the_running_shell() {
        for text in [
            "fn run(host: &Host) {}",
            "use crate::shell::host::Host;",
            "use crate::shell::Renamed;",
            "fn run(all: &super::super::shell::host::Shared) {}",
        ] {
            assert!(count("services/a.rs", text) > 0, "{text}");
            assert_eq!(count("shell/a.rs", text), 0, "{text}");
        }
    }

    #[test]
    fn comments_other_crates_and_the_data_directory_are_allowed() {
        for text in [
            "// Host\nfn run(shell: &impl Catalog, scripts: ScriptHost) {}",
            "impl ringfort_mirror::Host for Calls {}",
            "use crate::shell::directory::MARKER;",
        ] {
            assert_eq!(count("services/a.rs", text), 0, "{text}");
        }
    }
}
