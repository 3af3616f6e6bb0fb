//! Turns the syntax of a command into the tree of arguments that `COMMAND DOCS` reports.
//!
//! | syntax | means |
//! | --- | --- |
//! | `name` | a value that the caller chooses |
//! | `WORD` | a *token*: exactly this word |
//! | `<a b\|c>` | either `a b` or `c` |
//! | `[a b\|c]` | the same, or nothing |
//! | `a...` | `a`, once or several times |

use crate::reply::Reply;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Kind {
    #[default]
    Value,
    Token,
    Sequence,
    Choice,
}

#[derive(Default)]
pub(super) struct Argument {
    name: &'static str,
    kind: Kind,
    /// The word that begins the argument.
    token: Option<&'static str>,
    parts: Vec<Argument>,
    is_optional: bool,
    repeats: bool,
    repeats_token: bool,
}

/// # Panics
/// The brackets do not match. The syntax is part of the source, and a test parses it.
pub(super) fn parse(mut syntax: &'static str) -> Vec<Argument> {
    let arguments = sequence(&mut syntax);
    assert!(syntax.is_empty(), "unexpected: {syntax}");
    arguments
}

pub(super) fn describe(arguments: &[Argument]) -> Reply {
    Reply::Array(arguments.iter().map(Argument::describe).collect())
}

impl Argument {
    #[cfg(test)]
    pub(super) fn words_min(&self) -> usize {
        let parts = self.parts.iter().map(Self::words_min);
        let words = match self.kind {
            Kind::Value => 1,
            Kind::Token | Kind::Sequence => parts.sum(),
            Kind::Choice => parts.min().unwrap(),
        };
        if self.is_optional { 0 } else { usize::from(self.token.is_some()) + words }
    }

    /// A single part stands for itself. A token at the start of a sequence becomes the token of the rest.
    fn join(kind: Kind, mut parts: Vec<Self>) -> Self {
        match &parts[..] {
            [_] => parts.remove(0),
            [
                Self { kind: Kind::Token, is_optional: false, token, .. },
                Self { token: None, is_optional: false, .. },
                ..,
            ] if kind == Kind::Sequence => {
                Self { token: *token, ..Self::join(kind, parts.split_off(1)) }
            }
            _ => Self { name: parts[0].name, kind, parts, ..Self::default() },
        }
    }

    fn describe(&self) -> Reply {
        let kind = match (self.kind, self.name) {
            (Kind::Value, "key" | "source" | "destination") => "key",
            (Kind::Value, _) => "string",
            (Kind::Token, _) => "pure-token",
            (Kind::Sequence, _) => "block",
            (Kind::Choice, _) => "oneof",
        };
        let flags = [
            self.is_optional.then_some("optional"),
            self.repeats.then_some("multiple"),
            self.repeats_token.then_some("multiple_token"),
        ];
        let flags = Vec::from_iter(flags.into_iter().flatten().map(|it| Reply::Status(it.into())));
        map([
            ("name", Some(Reply::bulk(self.name))),
            ("type", Some(Reply::bulk(kind))),
            ("token", self.token.map(Reply::bulk)),
            ("flags", (!flags.is_empty()).then_some(Reply::Set(flags))),
            ("arguments", (!self.parts.is_empty()).then(|| describe(&self.parts))),
        ])
    }
}

fn sequence(rest: &mut &'static str) -> Vec<Argument> {
    let mut all = Vec::new();
    while !rest.is_empty() && (all.is_empty() || take(rest, " ")) {
        let mut argument = if take(rest, "[") {
            Argument { is_optional: true, ..choice(rest, "]") }
        } else if take(rest, "<") {
            choice(rest, ">")
        } else {
            word(rest)
        };
        if take(rest, "...") {
            (argument.repeats, argument.repeats_token) = (true, argument.token.is_some());
        }
        all.push(argument);
    }
    all
}

fn choice(rest: &mut &'static str, end: &str) -> Argument {
    let mut all = Vec::new();
    while all.is_empty() || take(rest, "|") {
        all.push(Argument::join(Kind::Sequence, sequence(rest)));
    }
    assert!(take(rest, end), "unexpected: {rest}");
    Argument::join(Kind::Choice, all)
}

fn word(rest: &mut &'static str) -> Argument {
    let name;
    (name, *rest) = rest.split_at(rest.find([' ', '|', ']', '>', '.']).unwrap_or(rest.len()));
    match name.starts_with(char::is_lowercase) {
        true => Argument { name, ..Argument::default() },
        false => Argument { name, kind: Kind::Token, token: Some(name), ..Argument::default() },
    }
}

fn take(rest: &mut &str, prefix: &str) -> bool {
    rest.strip_prefix(prefix).map(|after| *rest = after).is_some()
}

/// A map of the fields that have a value.
pub(super) fn map<const N: usize>(fields: [(&'static str, Option<Reply>); N]) -> Reply {
    Reply::Map(fields.into_iter().filter_map(|(name, it)| Some((Reply::bulk(name), it?))).collect())
}
