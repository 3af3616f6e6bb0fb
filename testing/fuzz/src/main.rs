//! Gives libFuzzer the target that `RINGFORT_FUZZ` names. One executable for all is linked once.

#![no_main]

use std::sync::LazyLock;

use ringfort_fuzz::{TARGETS, Target};

static CHOSEN: LazyLock<Target> = LazyLock::new(|| {
    let name = std::env::var("RINGFORT_FUZZ").unwrap_or_default();
    TARGETS.iter().find(|(known, _)| *known == name).expect("RINGFORT_FUZZ names a target").1
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    CHOSEN(input);
});
