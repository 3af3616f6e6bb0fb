//! Tables for people: a head, no borders, and no cell that is broken.
//!
//! A table fits into the terminal, and into 80 columns if there is none. If it is too wide, its optional columns are left out. Then a
//! row goes on in the next line, between two cells or two items of a list: an address that is split over two lines can be neither read nor
//! copied. States have colours on a terminal.

use std::io::{self, IsTerminal};
use std::ops::Range;

use clap::builder::styling::AnsiColor;
use comfy_table::{Cell, Color, ContentArrangement, Row, Table, presets};

use super::{has_colours, print};

/// The width of output that does not go to a terminal.
const COLUMNS: usize = 80;
/// Narrower terminals get [`COLUMNS`] too: some say that they have no columns.
const COLUMNS_MIN: u16 = 40;
/// Blanks between two columns.
const GAP: usize = 2;
/// Blanks before what goes on in another line.
const INDENT: usize = 4;
/// The title of a column whose cells are states.
const STATE: &str = "STATE";

/// A table with a head.
pub(crate) fn unbroken_table<const N: usize>(head: [&str; N]) -> Table {
    let mut table = Table::new();
    table.set_header(head);
    table
}

/// The columns that a table may take on standard output.
pub(crate) fn columns() -> usize {
    // What a test expects does not depend on the terminal in which it runs.
    let columns = Table::new().width().filter(|_| !cfg!(test));
    columns.filter(|columns| *columns >= COLUMNS_MIN).map_or(COLUMNS, usize::from)
}

/// The text of a table as it is printed.
pub(crate) fn table_text(table: Table) -> String {
    narrowed_text(table, &[])
}

/// The same, but the columns with these titles are left out, in this order, while the table is too wide.
pub(crate) fn narrowed_text(table: Table, optional: &[&str]) -> String {
    let columns = columns();
    fitted(&narrowed(table, optional, columns), columns, has_colours(&io::stdout()))
}

/// Prints a table.
pub(crate) fn print_table(table: Table) -> io::Result<()> {
    print(table_text(table).as_bytes())
}

/// Prints a table whose rows are searched with tools such as `grep`. Only a terminal gets rows that take several lines.
pub(crate) fn print_searchable_table(table: Table) -> io::Result<()> {
    if io::stdout().is_terminal() {
        return print_table(table);
    }
    print(fitted(&table, usize::MAX, has_colours(&io::stdout())).as_bytes())
}

/// Gives a text that begins with a state, such as `degraded: …`, the colour of the state, where standard output has colours.
pub(crate) fn with_coloured_state(text: &str) -> String {
    let end = text.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (state, rest) = text.split_at(end);
    let colour = match colour_of(state).filter(|_| has_colours(&io::stdout())) {
        Some(Color::DarkGreen) => AnsiColor::Green,
        Some(Color::DarkYellow) => AnsiColor::Yellow,
        Some(Color::DarkRed) => AnsiColor::Red,
        _ => return text.to_owned(),
    };
    let style = colour.on_default();
    format!("{style}{state}{style:#}{rest}")
}

/// The colour of a state: green is well, yellow will pass or can wait, red needs an operator.
fn colour_of(state: &str) -> Option<Color> {
    match state {
        "active" | "healthy" | "serving" => Some(Color::DarkGreen),
        "degraded" | "draining" | "joining" | "suspect" => Some(Color::DarkYellow),
        "closed" | "down" | "no_leader" | "unavailable" | "unreachable" => Some(Color::DarkRed),
        _ => None,
    }
}

fn narrowed(mut table: Table, optional: &[&str], columns: usize) -> Table {
    for title in optional {
        if parts(&table.column_max_content_widths(), columns).len() == 1 {
            break;
        }
        let head = table.header().map_or_default(cells);
        let kept = |row: Vec<Cell>| {
            let cells = row.into_iter().zip(&head).filter(|(_, head)| head.content() != *title);
            cells.map(|(cell, _)| cell).collect::<Vec<_>>()
        };
        let mut narrower = Table::new();
        narrower.set_header(kept(head.clone())).add_rows(table.row_iter().map(cells).map(kept));
        table = narrower;
    }
    table
}

/// Lays a table out for so many columns.
fn fitted(table: &Table, columns: usize, colours: bool) -> String {
    let widths = table.column_max_content_widths();
    let head = table.header().into_iter();
    let rows: Vec<_> = head.chain(table.row_iter()).map(cells).collect();
    let parts: Vec<_> = parts(&widths, columns)
        .into_iter()
        .map(|part| (part.len(), part_lines(&rows, part, colours)))
        .collect();
    let mut text = String::new();
    for row in 0..rows.len() {
        for (number, (cells, part)) in parts.iter().enumerate() {
            let indent = if number == 0 { 0 } else { INDENT };
            let line = part.get(row).map_or("", |line| line.trim_end());
            // Only a cell that has its line for itself can be too wide. A list then takes several lines.
            let room = if *cells == 1 { columns.saturating_sub(indent) } else { usize::MAX };
            for line in folded(line, ", ", room) {
                text += &format!("{:indent$}{line}\n", "");
            }
        }
    }
    text
}

