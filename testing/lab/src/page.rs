//! Replaces the tables and the chart of a command on the page of benchmarks.

use std::fs;
use std::path::Path;

use anyhow::Context;

use crate::chart::{self, Panel};

const PAGE: &str = "docs/reference/benchmarks.md";
const END: &str = "<!-- End of the written part. -->\n";

/// Writes the part of the page that belongs to a command, and its chart.
pub(crate) fn write(
    root: &Path,
    command: &str,
    title: &str,
    panels: &[Panel],
    markdown: &str,
) -> anyhow::Result<()> {
    let (path, name) = (root.join(PAGE), format!("{command}.svg"));
    let page = fs::read_to_string(&path).with_context(|| format!("cannot read {PAGE}"))?;
    let page = replace(&page, command, &format!("![{title}]({name})\n\n{markdown}"))
        .with_context(|| format!("{PAGE} must contain these lines: {}{END}", begin(command)))?;
    fs::write(&path, page).with_context(|| format!("cannot write {PAGE}"))?;
    fs::write(path.with_file_name(&name), chart::draw(title, panels))
        .with_context(|| format!("cannot write {name}"))?;
    eprintln!("wrote {PAGE} and {name}");
    Ok(())
}

fn begin(command: &str) -> String {
    format!("<!-- The following is written by cargo xtask {command}. -->\n")
}

/// Replaces what is between the markers. `None` if a marker is missing.
fn replace(page: &str, command: &str, content: &str) -> Option<String> {
    let begin = begin(command);
    let (before, rest) = page.split_once(&begin)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{begin}\n{content}\n{END}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_marked_part_is_replaced() {
        let (own, other) = (begin("own"), begin("other"));
        let page = format!("{other}before\n{END}{own}old\n{END}after\n");
        let replaced = replace(&page, "own", "new\n").unwrap();
        assert_eq!(replaced, format!("{other}before\n{END}{own}\nnew\n\n{END}after\n"));
        assert_eq!(replace(&replaced, "own", "new\n").unwrap(), replaced);
        assert_eq!(replace("before\nafter\n", "own", "new"), None);
    }

    #[test]
    fn the_page_has_the_markers() {
        let page = fs::read_to_string(xtask::workspace::root().join(PAGE)).unwrap();
        assert!(["compare", "engines"].iter().all(|command| replace(&page, command, "").is_some()));
    }
}
