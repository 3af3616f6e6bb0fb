//! Replaces the tables and the chart of the engines in the documentation.

use std::fs;
use std::path::Path;

use anyhow::Context;

use super::chart;
use super::report::Report;

const PAGE: &str = "docs/reference/benchmarks.md";
const CHART: &str = "docs/reference/engines.svg";
const CHART_TITLE: &str = "Operations per second by storage engine, longer is better";
const BEGIN: &str = "<!-- The following is written by cargo xtask engines. -->\n";
const END: &str = "<!-- End of the written part. -->\n";

/// Writes both files.
pub(super) fn write(root: &Path, report: &Report<'_>) -> anyhow::Result<()> {
    let path = root.join(PAGE);
    let page = fs::read_to_string(&path).with_context(|| format!("cannot read {PAGE}"))?;
    let name = Path::new(CHART).file_name().unwrap_or_default().to_string_lossy();
    let content = format!("![{CHART_TITLE}]({name})\n\n{}", report.markdown());
    let page = replace(&page, &content)
        .with_context(|| format!("{PAGE} must contain these lines: {BEGIN}{END}"))?;
    fs::write(&path, page).with_context(|| format!("cannot write {PAGE}"))?;
    fs::write(root.join(CHART), chart::draw(CHART_TITLE, &report.panels()))
        .with_context(|| format!("cannot write {CHART}"))?;
    eprintln!("wrote {PAGE} and {CHART}");
    Ok(())
}

/// Replaces what is between the markers. `None` if a marker is missing.
fn replace(page: &str, content: &str) -> Option<String> {
    let (before, rest) = page.split_once(BEGIN)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{BEGIN}\n{content}\n{END}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_marked_part_is_replaced() {
        let page = format!("before\n{BEGIN}old\n{END}after\n");
        let replaced = replace(&page, "new\n").unwrap();
        assert_eq!(replaced, format!("before\n{BEGIN}\nnew\n\n{END}after\n"));
        assert_eq!(replace(&replaced, "new\n").unwrap(), replaced);
        assert_eq!(replace("before\nafter\n", "new"), None);
    }

    #[test]
    fn the_page_has_the_markers() {
        let page = fs::read_to_string(crate::workspace_root().join(PAGE)).unwrap();
        assert!(replace(&page, "").is_some());
    }
}
