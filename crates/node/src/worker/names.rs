//! How messages name groups and errors.

use ringfort_types::GroupId;

/// The name of a group in messages.
pub(crate) fn name_of(group: GroupId) -> String {
    group.shard().map_or_else(|| "the catalog".to_owned(), |shard| format!("shard {shard}"))
}

pub(crate) fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}
