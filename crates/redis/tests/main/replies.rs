//! Reads replies as a client does. The fuzz target also compiles this file.

use std::io::BufRead;

/// A reply of either protocol version. Each variant begins with the byte that names its type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Value {
    /// A line or a string, in which bytes outside ASCII are escaped.
    Text(char, String),
    Aggregate(char, Vec<Value>),
}

/// `None`: the input has ended, or is malformed.
pub(crate) fn read(input: &mut impl BufRead) -> Option<Value> {
    let mut line = Vec::new();
    input.read_until(b'\n', &mut line).ok()?;
    let (kind, text) = line.strip_suffix(b"\r\n")?.split_first()?;
    let (kind, text) = (char::from(*kind), text.escape_ascii().to_string());
    match (kind, text.parse::<usize>()) {
        ('$' | '=', Ok(len)) => {
            let mut content = vec![0; len + 2];
            input.read_exact(&mut content).ok()?;
            Some(Value::Text(kind, content.strip_suffix(b"\r\n")?.escape_ascii().to_string()))
        }
        ('*' | '~' | '>' | '%', Ok(len)) => {
            let len = if kind == '%' { 2 * len } else { len };
            Some(Value::Aggregate(kind, (0..len).map(|_| read(input)).collect::<Option<_>>()?))
        }
        ('$' | '*', _) if text == "-1" => Some(Value::Text('_', kind.into())),
        ('+' | '-' | ':' | '_' | ',' | '#' | '(', _) => Some(Value::Text(kind, text)),
        _ => None,
    }
}
