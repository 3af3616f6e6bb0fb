//! Finds the keys that a cluster with the default limits cannot hold.

use ringfort_request::redis::keys::Kind;
use ringfort_status::text::{counted, grouped};
use ringfort_types::limits::VALUE_BYTES_MAX_DEFAULT;

use super::findings::{Check, Severity};
use crate::error::Error;
use crate::host::Host;
use crate::redis::key::{Element, Key, Stop, Word, runs};
use crate::redis::read::{self, Pieces};
use crate::redis::server::{Database, Remote, Server};
use crate::redis::transfer::existing;

/// Further keys with problems are only counted.
const NAMED_MAX: u64 = 20;
/// What an element takes in its page, besides its own bytes.
const ELEMENT_OVERHEAD_BYTES: usize = 32;

/// `only` restricts the check to one database.
pub(super) async fn check(
    remote: &Remote,
    only: Option<u32>,
    host: &dyn Host,
    check: &mut Check,
) -> Result<(), Error> {
    let (server, mut problems) = (Server::Remote(remote), 0);
    let filled = server.databases(only).await?;
    host.begin_pass("checking", filled.iter().map(|it| it.1).sum());
    for (number, _) in filled {
        if let Err(error) = existing(number, "--into") {
            check.add(Severity::Problem, "database", error.to_string());
        }
        let database = Database { server, number };
        let mut scan = database.scan("*");
        while let Some(names) = scan.next().await? {
            for (name, reason) in problems_among(database, &names).await? {
                problems += 1;
                if problems <= NAMED_MAX {
                    let name = String::from_utf8_lossy(&name);
                    let message = format!(
                        "the key \"{name:.200}\" of database {number} cannot be copied: {reason}"
                    );
                    check.add(Severity::Problem, "key", message);
                }
            }
            check.keys += names.len() as u64;
            host.advance(names.len() as u64);
        }
    }
    host.end_pass();
    if problems > NAMED_MAX {
        let message =
            format!("{} cannot be copied either", counted(problems - NAMED_MAX, "more key"));
        check.add(Severity::Problem, "key", message);
    }
    Ok(())
}

/// Reads every element, because `MEMORY USAGE` only takes a sample.
async fn problems_among(
    database: Database<'_>,
    names: &[Word],
) -> Result<Vec<(Word, String)>, Stop> {
    let (mut small, mut results) = (Vec::new(), Vec::new());
    for (name, described) in names.iter().zip(read::describe(database, names).await?) {
        match described {
            Ok(key) if key.kind == Kind::String => results.push((key.name, fits(key.length))),
            Ok(key) if key.is_small() => small.push(key),
            Ok(key) => results.push((name.clone(), check_alone(database, key).await)),
            Err(stop) => results.push((name.clone(), Err(stop))),
        }
    }
    for keys in runs(&small, |key| key.bytes + key.name.len()) {
        let mut read = read::small(database, keys).await?.into_iter().peekable();
        for key in keys {
            // A key is left out if it has changed meanwhile, or if the server has refused to return it.
            let result = match read.next_if(|whole| whole.0.name == key.name) {
                Some((_, elements)) => all_fit(&elements),
                None => check_alone(database, key.clone()).await,
            };
            results.push((key.name.clone(), result));
        }
    }
    let problem = |(name, result)| match result {
        Ok(()) | Err(Stop::Gone) => None,
        Err(Stop::Problem(reason)) => Some(Ok((name, reason))),
        Err(stop) => Some(Err(stop)),
    };
    results.into_iter().filter_map(problem).collect()
}

async fn check_alone(database: Database<'_>, key: Key) -> Result<(), Stop> {
    let mut pieces = Pieces::unwatched(database, key);
    while let Some(elements) = pieces.next().await? {
        all_fit(&elements)?;
    }
    Ok(())
}

fn all_fit(elements: &[Element]) -> Result<(), Stop> {
    let bytes = |element: &Element| element.iter().map(Vec::len).sum::<usize>();
    elements.iter().try_for_each(|element| fits(bytes(element) + ELEMENT_OVERHEAD_BYTES))
}

fn fits(bytes: usize) -> Result<(), Stop> {
    match bytes {
        0..=VALUE_BYTES_MAX_DEFAULT => Ok(()),
        _ => Err(Stop::Problem(format!(
            "it needs a value of {} bytes, which exceeds the default of limits.max_value_bytes",
            grouped(bytes as u64)
        ))),
    }
}
