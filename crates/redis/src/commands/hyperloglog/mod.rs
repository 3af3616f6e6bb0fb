//! HyperLogLog: strings that estimate how many different elements have been added to them.

mod sketch;

use bytes::Bytes;
use ringfort_request::redis::Events;
use ringfort_request::redis::keys::Kind;
use ringfort_types::ShardTime;

use super::strings::read;
use crate::command::Command;
use crate::db::{Db, Entry};
use crate::error::Result;
use crate::reply::Reply;
use sketch::{Sketch, cached_count};

pub(super) const COMMANDS: &[Command] = &[
    Command::write("pfadd", -2, pfadd),
    Command::read("pfcount", -2, pfcount).with_keys(1, -1, 1),
    Command::write("pfmerge", -2, pfmerge).with_keys(1, -1, 1).with(Command::LOOKS_UP),
];

/// The estimated time for adding a short element, in nanoseconds.
const ELEMENT_WORK: u64 = 80;

fn pfadd(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (value, due) = read(db, &arguments[0])?;
    let (mut sketch, mut is_changed) = (decode(db, value.as_deref())?, value.is_none());
    for element in &arguments[1..] {
        db.spend(ELEMENT_WORK + element.len() as u64 / 2)?;
        is_changed |= sketch.add(element);
    }
    if is_changed {
        save(db, &arguments[0], sketch, due)?;
    }
    Ok(Reply::count(is_changed))
}

/// Redis stores the estimate in the string. Here that would cost a commit, so the commands that change a large value store its estimate.
fn pfcount(db: &mut Db<'_>, names: &[Bytes]) -> Result<Reply> {
    let (first, _) = read(db, &names[0])?;
    if let (Some(value), [_]) = (&first, names)
        && let Some(count) = cached_count(value)?
    {
        return Ok(Reply::Integer(count));
    }
    let union = union(db, first.as_deref(), &names[1..])?;
    db.spend(union.pass_work()).map(|()| Reply::Integer(union.count()))
}

fn pfmerge(db: &mut Db<'_>, names: &[Bytes]) -> Result<Reply> {
    let (first, due) = read(db, &names[0])?;
    let union = union(db, first.as_deref(), &names[1..])?;
    save(db, &names[0], union, due).map(|()| Reply::OK)
}

fn union(db: &mut Db<'_>, first: Option<&[u8]>, names: &[Bytes]) -> Result<Sketch> {
    let mut union = decode(db, first)?;
    for name in names {
        let (value, _) = db.transiently(|db| read(db, name))?;
        let sketch = decode(db, value.as_deref())?;
        db.spend(3 * sketch.pass_work())?;
        union.merge(&sketch);
    }
    Ok(union)
}

fn decode(db: &mut Db<'_>, value: Option<&[u8]>) -> Result<Sketch> {
    let sketch = value.map_or(Ok(Sketch::EMPTY), Sketch::decode)?;
    db.spend(sketch.coding_work()).map(|()| sketch)
}

fn save(db: &mut Db<'_>, name: &[u8], sketch: Sketch, due: Option<ShardTime>) -> Result<()> {
    db.spend(sketch.coding_work() + sketch.pass_work())?;
    db.put(name, Entry::of_string(sketch.encode().into(), due))?;
    db.notify(Events::of(Kind::String), "pfadd", name)
}
