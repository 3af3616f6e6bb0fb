//! The identity of a write, by which its retries are applied once.

use bytes::Bytes;
use ringfort_request::{Code, Identity, Refusal};
use ringfort_types::idempotency;
use ringfort_types::limits::IDEMPOTENCY_KEY_BYTES_MAX;

/// The identity of an idempotency key as it is written, quotes included (see [`idempotency`]). `part` names it.
pub(crate) fn of_key(written: &[u8], part: &str) -> Result<Identity, Refusal> {
    let invalid = |detail: String| Refusal::new(Code::InvalidArgument, detail);
    let key = idempotency::unquoted(written).map_err(|why| invalid(format!("{part} {why}")))?;
    // What is too long with its quotes goes without them; a key that begins with one needs them.
    let is_short = written.len() <= IDEMPOTENCY_KEY_BYTES_MAX;
    let sent = if is_short { written } else { &key };
    let fits = (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len());
    if !fits || !sent.iter().all(u8::is_ascii_graphic) || !is_short && key[0] == b'"' {
        return Err(invalid(format!(
            "{part} is 1 to 64 visible ASCII characters, which may stand in double quotes"
        )));
    }
    Ok(Identity::IdempotencyKey(Bytes::copy_from_slice(sent)))
}