/// Breaks a text into lines of at most `room` characters, after separators only.
pub(crate) fn folded(text: &str, separator: &str, room: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for piece in text.split_inclusive(separator) {
        match lines.last_mut() {
            Some(line) if line.chars().count() + piece.trim_end().chars().count() <= room => {
                line.push_str(piece);
            }
            _ => lines.push(piece.to_owned()),
        }
    }
    lines.iter().map(|line| line.trim_end().to_owned()).collect()
}

fn cells(row: &Row) -> Vec<Cell> {
    row.cell_iter().cloned().collect()
}

/// Which columns stand together in a line.
fn parts(widths: &[u16], columns: usize) -> Vec<Range<usize>> {
    let mut parts = Vec::new();
    let (mut start, mut used) = (0, 0);
    for (column, width) in widths.iter().enumerate() {
        let width = usize::from(*width);
        if column > start && used + width > columns {
            parts.push(start..column);
            (start, used) = (column, INDENT);
        }
        used += width + GAP;
    }
    parts.push(start..widths.len());
    parts
}

/// The lines of some columns, one for each row.
fn part_lines(rows: &[Vec<Cell>], part: Range<usize>, colours: bool) -> Vec<String> {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.force_no_tty();
    if colours {
        table.enforce_styling();
        table.style_text_only();
    }
    let titles: Vec<_> = rows.first().into_iter().flatten().map(Cell::content).collect();
    for row in rows {
        let cells = part.clone().map(|column| {
            let cell = row.get(column).cloned().unwrap_or_else(|| Cell::new(""));
            let is_state = titles.get(column).is_some_and(|title| title == STATE);
            match colour_of(&cell.content()).filter(|_| is_state) {
                Some(colour) => cell.fg(colour),
                None => cell,
            }
        });
        table.add_row(cells.collect::<Vec<_>>());
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, u16::try_from(GAP).unwrap_or(0)));
    }
    table.lines().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> Table {
        let mut table = unbroken_table(["NODE", "STATE", "CLIENT", "PEER", "ZONE"]);
        for (id, state) in [("a", "active"), ("b", "down")] {
            let address = |port| format!("{id}.cluster.example.org:{port}");
            table.add_row([id, state, &address(7400), &address(7401), "rack-1"]);
        }
        table
    }

    #[test]
    fn a_row_that_is_too_wide_goes_on_between_two_cells() {
        let whole = "\
NODE  STATE   CLIENT                      PEER                        ZONE
a     active  a.cluster.example.org:7400  a.cluster.example.org:7401  rack-1
b     down    b.cluster.example.org:7400  b.cluster.example.org:7401  rack-1
";
        assert_eq!(fitted(&nodes(), 76, false), whole);
        let narrow = "\
NODE  STATE   CLIENT
    PEER                        ZONE
a     active  a.cluster.example.org:7400
    a.cluster.example.org:7401  rack-1
b     down    b.cluster.example.org:7400
    b.cluster.example.org:7401  rack-1
";
        assert_eq!(fitted(&nodes(), 40, false), narrow);
        let last = fitted(&nodes(), 75, false);
        assert!(last.ends_with("b.cluster.example.org:7401\n    rack-1\n"), "{last}");
        // A cell is whole even where it is wider than the terminal.
        assert_eq!(fitted(&nodes(), 10, false).matches("b.cluster.example.org:7401\n").count(), 1);
    }

    #[test]
    fn optional_columns_are_left_out_only_while_the_table_is_too_wide() {
        for (columns, head) in [(76, 5), (75, 4), (47, 3)] {
            let text = fitted(&narrowed(nodes(), &["PEER", "ZONE"], columns), columns, false);
            assert_eq!(text.lines().count(), 3, "{text}");
            assert_eq!(text.lines().next().unwrap().split_whitespace().count(), head, "{text}");
        }
    }

    #[test]
    fn a_long_list_goes_on_between_two_items() {
        let mut table = unbroken_table(["USER", "ROLES"]);
        table.add_row(["ada", &["a-role"; 30].join(", ")]);
        let text = table_text(table);
        assert_eq!(text.matches("a-role").count(), 30);
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }

    #[test]
    fn states_have_colours_and_nothing_else_has() {
        let text = fitted(&nodes(), 100, true);
        let coloured: Vec<_> = text.lines().filter(|line| line.contains('\u{1b}')).collect();
        assert_eq!(coloured.len(), 2, "{text:?}");
        assert!(coloured[0].starts_with("a     \u{1b}["), "{text:?}");
        assert!(!fitted(&nodes(), 100, false).contains('\u{1b}'));
    }
}
