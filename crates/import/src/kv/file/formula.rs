//! Keeps a spreadsheet from taking a cell for a formula.
//!
//! Such a cell is written with an apostrophe in front, and read without it. A cell that already has apostrophes in front of a formula
//! gets one more, so every text is read back unchanged. Other apostrophes stay.

/// Spreadsheets for East Asian languages also take the full-width signs.
const SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Whether the text needs an apostrophe in front.
pub(super) fn needs_guard(text: &str) -> bool {
    is_formula(text.trim_start_matches('\'')) && !is_negative_number(text)
}

/// The text of a cell without the apostrophe that guards it.
pub(super) fn unguarded(cell: &str) -> &str {
    cell.strip_prefix('\'').filter(|rest| is_formula(rest.trim_start_matches('\''))).unwrap_or(cell)
}

/// Some spreadsheets drop white space before they look for a sign.
fn is_formula(text: &str) -> bool {
    text.starts_with(['\t', '\r', '\n']) || text.trim_start().starts_with(SIGNS)
}

fn is_negative_number(text: &str) -> bool {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    text.strip_prefix('-').is_some_and(|number| number.splitn(2, '.').all(is_digits))
}
