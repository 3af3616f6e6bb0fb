//! Reads traces of `strace -f -y -s <n> -o <file>`, and checks that no answer leaves before the sync that covers its
//! write.
//!
//! ```text
//!   recvfrom(9<socket>, "PUT … value …")                     the request
//!   pwrite64(7<log>, "… value …") = n                        the write that contains its value
//!   fdatasync(7<log> …                    … ) = 0            entered after that write returned
//!   sendto(9<socket>, "HTTP/1.1 200 …")                      the next answer on that connection, entered after the
//! sync returned
//! ```
//!
//! strace prints events in order: the first line of a call when it is entered (unless it returns before any other
//! event), and its `resumed` line when it returns. Line numbers therefore serve as times.

use std::collections::HashMap;

use anyhow::{Context, Result, bail};

/// The options for strace, before `-o FILE` and the command: strings long enough for whole values, and descriptors with
/// their files.
pub const ARGUMENTS: [&str; 7] = [
    "-f",
    "-y",
    "-ttt",
    "-s",
    "1000000",
    "-e",
    "trace=pwrite64,pwritev,write,writev,fdatasync,fsync,read,readv,recvfrom,recvmsg,sendto,sendmsg,mkdir,mkdirat",
];

/// A system call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    pub name: String,
    /// The text between its parentheses.
    pub arguments: String,
    /// The result. `None` if it did not return, or not a number.
    pub result: Option<i64>,
    /// The line on which it was entered, from 1.
    pub entered: usize,
    /// The line on which it returned; `None` if the trace ends before.
    pub returned: Option<usize>,
}

impl Call {
    /// The descriptor with its file, as in `7</data/log-1>`.
    fn descriptor(&self) -> &str {
        let end = self.arguments.find(", ").unwrap_or(self.arguments.len());
        &self.arguments[..end]
    }

    fn is(&self, names: &[&str]) -> bool {
        names.contains(&self.name.as_str())
    }

    fn is_on_socket(&self) -> bool {
        let descriptor = self.descriptor();
        descriptor.contains("<socket:") || descriptor.contains("<TCP")
    }

    fn succeeded(&self) -> bool {
        self.result.is_some_and(|result| result >= 0)
    }
}

/// Parses a trace.
///
/// # Errors
/// A line has another format, or a call is resumed that was not entered.
pub fn parse(trace: &str) -> Result<Vec<Call>> {
    let mut calls = Vec::new();
    // The calls in progress, by thread.
    let mut open: HashMap<&str, usize> = HashMap::new();
    for (index, line) in trace.lines().enumerate() {
        let number = index + 1;
        let parsed = parse_line(line, number, &mut calls, &mut open);
        parsed.with_context(|| {
            let shown: String = line.chars().take(200).collect();
            format!("trace, line {number}: {shown}")
        })?;
    }
    Ok(calls)
}

fn parse_line<'a>(
    line: &'a str,
    number: usize,
    calls: &mut Vec<Call>,
    open: &mut HashMap<&'a str, usize>,
) -> Result<()> {
    let (thread, rest) = line.split_once(' ').context("no thread id")?;
    let (_time, rest) = rest.trim_start().split_once(' ').context("no time")?;
    if rest.starts_with("---") || rest.starts_with("+++") {
        return Ok(());
    }
    if let Some(resumed) = rest.strip_prefix("<... ") {
        let (_name, rest) = resumed.split_once(" resumed>").context("no name")?;
        let index = open.remove(thread).context("resumed without having begun")?;
        let call = &mut calls[index];
        let (arguments, result) = split_result(rest)?;
        call.arguments.push_str(arguments);
        call.result = result;
        call.returned = Some(number);
        return Ok(());
    }
    let (name, rest) = rest.split_once('(').context("no call")?;
    let mut call = Call {
        name: name.to_owned(),
        arguments: String::new(),
        result: None,
        entered: number,
        returned: None,
    };
    if let Some(arguments) = rest.strip_suffix(" <unfinished ...>") {
        arguments.clone_into(&mut call.arguments);
        open.insert(thread, calls.len());
    } else {
        let (arguments, result) = split_result(rest)?;
        arguments.clone_into(&mut call.arguments);
        call.result = result;
        call.returned = Some(number);
    }
    calls.push(call);
    Ok(())
}

