//! Writes the items of a listing as lines of a file.

use std::io::{self, Write};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ringfort_types::format_duration;
use ringfort_types::limits::TTL_MS_MAX;
use ringfort_types::request::Item;

use super::csv_rows::is_sum;
use super::formula;
use super::hints::FileFormat;

/// What a file begins with. A stream cannot know whether it will need the columns for base64.
pub(crate) fn header(format: FileFormat) -> &'static str {
    match format {
        FileFormat::Jsonl => "",
        FileFormat::Csv => "key,value,ttl,key_b64,value_b64\n",
    }
}

/// `listed_ms` is the Unix time at which the item has arrived.
pub(crate) fn write_item(
    out: &mut impl Write,
    format: FileFormat,
    item: &Item,
    listed_ms: u64,
) -> io::Result<()> {
    // A key in its last millisecond must still be importable.
    let ttl_ms = item.ttl_ms.map(|ms| ms.clamp(1, TTL_MS_MAX));
    match format {
        FileFormat::Jsonl => write_object(out, item, ttl_ms, listed_ms),
        FileFormat::Csv => write_record(out, item, ttl_ms),
    }
}

fn write_object(
    out: &mut impl Write,
    item: &Item,
    ttl_ms: Option<u64>,
    listed_ms: u64,
) -> io::Result<()> {
    for (before, name, bytes) in [('{', "key", item.key.as_bytes()), (',', "value", &item.value)] {
        if let Ok(text) = str::from_utf8(bytes) {
            write!(out, "{before}\"{name}\":")?;
            serde_json::to_writer(&mut *out, text)?;
        } else {
            write!(out, "{before}\"{name}_b64\":\"{}\"", STANDARD.encode(bytes))?;
        }
    }
    write!(out, ",\"version\":{}", item.version.0)?;
    if let Some(ttl_ms) = ttl_ms {
        write!(out, ",\"ttl_ms\":{ttl_ms},\"exported_unix_ms\":{listed_ms}")?;
    }
    out.write_all(b"}\n")
}

fn write_record(out: &mut impl Write, item: &Item, ttl_ms: Option<u64>) -> io::Result<()> {
    // A key of white space alone could make the row look empty.
    let key = as_text(item.key.as_bytes()).filter(|key| !key.trim().is_empty());
    let value = as_text(&item.value);
    let encoded = |text: Option<&str>, bytes: &[u8]| match text {
        Some(_) => String::new(),
        None => STANDARD.encode(bytes),
    };
    let ttl = ttl_ms.map_or_default(|ms| format_duration(Duration::from_millis(ms)));
    write_cell(out, key.unwrap_or_default(), b',')?;
    write_cell(out, value.unwrap_or_default(), b',')?;
    write_cell(out, &ttl, b',')?;
    write_cell(out, &encoded(key, item.key.as_bytes()), b',')?;
    write_cell(out, &encoded(value, &item.value), b'\n')
}

/// Spreadsheets drop control characters.
fn as_text(bytes: &[u8]) -> Option<&str> {
    let is_control = |c: char| c.is_control() && !matches!(c, '\t' | '\n' | '\r');
    str::from_utf8(bytes).ok().filter(|text| !text.contains(is_control))
}

/// Unlike the writer of the crate `csv`, this also quotes other separators. A spreadsheet may split at them, and find a formula behind.
fn write_cell(out: &mut impl Write, text: &str, end: u8) -> io::Result<()> {
    let guard = if formula::needs_guard(text) { "'" } else { "" };
    let is_padded = text.starts_with(' ') || text.ends_with(' ');
    if is_padded || is_sum(text) || text.contains([',', ';', '\t', '"', '\n', '\r']) {
        write!(out, "\"{guard}{}\"", text.replace('"', "\"\""))?;
    } else {
        write!(out, "{guard}{text}")?;
    }
    out.write_all(&[end])
}
