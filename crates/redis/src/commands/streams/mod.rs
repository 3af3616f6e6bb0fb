//! Redis's streams. They are unrelated to the streams of Ringfort's own API.

use ringfort_request::redis::keys::Kind;

use super::members;
use super::positions::End;
use crate::command::Command;

mod budget;
pub mod changes;
mod claims;
mod clock;
mod deliveries;
mod groups;
mod id;
mod info;
mod lag;
mod layout;
mod management;
mod pending;
mod reads;
mod writes;

/// The commands of consumer groups count as removals, so that consumers can still empty a stream on a full node.
pub(super) const COMMANDS: &[Command] = &[
    Command::remove("xack", -4, deliveries::xack).with(Command::LOOKS_UP),
    Command::write("xadd", -5, writes::xadd).with(Command::JOINS_SERIES),
    Command::remove("xautoclaim", -6, claims::xautoclaim).with(Command::LOOKS_UP),
    Command::remove("xclaim", -6, claims::xclaim).with(Command::LOOKS_UP),
    Command::remove("xdel", -3, writes::xdel),
    Command::remove("xgroup", -2, management::xgroup).with_subcommands(management::SUBCOMMANDS),
    Command::read("xinfo", -2, info::xinfo).with_subcommands(info::SUBCOMMANDS),
    Command::read("xlen", 2, |db, it| members::len(db, &it[0], Kind::Stream)),
    Command::read("xpending", -3, pending::xpending),
    Command::read("xrange", -4, |db, it| reads::xrange(db, it, End::Front)),
    Command::read("xread", -4, reads::xread).with(Command::BLOCKS).with_stream_keys(),
    Command::remove("xreadgroup", -7, deliveries::xreadgroup)
        .with(Command::BLOCKS | Command::LOOKS_UP)
        .with_stream_keys(),
    Command::read("xrevrange", -4, |db, it| reads::xrange(db, it, End::Back)),
    Command::write("xsetid", -3, writes::xsetid),
    Command::remove("xtrim", -4, writes::xtrim),
];
