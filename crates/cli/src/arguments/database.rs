//! The value of `--redis`.

use clap::builder::TypedValueParser;
use ringfort_request::redis::keys;

/// Reads the number of a Redis database, and gives the prefix of its keys.
pub(super) fn prefix<T: From<String> + Clone + Send + Sync + 'static>()
-> impl TypedValueParser<Value = T> {
    let prefix = |number: u8| String::from_utf8_lossy(&keys::key(number.into(), b"")).into_owned();
    clap::value_parser!(u8).map(move |number| prefix(number).into())
}
