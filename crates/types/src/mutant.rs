//! A deliberate fault for tests: with the variable `MUTANT_REFUSAL_TEXTS`, the text of every refusal is random words.
//!
//! The simulator and the tests of retries, restores and switchovers pass with this mutant, because no decision depends on a text.

use std::borrow::Cow;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

/// The words have one length, so that the sizes of messages, and with them a seed's run, stay repeatable.
const WORDS: [&str; 8] = ["moss", "kite", "plum", "fern", "harp", "wolf", "reed", "salt"];

static IS_ON: LazyLock<bool> = LazyLock::new(|| std::env::var_os("MUTANT_REFUSAL_TEXTS").is_some());

pub(crate) fn garble(text: Cow<'static, str>) -> Cow<'static, str> {
    if !*IS_ON {
        return text;
    }
    let random = RandomState::new().hash_one(&text).to_le_bytes();
    random.map(|byte| WORDS[usize::from(byte) % WORDS.len()]).join(" ").into()
}
