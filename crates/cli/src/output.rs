//! What commands print: tables for people, JSON for programs, bytes as they are.

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// What a server says at its start if it was built with the development profile.
pub(crate) const SLOW_BUILD: Option<&str> = match cfg!(debug_assertions) {
    true => Some(
        "this is a development build, which is not built for speed: use `cargo build --release` for benchmarks and production",
    ),
    false => None,
};

mod table;

pub(crate) use ringfort_status::text::{date, grouped, human_size, span};
pub(crate) use table::{
    columns, folded, narrowed_text, print_searchable_table, print_table, table_text,
    unbroken_table, with_coloured_state,
};

/// How a command prints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// For people
    #[default]
    Table,
    /// For programs
    Json,
}

/// Writes to standard output. Unlike `println!`, a reader that went away is an error to handle, not a panic.
pub(crate) fn print(bytes: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(bytes)?;
    out.flush()
}

/// Writes a line to standard output.
pub(crate) fn print_line(line: &str) -> io::Result<()> {
    print(format!("{line}\n").as_bytes())
}

/// Writes a JSON document on one line.
pub(crate) fn print_json(document: &serde_json::Value) -> io::Result<()> {
    print_line(&document.to_string())
}

/// Prints the result of a change that has already been made. If standard output fails, the result goes to standard error, and the
/// exit code does not change.
pub(crate) fn print_answer(answer: &impl Display) {
    match print_line(&answer.to_string()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            say(&format!("ringfort: standard output cannot be written ({error}): {answer}"));
        }
        // The reader has closed the pipe.
        Ok(()) | Err(_) => {}
    }
}

/// Prints a message on standard error. A failure is ignored: the command itself has not failed.
pub(crate) fn say(text: &str) {
    io::stderr().write_all(format!("{text}\n").as_bytes()).unwrap_or_default();
}

/// Whether text for this stream may have colours: it is a terminal, and nothing asks for plain text (<https://no-color.org>).
pub(crate) fn has_colours(stream: &impl IsTerminal) -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    has_bars(stream) && !is_set("NO_COLOR")
}

/// Whether this stream shows progress bars: it is a terminal that can move its cursor.
pub(crate) fn has_bars(stream: &impl IsTerminal) -> bool {
    let is_dumb = std::env::var_os("TERM").is_some_and(|terminal| terminal == "dumb");
    stream.is_terminal() && !is_dumb
}

/// Whether standard output is a terminal.
pub(crate) fn is_terminal() -> bool {
    io::stdout().is_terminal()
}

/// Bytes as text for standard output.
pub(crate) fn escape(bytes: &[u8]) -> String {
    ringfort_status::text::escape(bytes, is_terminal())
}

/// Puts bytes into a JSON object under `name` where they are UTF-8, else under `name_b64`.
pub(crate) fn put_bytes(
    object: &mut serde_json::Map<String, serde_json::Value>,
    name: &str,
    bytes: &[u8],
) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.into(), text.into()),
        Err(_) => object.insert(format!("{name}_b64"), STANDARD.encode(bytes).into()),
    };
}

/// Names that users chose, escaped and separated by commas. `-` if there are none.
pub(crate) fn list(names: &[String]) -> String {
    if names.is_empty() { "-".into() } else { escape(names.join(", ").as_bytes()) }
}

/// Says that not all entries of a list are shown, and what shows them. Empty if all are shown.
pub(crate) fn more(all: usize, shown: usize, where_else: &str) -> String {
    match all.saturating_sub(shown) {
        0 => String::new(),
        rest => format!("… and {rest} more: {where_else} shows all\n"),
    }
}

/// Joins sentences, with or without their full stops. Empty ones are left out.
pub(crate) fn join_sentences(sentences: &[String]) -> String {
    let mut text = String::new();
    for sentence in sentences.iter().filter(|sentence| !sentence.is_empty()) {
        text += match text.chars().last() {
            None => "",
            Some('.' | '!' | '?') => " ",
            Some(_) => "; ",
        };
        text += sentence;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_printed_stays_on_its_line() {
        assert_eq!(escape("a\tb\nü\\\u{1b}".as_bytes()), "a\\tb\\nü\\\\\\u{1b}");
        assert_eq!(escape(&[b'a', 0xff, 0]), "a\\xff\\u{0}");
    }
}
