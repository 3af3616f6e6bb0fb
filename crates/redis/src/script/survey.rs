//! Bounds the time and the memory of Luau's compiler for a script, because the compiler can be neither interrupted nor limited.
//!
//! Without optimization, the compiler's costs grow with the number of tokens, with two exceptions:
//!
//! - Its tables of names and constants have fixed hash functions. With chosen names, each use is compared with all other names.
//! - Each function can pass 200 upvalues on to a function inside it, without naming any of them.
//!
//! Comments and strings have to end here exactly where they end in Luau's `Lexer.cpp`. Otherwise a script could hide code from this survey.

use std::borrow::Cow;

use memchr::memmem;

use crate::error::{Error, Result};

/// The longest times of the compiler, in nanoseconds: for a byte, for a token, for the comparison of two words, and for an upvalue.
const BYTE_WORK: u64 = 20;
const TOKEN_WORK: u64 = 1_500;
const COMPARISON_WORK: u64 = 15;
const UPVALUE_WORK: u64 = 300;
/// The most memory of the compiler, with its stack, for a byte, a token and an upvalue.
const BYTE_BYTES: u64 = 8;
const TOKEN_BYTES: u64 = 600;
const UPVALUE_BYTES: u64 = 32;
/// Luau's limit for one function.
const UPVALUES_MAX: u64 = 200;

/// The most that the compiler may need for a script.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    /// In nanoseconds.
    pub(super) work: u64,
    /// The part of the work that arises only if the names were chosen to collide.
    pub(super) collision_work: u64,
    pub(super) bytes: u64,
}

/// # Errors
/// The code has syntax that Lua 5.1 lacks, and that this survey cannot bound. The attribute `@native` would turn on the optimizer.
pub(super) fn cost(code: &[u8]) -> Result<Cost> {
    // Words are names, keywords, numbers and strings.
    let (mut words, mut tokens, mut rest) = (Vec::new(), 0, code);
    while !rest.is_empty() {
        let (len, is_word) = match rest {
            [byte, ..] if is_space(*byte) => {
                rest = &rest[1..];
                continue;
            }
            [b'-', b'-', body @ ..] => {
                let line = || run(body, |byte| !matches!(byte, b'\r' | b'\n'));
                rest = &body[long_bracket(body).unwrap_or_else(line)..];
                continue;
            }
            [byte @ (b'@' | b'`'), ..] => {
                let line = 1 + memchr::memchr_iter(b'\n', &code[..code.len() - rest.len()]).count();
                let text =
                    format!("user_script:{line}: unexpected symbol near '{}'", char::from(*byte));
                return Err(Error::from(format!(
                    "ERR Error compiling script (new function): {text}"
                )));
            }
            [b'[', ..] => long_bracket(rest).map_or((1, false), |len| (len, true)),
            [b'"' | b'\'', ..] => (quoted(rest), true),
            [b'.', b'.', b'.', ..] => (3, false),
            [b'.', b'.', ..] => (2, false),
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => (number(rest), true),
            [byte, ..] if is_in_name(*byte) => (run(rest, is_in_name), true),
            _ => (1, false),
        };
        words.extend(is_word.then(|| &rest[..len]));
        (tokens, rest) = (tokens + 1, &rest[len..]);
    }
    let uses = words.len() as u64;
    let functions = words.iter().filter(|word| **word == b"function").count() as u64;
    words.sort_unstable();
    words.dedup();
    let (bytes, different) = (code.len() as u64, words.len() as u64);
    let upvalues = functions * different.min(UPVALUES_MAX);
    let collision_work = COMPARISON_WORK * uses * different;
    Ok(Cost {
        collision_work,
        work: BYTE_WORK * bytes + TOKEN_WORK * tokens + collision_work + UPVALUE_WORK * upvalues,
        bytes: BYTE_BYTES * bytes + TOKEN_BYTES * tokens + UPVALUE_BYTES * upvalues,
    })
}

/// Comments such as `--!optimize 2` and `--!native` overrule the compiler's options, but only before the first statement.
pub(super) fn without_directives(code: &[u8]) -> Cow<'_, [u8]> {
    memmem::find(code, b"--!").map_or(code.into(), |_| [b"do end ", code].concat().into())
}

/// The length of a string or comment such as `[==[text]==]`, if one begins here.
fn long_bracket(text: &[u8]) -> Option<usize> {
    let level = run(text.strip_prefix(b"[")?, |byte| byte == b'=');
    let body = text[1 + level..].strip_prefix(b"[")?;
    let close = [b"]", &text[1..=level], b"]"].concat();
    Some(memmem::find(body, &close).map_or(text.len(), |at| at + 2 * close.len()))
}

/// The length of a string in quotes. A string without its second quote ends with its line, and the parser continues after that.
fn quoted(text: &[u8]) -> usize {
    let mut len = 1;
    loop {
        len += match &text[len..] {
            [] | [b'\r' | b'\n', ..] => return len,
            [byte, ..] if *byte == text[0] => return len + 1,
            [b'\\', b'\r', b'\n', ..] => 3,
            [b'\\', b'z', rest @ ..] => 2 + run(rest, is_space),
            [b'\\', _, ..] => 2,
            _ => 1,
        };
    }
}

fn number(text: &[u8]) -> usize {
    let mut len = run(text, |byte| matches!(byte, b'0'..=b'9' | b'.' | b'_'));
    if let [b'e' | b'E', b'+' | b'-', ..] = text[len..] {
        len += 2;
    }
    len + run(&text[len..], is_in_name)
}

/// The number of bytes at the beginning that belong to a class.
fn run(text: &[u8], belongs: impl Fn(u8) -> bool) -> usize {
    text.iter().take_while(|byte| belongs(**byte)).count()
}

fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}
