//! Reads valid JSON text without building a tree, which could take many times its size and would change the spelling of numbers.

use std::borrow::Cow;

use serde::de::IgnoredAny;

/// A longer name of a member is not decoded. No field has such a name.
const NAME_BYTES_MAX: usize = 64 << 10;

/// The members of an object: the JSON text of each name and value. A map would hide a member that occurs twice.
pub(super) fn members(object: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut rest = object.strip_prefix('{').unwrap_or_default();
    std::iter::from_fn(move || Some((take_value(&mut rest)?, take_value(&mut rest)?)))
}

/// The text of a JSON string.
pub(super) fn string(json: &str) -> Result<Cow<'_, str>, String> {
    if !json.contains('\\') {
        return Ok(json.trim_matches('"').into());
    }
    let text = serde_json::from_str(json).map(Cow::Owned);
    text.map_err(|error| format!("a string is not valid JSON: {}", cause_of(&error)))
}

/// The length of [`string`], for which no memory is needed.
pub(super) fn string_length(json: &str) -> usize {
    let (mut rest, mut length) = (json, 0);
    while let Some((plain, escape)) = rest.split_once('\\') {
        let digits = escape.strip_prefix('u').and_then(|digits| digits.get(..4));
        let code = digits.and_then(|digits| u32::from_str_radix(digits, 16).ok());
        // Each half of a surrogate pair stands for two bytes.
        length +=
            plain.len() + code.map_or(1, |code| char::from_u32(code).map_or(2, char::len_utf8));
        rest = escape.get(if code.is_some() { 5 } else { 1 }..).unwrap_or_default();
    }
    (length + rest.len()).saturating_sub(2)
}

/// The name of a member.
pub(super) fn name(json: &str) -> Result<Cow<'_, str>, String> {
    if json.len() > NAME_BYTES_MAX { Ok(json.trim_matches('"').into()) } else { string(json) }
}

/// The characters without the white space outside strings.
pub(super) fn compact(json: &str) -> impl Iterator<Item = char> {
    let (mut is_in_string, mut is_escaped) = (false, false);
    json.chars().filter(move |c| {
        is_in_string ^= *c == '"' && !is_escaped;
        is_escaped = *c == '\\' && !is_escaped;
        is_in_string || !c.is_ascii_whitespace()
    })
}

/// The message of a parser's error, without its position.
pub(super) fn cause_of(error: &serde_json::Error) -> String {
    let message = error.to_string();
    message.rsplit_once(" at line ").map_or(&*message, |(cause, _)| cause).to_owned()
}

/// `None`: the object has ended.
fn take_value<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let text = rest.trim_start_matches(|c: char| c == ',' || c == ':' || c.is_ascii_whitespace());
    if text.starts_with('}') {
        return None;
    }
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (value, after) = text.split_at_checked(values.byte_offset())?;
    *rest = after;
    Some(value)
}
