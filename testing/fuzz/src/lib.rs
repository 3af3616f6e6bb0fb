//! Fuzz targets for Ringfort's own parsers (`docs/internals/testing.md`).
//!
//! A target takes any bytes, and panics if a parser does or if its result is wrong. It repairs checksums first, so that changed bytes get
//! behind them. Private parsers are compiled from the files of their crates.

#[path = "../../../crates/redis/tests/main/any_input.rs"]
mod any_input;
#[path = "../../../crates/redis/tests/main/any_pages.rs"]
mod any_pages;
mod backup;
mod credentials;
#[path = "../../../crates/api/tests/fake.rs"]
#[allow(dead_code, clippy::unwrap_used)]
mod fake;
#[path = "../../../crates/import/src/kv/file/mod.rs"]
#[allow(dead_code, unreachable_pub, unused_imports)]
mod file;
mod gossip;
#[path = "../../../crates/server/src/shell/peers/hello.rs"]
#[allow(dead_code)]
mod hello;
mod import;
mod log;
mod peer;
mod protocols;
#[path = "../../../crates/redis/tests/main/replies.rs"]
#[allow(dead_code)]
mod replies;
mod snapshot;
#[path = "../../../crates/node/src/coordinator/watches/token.rs"]
#[allow(dead_code)]
mod token;
mod tokens;

use import::error;

/// Returns whether the input was accepted.
pub type Target = fn(&[u8]) -> bool;

/// Each has a corpus of its name.
pub const TARGETS: [(&str, Target); 12] = [
    ("backup", backup::verify),
    ("credentials", credentials::authenticate),
    ("gossip", gossip::receive),
    ("grpc", protocols::grpc),
    ("http", protocols::http),
    ("import", import::read),
    ("log", log::inspect),
    ("pages", any_pages::use_forged),
    ("peer", peer::decode),
    ("redis", any_input::serve),
    ("snapshot", snapshot::install),
    ("tokens", tokens::parse),
];

/// Runs a future in virtual time.
fn block_on<F: Future>(future: F) -> F::Output {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().expect("a runtime");
    tokio::task::LocalSet::new().block_on(&runtime, future)
}

/// The length of four bytes at this position.
fn length_at(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

/// Writes the CRC-32C of `place` and of the bytes in `covered` to the position `at`.
fn seal(bytes: &mut [u8], at: usize, place: &[u8], covered: std::ops::Range<usize>) -> Option<()> {
    let checksum = crc32c::crc32c_append(crc32c::crc32c(place), bytes.get(covered)?);
    *bytes.get_mut(at..)?.first_chunk_mut()? = checksum.to_le_bytes();
    Some(())
}
