//! How the diagnostics show a key.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};

/// Longer keys are cut.
const KEY_BYTES_MAX: usize = 256;

/// The first 256 bytes of a key, as JSON has bytes. Neither member: there is no key, or it may not be shown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct KeyName {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_b64: Option<String>,
}

impl KeyName {
    /// Copies the beginning of a key.
    #[must_use]
    pub fn of(key: &[u8]) -> Self {
        let end = key.len().min(KEY_BYTES_MAX);
        let key = &key[..str::from_utf8(key).map_or(end, |text| text.floor_char_boundary(end))];
        match str::from_utf8(key) {
            Ok(text) => Self { key: Some(text.to_owned()), key_b64: None },
            Err(_) => Self { key: None, key_b64: Some(BASE64_STANDARD.encode(key)) },
        }
    }

    #[must_use]
    pub fn bytes(&self) -> Option<Vec<u8>> {
        let decoded = || BASE64_STANDARD.decode(self.key_b64.as_ref()?).ok();
        self.key.clone().map(String::into_bytes).or_else(decoded)
    }
}
