//! Reads valid JSON text without building a tree, which could take many times its size and would change the spelling of numbers.

use serde::de::IgnoredAny;

use super::scanner::cause_of;

/// The members of an object: the JSON text of each name and value. A map would hide a member that occurs twice.
pub(super) fn members(object: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut rest = object.strip_prefix('{').unwrap_or_default();
    std::iter::from_fn(move || Some((take_value(&mut rest)?, take_value(&mut rest)?)))
}

/// The text of a JSON string.
pub(super) fn string(json: &str) -> Result<String, String> {
    serde_json::from_str(json)
        .map_err(|error| format!("a string is not valid JSON: {}", cause_of(&error)))
}

/// Removes the white space outside strings.
pub(super) fn compact(json: &str) -> String {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let keeps = |c: &char| {
        is_in_string ^= *c == '"' && !is_escaped;
        is_escaped = *c == '\\' && !is_escaped;
        is_in_string || !c.is_ascii_whitespace()
    };
    json.chars().filter(keeps).collect()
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
