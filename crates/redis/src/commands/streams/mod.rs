//! Redis's streams, without consumer groups. They are unrelated to the streams of Ringfort's own API.

use ringfort_request::redis::keys::Kind;

use super::members;
use super::positions::End;
use crate::command::Command;

mod id;
mod layout;
mod reads;
mod writes;

pub(super) const COMMANDS: &[Command] = &[
    Command::write("xadd", -5, writes::xadd),
    Command::remove("xdel", -3, writes::xdel),
    Command::read("xinfo", -2, reads::xinfo).with_keys(2, 2, 1),
    Command::read("xlen", 2, |db, it| members::len(db, &it[0], Kind::Stream)),
    Command::read("xrange", -4, |db, it| reads::xrange(db, it, End::Front)),
    Command::read("xread", -4, reads::xread).with(Command::BLOCKS).with_stream_keys(),
    Command::read("xrevrange", -4, |db, it| reads::xrange(db, it, End::Back)),
    Command::write("xsetid", -3, writes::xsetid),
    Command::remove("xtrim", -4, writes::xtrim),
];
