//! Measures what a program would add to a round, and asks the node whether that fits.

use ringfort_request::redis::{Obstacle, Program};

use crate::db::Db;
use crate::error::Result;
use crate::{QuotaGrowth, quota_growth};

/// What a program would add to a round.
#[derive(Clone, Debug, Default)]
pub struct Growth {
    /// The size and the number of the round's effects, with those of the program.
    pub bytes: usize,
    pub effects: usize,
    /// By how many bytes the program lets the data grow. 0: the data shrinks or stays as large.
    pub net_bytes: usize,
    /// By how many bytes the program lets the data shrink.
    pub freed_bytes: usize,
    /// The size of the values that the program adds to the round.
    pub value_bytes: usize,
    /// The size of the reply, which the log stores for retries. A small reply may count as 0.
    pub reply_bytes: usize,
    /// Whether the program creates pages of a collection.
    pub adds_pages: bool,
    /// Whether the program's first write removes or moves something.
    pub removes_first: bool,
    /// Whether the program is a series of commands, which run one by one unless the series is admitted. No client sees its refusal.
    pub is_tentative: bool,
    /// The quotas in which the program has written keys.
    pub quotas: Vec<QuotaGrowth>,
}

impl Growth {
    /// Only a reply beyond this size needs admission.
    pub const SMALL_REPLY_BYTES: usize = 64 << 10;
}

/// Whether there is room for the effects of a program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    Admit,
    /// The program meets [`Obstacle::Room`].
    Wait,
    /// The program fails with `OOM` and this explanation.
    Refuse(String),
}

/// `None`: the program has written nothing.
pub(crate) fn growth_of(db: &mut Db<'_>) -> Result<Option<Growth>> {
    let Some(removes_first) = db.running.removes_first else { return Ok(None) };
    let (before, after) = (db.buffer.before_program(), db.buffer.totals);
    let (added, removed) = (after.bytes + before.replaced, before.bytes + after.replaced);
    Ok(Some(Growth {
        bytes: after.bytes,
        effects: after.effects,
        net_bytes: added.saturating_sub(removed),
        freed_bytes: removed.saturating_sub(added),
        value_bytes: (after.bytes - after.key_bytes)
            .saturating_sub(before.bytes - before.key_bytes),
        reply_bytes: 0,
        adds_pages: db.running.adds_pages,
        removes_first,
        is_tentative: false,
        quotas: quota_growth::of_program(db)?,
    }))
}

pub(super) fn check_room(
    db: &mut Db<'_>,
    program: Program<'_>,
    reply_bytes: Option<usize>,
    admit: &mut dyn FnMut(Growth) -> Admission,
) -> Result<()> {
    let mut growth = growth_of(db)?;
    if let Some(bytes) = reply_bytes {
        growth.get_or_insert_default().reply_bytes = bytes;
    }
    match growth.map_or(Admission::Admit, &mut *admit) {
        Admission::Admit => Ok(()),
        Admission::Wait => Err(Obstacle::Room.into()),
        Admission::Refuse(_)
            if db.running.writes_less_if_long && db.running.removes_first == Some(true) =>
        {
            Err(Obstacle::Long.into())
        }
        Admission::Refuse(detail) => {
            keep_scripts(db, program, admit);
            Err(format!("OOM command not allowed: {detail}").into())
        }
    }
}

/// Undoes a refused program, but stores its scripts if the node has room for them. After one `EVAL`, clients send only the digest.
#[cfg(feature = "lua")]
fn keep_scripts(db: &mut Db<'_>, program: Program<'_>, admit: &mut dyn FnMut(Growth) -> Admission) {
    db.buffer.undo_program();
    (db.running.removes_first, db.running.adds_pages) = (None, false);
    // After a failure, the client gets `NOSCRIPT`, and sends the script again.
    let growth = crate::script::remember(db, program).and_then(|()| growth_of(db));
    if growth.is_ok_and(|growth| growth.map(admit) == Some(Admission::Admit)) {
        db.buffer.keep_program();
    }
}

#[cfg(not(feature = "lua"))]
fn keep_scripts(_: &mut Db<'_>, _: Program<'_>, _: &mut dyn FnMut(Growth) -> Admission) {}
