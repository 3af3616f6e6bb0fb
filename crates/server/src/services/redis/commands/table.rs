//! `COMMAND`: the table of commands, as Redis reports it.

use bytes::Bytes;
use ringfort_redis::command::{self, Command, Runner};
use ringfort_redis::{Error, Reply, Result, command_docs};

use super::arguments::{lower, unsupported};

/// The most names in one `COMMAND INFO` or `COMMAND DOCS`. Each reply is much larger than its name.
const NAMES_MAX: usize = 1024;
/// The commands whose replies can differ although their keys are unchanged. A client must not keep those replies in its local cache.
const NONDETERMINISTIC: &str = "hpttl hrandfield hscan httl info lastsave pttl randomkey scan spop srandmember sscan time ttl xadd \
    xautoclaim xclaim xinfo xpending xtrim zrandmember zscan";

pub(super) fn run(arguments: &[Bytes]) -> Result<Reply> {
    let all = || command::all().map(|(_, command)| command);
    let subcommand = arguments.first().map_or_else(|| "info".to_owned(), |name| lower(name));
    match (subcommand.as_str(), arguments.get(1..).unwrap_or_default()) {
        ("count", []) => Ok(Reply::count(all().count())),
        ("list", []) => Ok(Reply::Array(all().map(|it| Reply::bulk(it.name)).collect())),
        ("list", _) => Err(Error::of("ERR Ringfort does not support COMMAND LIST FILTERBY")),
        ("docs", names) if names.len() <= NAMES_MAX => Ok(command_docs(names)),
        ("info", []) => Ok(Reply::Array(all().map(describe).collect())),
        ("info", names) if names.len() <= NAMES_MAX => {
            let find = |name: &Bytes| command::find(name).map_or(Reply::Null, describe);
            Ok(Reply::Array(names.iter().map(find).collect()))
        }
        ("getkeys", words @ [name, ..]) => keys(name, words),
        (name @ ("count" | "docs" | "getkeys" | "info"), _) => {
            Err(Error::arity(&format!("command|{name}")))
        }
        (name, _) => Err(unsupported("COMMAND", name, "COUNT, DOCS, GETKEYS, INFO and LIST")),
    }
}

fn keys(name: &[u8], words: &[Bytes]) -> Result<Reply> {
    let command = command::find(name).ok_or(Error::of("ERR Invalid command specified"))?;
    if !command.has_keys() {
        return Err(Error::of("ERR The command has no key arguments"));
    }
    if !command.accepts(words.len()) {
        return Err(Error::of("ERR Invalid number of arguments specified for command"));
    }
    if command.lacks_keys_in(words) {
        return Err(Error::of("ERR Invalid arguments specified for command"));
    }
    Ok(Reply::Array(command.keys_in(words).cloned().map(Reply::Bulk).collect()))
}

fn describe(command: &Command) -> Reply {
    let (writes, (first, last, step)) = (command.has(Command::WRITES), command.keys);
    let flags = [
        ("write", writes),
        ("readonly", !writes && command.has_keys() && matches!(command.runner, Runner::Leader(_))),
        ("denyoom", writes && !command.has(Command::REMOVES) && command.has_keys()),
        ("noscript", command.has(Command::NOT_IN_SCRIPTS)),
        ("blocking", command.has(Command::BLOCKS)),
        ("script_runner", command.has(Command::IS_SCRIPT) && command.has_keys()),
        ("no_auth", command.has(Command::IS_PUBLIC)),
        ("no_multi", command.has(Command::NOT_IN_BLOCKS)),
        ("movablekeys", command.movable_keys.is_some()),
    ];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set);
    let mut fields = vec![
        Reply::bulk(command.name),
        Reply::Integer(command.arity.into()),
        Reply::Set(flags.map(|(flag, _)| Reply::Status(flag.into())).collect()),
        Reply::Integer(first.into()),
        Reply::Integer(last.into()),
        Reply::Integer(step.into()),
    ];
    // Categories of ACLs, tips, specifications of keys, and subcommands.
    fields.resize(10, Reply::Set(Vec::new()));
    if NONDETERMINISTIC.split(' ').any(|name| name == command.name) {
        fields[7] = Reply::Set(vec![Reply::bulk("nondeterministic_output")]);
    }
    Reply::Array(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_a_malformed_call_are_an_error() {
        for (call, expected) in [
            ("XREADGROUP GROUP g c COUNT 1 a >", None),
            ("XREADGROUP GROUP g c COUNT 1 STREAMS a", None),
            ("XREADGROUP GROUP g c STREAMS a >", Some(1)),
            ("ZUNIONSTORE d 5 a", None),
            ("XGROUP HELP", None),
            ("SORT a", Some(1)),
            ("EVAL return 0", Some(0)),
        ] {
            let words = Vec::from_iter(call.split(' ').map(Bytes::from));
            let expected = expected.map(|count| Reply::Array(vec![Reply::bulk("a"); count]));
            assert_eq!(keys(&words[0], &words).ok(), expected, "{call}");
        }
    }
}
