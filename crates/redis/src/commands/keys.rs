//! Commands on keys of any type.

use bytes::Bytes;
use ringfort_request::redis::keys::{CollectionHead, Kind};

use crate::command::Command;
use crate::db::Db;
use crate::error::{Error, Result};
use crate::reply::Reply;

pub(super) const COMMANDS: &[Command] = &[
    Command::remove("del", -2, del).with_keys(1, -1, 1),
    Command::read("exists", -2, exists).with_keys(1, -1, 1),
    Command::remove("rename", 3, |db, it| rename(db, it, true).map(|_| Reply::OK))
        .with_keys(1, 2, 1),
    Command::remove("renamenx", 3, |db, it| rename(db, it, false).map(Reply::count))
        .with_keys(1, 2, 1),
    Command::read("touch", -2, exists).with_keys(1, -1, 1),
    Command::read("type", 2, kind),
    Command::remove("unlink", -2, del).with_keys(1, -1, 1),
];

fn del(db: &mut Db<'_>, names: &[Bytes]) -> Result<Reply> {
    names.iter().map(|name| db.remove(name).map(i64::from)).sum::<Result<_>>().map(Reply::Integer)
}

fn exists(db: &mut Db<'_>, names: &[Bytes]) -> Result<Reply> {
    let count = |name: &Bytes| Ok(i64::from(db.get(name)?.is_some()));
    names.iter().map(count).sum::<Result<_>>().map(Reply::Integer)
}

fn kind(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let kind = db.get(&arguments[0])?.map(|entry| entry.kind()).transpose()?;
    Ok(Reply::Status(kind.map_or("none", Kind::name).into()))
}

/// Returns whether the key was moved.
fn rename(db: &mut Db<'_>, arguments: &[Bytes], overwrites: bool) -> Result<bool> {
    let (from, to) = (&arguments[0], &arguments[1]);
    let entry = db.get(from)?.ok_or(Error::NO_SUCH_KEY)?;
    if from == to || !overwrites && db.get(to)?.is_some() {
        return Ok(false);
    }
    // No command creates pages, so another API has written this value.
    if CollectionHead::decode(&entry.stored).is_some_and(|(head, _)| head.pages.is_some()) {
        return Err(Error::DAMAGED);
    }
    db.remove(from)?;
    db.put(to, entry).map(|()| true)
}
