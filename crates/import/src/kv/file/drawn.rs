//! Recognises tables that were formatted for people: by Markdown, a database shell or `column -t`.
//!
//! Such a table pads, shortens and escapes its cells, so its keys and values cannot be read back reliably.

pub(super) const CAUSE: &str = "this table is formatted for people, so its cells may be padded or shortened: \
    export the data as CSV or JSON instead";

/// Whether a line is a border, or separates the header from the rows.
pub(super) fn is_rule(line: &str) -> bool {
    let line = line.trim();
    let is_stroke = |c: char| "-=+|:,; \t".contains(c) || is_box(c);
    let is_long = ["---", "===", "──", "══", "━━", "-|", "|-", "-+-"]
        .iter()
        .any(|stroke| line.contains(stroke));
    // A row of CSV can have strokes in its key, but then has an empty cell or text.
    let has_empty_cell = line.split([',', ';']).any(|cell| cell.trim().is_empty());
    is_long && !has_empty_cell && line.chars().all(is_stroke)
}

/// Whether a line begins with the left border of a table.
pub(super) fn has_border(line: &str) -> bool {
    let line = line.trim_start();
    line.starts_with("| ") || line.starts_with(is_box)
}

/// Whether only runs of spaces separate the cells of a line.
pub(super) fn is_aligned(line: &str) -> bool {
    line.trim().contains("  ") && !line.contains([',', ';', '\t', '|'])
}

fn is_box(c: char) -> bool {
    ('\u{2500}'..='\u{257f}').contains(&c)
}
