//! `COMMAND DOCS`, from which `valkey-cli` takes its help and its hints.
//!
//! `commands.txt` has a paragraph for each group, which begins with the group's name in Redis. Each further line has the form
//! `NAME syntax: summary`. The line of a command is followed by those of its subcommands, which are named `NAME|SUBCOMMAND`.

mod syntax;

use std::sync::LazyLock;

use bytes::Bytes;

use crate::reply::Reply;
use syntax::{Argument, map};

static ENTRIES: LazyLock<Vec<Entry>> = LazyLock::new(|| {
    let groups = include_str!("commands.txt").split("\n\n").filter_map(|it| it.split_once('\n'));
    groups.flat_map(|(group, all)| all.lines().map(|line| Entry::parse(group, line))).collect()
});

struct Entry {
    /// In lower case.
    name: String,
    group: &'static str,
    summary: &'static str,
    arguments: Vec<Argument>,
}

/// Describes the commands and subcommands with these names, or all commands if there is no name. Unknown names are left out.
#[must_use]
pub fn command_docs(names: &[Bytes]) -> Reply {
    let is_wanted = |entry: &Entry| match names {
        [] => !entry.is_subcommand(),
        _ => names.iter().any(|name| name.eq_ignore_ascii_case(entry.name.as_bytes())),
    };
    let wanted = ENTRIES.iter().enumerate().filter(|(_, entry)| is_wanted(entry));
    Reply::Map(wanted.map(|(at, entry)| entry.describe(&ENTRIES[at + 1..])).collect())
}

impl Entry {
    fn parse(group: &'static str, line: &'static str) -> Self {
        let (call, summary) = line.split_once(": ").expect("each line has a summary");
        let (name, syntax) = call.split_once(' ').unwrap_or((call, ""));
        Self { name: name.to_lowercase(), group, summary, arguments: syntax::parse(syntax) }
    }

    fn is_subcommand(&self) -> bool {
        self.name.contains('|')
    }

    fn describe(&'static self, following: &'static [Self]) -> (Reply, Reply) {
        let subcommands =
            following.iter().take_while(|it| it.is_subcommand() && !self.is_subcommand());
        let subcommands = Vec::from_iter(subcommands.map(|it| it.describe(&[])));
        let fields = map([
            ("summary", Some(Reply::bulk(self.summary))),
            ("group", Some(Reply::bulk(self.group))),
            // Without this field, `valkey-cli` prints `(null)` as the syntax.
            ("arguments", Some(syntax::describe(&self.arguments))),
            ("subcommands", (!subcommands.is_empty()).then_some(Reply::Map(subcommands))),
        ]);
        (Reply::bulk(self.name.as_str()), fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Protocol, command};

    #[test]
    fn every_command_has_a_syntax_that_agrees_with_its_arity() {
        for (_, command) in command::all() {
            let own = ENTRIES.iter().filter(|it| it.name.split('|').next() == Some(command.name));
            let shortest = |entry: &Entry| {
                entry.name.split('|').count()
                    + entry.arguments.iter().map(Argument::words_min).sum::<usize>()
            };
            match &Vec::from_iter(own.map(shortest))[..] {
                [] => panic!("commands.txt lacks {}", command.name),
                [words] => {
                    assert_eq!(*words, command.arity.unsigned_abs() as usize, "{}", command.name);
                }
                [_, all @ ..] => {
                    assert!(all.iter().all(|it| command.accepts(*it)), "{}", command.name);
                }
            }
        }
    }

    #[test]
    fn the_reply_nests_subcommands_and_arguments() {
        let mut reply = Vec::new();
        command_docs(&["unknown".into(), "MEMORY".into()]).encode(Protocol::Resp3, &mut reply);
        let lines = str::from_utf8(&reply).unwrap().lines();
        let words = Vec::from_iter(lines.filter(|it| !it.starts_with('$') && !it.ends_with('.')));
        let expected = "%1 memory %4 summary group server arguments *0 subcommands %1 memory|usage %3 summary group server arguments *2 \
            %2 name key type key %4 name count type string token SAMPLES flags ~1 +optional";
        assert_eq!(words.join(" "), expected);
    }
}