/// Splits `…) = 17` at the last `)` that is followed by a result.
fn split_result(text: &str) -> Result<(&str, Option<i64>)> {
    let Some(end) = text.rfind(") ") else {
        bail!("no result");
    };
    let after = text[end + 1..].trim_start();
    let result = after.strip_prefix("= ").context("no result")?;
    let word = result.split([' ', '<']).next().unwrap_or_default();
    Ok((&text[..end], word.parse().ok()))
}

/// The lines of the trace that belong to one acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Covered {
    /// The write that contains the value returned.
    pub written: usize,
    /// The sync that covers it was entered.
    pub sync_entered: usize,
    pub sync_returned: usize,
    /// The answer was passed to the kernel.
    pub answered: usize,
}

/// Checks the acknowledgement of one put, identified by its value, which has to be printable and unique. Each
/// connection of the traced server has one request at a time.
///
/// # Errors
/// The trace does not contain the put, or its answer left before the covering sync returned.
pub fn check_acknowledgement(calls: &[Call], value: &str) -> Result<Covered> {
    let holds = |call: &&Call| call.arguments.contains(value);
    let mut held = calls.iter().filter(holds);
    let request = held
        .find(|call| call.is(&["read", "readv", "recvfrom", "recvmsg"]) && call.is_on_socket())
        .context("no request with this value was read")?;
    let request_read = request.returned.context("the request was never read whole")?;
    let is_send = |call: &&Call| {
        call.is(&["write", "writev", "sendto", "sendmsg"])
            && call.entered > request_read
            && call.descriptor() == request.descriptor()
    };
    let answer = calls.iter().find(is_send).context("no answer was sent")?;
    let is_write = |call: &&Call| {
        call.is(&["pwrite64", "pwritev", "write", "writev"])
            && call.arguments.contains(value)
            && !call.is_on_socket()
            && call.succeeded()
            && call.returned.is_some_and(|returned| returned < answer.entered)
    };
    let mut writes = calls.iter().filter(is_write).peekable();
    if writes.peek().is_none() {
        bail!("the answer of line {} left before the value was written", answer.entered);
    }
    for write in writes {
        let written = write.returned.unwrap_or(usize::MAX);
        let covers = |call: &&Call| {
            call.is(&["fdatasync", "fsync"])
                && call.result == Some(0)
                && call.descriptor() == write.descriptor()
                && call.entered > written
                && call.returned.is_some_and(|returned| returned < answer.entered)
        };
        if let Some(sync) = calls.iter().find(covers) {
            return Ok(Covered {
                written,
                sync_entered: sync.entered,
                sync_returned: sync.returned.unwrap_or(usize::MAX),
                answered: answer.entered,
            });
        }
    }
    bail!(
        "the answer of line {} left before a sync that covers the value had returned",
        answer.entered
    );
}

/// Checks that every directory created below `home` was durable before the acknowledgement of a put: its parent
/// directory was synced after its creation. Returns the number of directories.
///
/// # Errors
/// See [`check_acknowledgement`]. Also, a directory was not synced in time.
pub fn check_directories(calls: &[Call], home: &str, value: &str) -> Result<usize> {
    let answered = check_acknowledgement(calls, value)?.answered;
    let mut made = 0;
    for call in calls.iter().filter(|call| call.is(&["mkdir", "mkdirat"]) && call.succeeded()) {
        let path = call.arguments.split('"').nth(1).context("no path")?;
        let Some((parent, _)) = path.rsplit_once('/').filter(|_| path.starts_with(home)) else {
            continue;
        };
        let descriptor = format!("<{parent}>");
        let made_at = call.returned.context("a directory was never made whole")?;
        let covers = |sync: &Call| {
            sync.is(&["fsync"])
                && sync.result == Some(0)
                && sync.descriptor().ends_with(&descriptor)
                && sync.entered > made_at
                && sync.returned.is_some_and(|returned| returned < answered)
        };
        if !calls.iter().any(covers) {
            bail!("the answer of line {answered} left before the name {path} was durable");
        }
        made += 1;
    }
    Ok(made)
}
