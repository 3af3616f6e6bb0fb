//! Lets a program replace or delete a library only after every leader has ended its epoch (`docs/rfd/0066-redis-functions.md`).
//!
//! The first attempt of such a program only stores a *token*. While the token exists, no connection keeps the result of a lookup. The
//! sender then reaches all leaders, and repeats the program with the token, which the change removes.

use ringfort_request::redis::{Ending, Revocation, keys};

use crate::db::Db;
use crate::error::Result;

/// The internal name of the token.
const TOKEN: &[u8] = &[keys::REVOCATION];
/// The token of a sender that has failed expires after this time. A sender whose token is gone begins again.
const TOKEN_TTL_MS: u64 = 600_000;

/// Whether a lookup may serve only its own calls.
#[cfg_attr(not(feature = "lua"), expect(dead_code, reason = "only functions are looked up"))]
pub(crate) fn is_under_way(db: &mut Db<'_>) -> Result<bool> {
    // If the leader is paused, the clock can pass the deadline while the change that removes the token is in the log.
    let used = db.leader.libraries.used_token;
    Ok(token(db)?.is_some_and(|(token, left_ms)| left_ms > 0 || used == Some(token)))
}

/// The stored token, and the milliseconds until it expires. 0: it has expired.
///
/// The deadline is a part of the value, because a full node evicts keys that have a deadline. A lookup could then miss the token while the
/// change is on its way through the log.
fn token(db: &mut Db<'_>) -> Result<Option<(u64, u64)>> {
    let stored = db.get_internal(TOKEN)?.unwrap_or_default();
    let (&[token, due], []) = stored.as_chunks() else { return Ok(None) };
    let left_ms = u64::from_le_bytes(due).saturating_sub(db.time().0);
    // A restore can bring a deadline of another shard's clock.
    Ok((left_ms <= 2 * TOKEN_TTL_MS).then_some((u64::from_le_bytes(token), left_ms)))
}

/// Ends a program that has replaced a library. Without a complete revocation, the program is undone, and gets this ending instead.
#[cold]
pub(crate) fn demand(db: &mut Db<'_>) -> Result<Option<Box<Ending>>> {
    // By the clock of another leader, an older token may have expired already.
    let stored = token(db)?.filter(|(_, left_ms)| *left_ms > TOKEN_TTL_MS / 2).map(|it| it.0);
    if stored.is_some() && stored == db.library_note().map(|note| note.token) {
        db.leader.libraries.used_token = stored;
        return db.set_internal(TOKEN, None).map(|_| None);
    }
    db.buffer.undo_program();
    let token = stored.unwrap_or_else(|| db.leader.next_id().max(1));
    let due = db.time().0.saturating_add(TOKEN_TTL_MS);
    db.set_internal(TOKEN, Some([token, due].map(u64::to_le_bytes).concat().into()))?;
    let databases = db.leader.libraries.database_of_each_shard();
    Ok(Some(Ending::NeedsRevocation(Revocation { token, databases }).into()))
}
