//! The library `cjson`. Its strings are bytes and need not be UTF-8, which rules out serde_json.

mod decode;
mod encode;
mod settings;

pub(super) use settings::SETTERS;

use super::hooks::native::Native;

pub(super) const CONVERSIONS: &[(&str, Native)] =
    &[("encode", encode::encode), ("decode", decode::decode)];
