//! Lets a program replace or delete a library only after every leader has ended its epoch (`docs/rfd/0066-redis-functions.md`).
//!
//! The first attempt of such a program only stores a *token*. While the token exists, no connection keeps the result of a lookup. The
//! sender then reaches all leaders, and repeats the program with the token, which the change removes.

use ringfort_request::redis::{Ending, Revocation};
use ringfort_types::ShardTime;

use crate::db::{Db, Entry};
use crate::error::Result;

/// The internal name of the token.
pub(crate) const TOKEN: &[u8] = b"r";
/// The token of a sender that has failed expires after this time. A sender whose token is gone begins again.
const TOKEN_TTL_MS: u64 = 600_000;

/// Ends a program that has replaced a library. Without a complete revocation, the program is undone, and gets this ending instead.
#[cold]
pub(crate) fn demand(db: &mut Db<'_>) -> Result<Option<Box<Ending>>> {
    let stored = db.get_internal(TOKEN)?;
    let stored = stored.and_then(|it| Some(u64::from_le_bytes(*it.as_array()?)));
    if stored.is_some() && stored == db.library_note().map(|note| note.token) {
        return db.set_internal(TOKEN, None).map(|_| None);
    }
    db.buffer.undo_program();
    let token = stored.unwrap_or_else(|| db.leader.next_id().max(1));
    let due = Some(ShardTime(db.time().0.saturating_add(TOKEN_TTL_MS)));
    db.put_internal(TOKEN, Entry { stored: token.to_le_bytes().to_vec().into(), due })?;
    let databases = db.leader.libraries.database_of_each_shard();
    Ok(Some(Ending::NeedsRevocation(Revocation { token, databases }).into()))
}
