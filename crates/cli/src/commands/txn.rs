//! `ringfort kv txn`: a transaction from a file.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use ringfort_client::{Effect, Error, Txn, TxnFault};
use ringfort_types::Key;
use serde_json::{Map, Value, json};

use super::operation;
use crate::arguments::txn::TxnArguments;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

/// More than any server takes, also as UTF-16.
const FILE_BYTES_MAX: u64 = 64 << 20;

pub(super) async fn run(arguments: &TxnArguments) -> Result<Exit, Failure> {
    let (txn, connection) = (read(&arguments.file)?, &arguments.connection);
    let txn = operation::identity()?.into_iter().fold(txn, Txn::idempotency_key);
    let client = connection.client()?;
    let committed = connection.call_raw(&client, async || client.txn(&txn).await).await;
    let committed = committed.map_err(|error| failure(&txn, &error, connection.output))?;
    let results = txn.keys().zip(committed.effects).map(|(key, effect)| Outcome::of(key, effect));
    match connection.output {
        Format::Table => results.for_each(|result| output::print_answer(&result.line())),
        Format::Json => {
            let results: Vec<_> = results.map(Outcome::document).collect();
            output::print_answer(&json!({ "results": results }));
        }
    }
    Ok(Exit::Done)
}

fn read(path: &Path) -> Result<Txn, Failure> {
    let name = if path == "-" { "standard input".to_owned() } else { path.display().to_string() };
    let unusable = |why: &dyn std::fmt::Display| Failure::usage(format_args!("{name}: {why}"));
    let input: Box<dyn Read> = match path == "-" {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path).map_err(|error| unusable(&error))?),
    };
    let mut content = Vec::new();
    input.take(FILE_BYTES_MAX + 1).read_to_end(&mut content).map_err(|error| unusable(&error))?;
    if content.len() as u64 > FILE_BYTES_MAX {
        return Err(unusable(&"it has more than 64 MiB: no server takes such a transaction"));
    }
    ringfort_api::parse_txn_file(&content).map(Txn::of).map_err(|refusal| unusable(&refusal.detail))
}

/// Adds the part at fault.
fn failure(txn: &Txn, error: &Error, format: Format) -> Failure {
    let failure = Failure::of_call(error, format);
    let (member, list, position, key) = match txn.fault(error) {
        Some(TxnFault::Check(position, key)) => ("failed_check", "checks", position, key),
        Some(TxnFault::Op(position, key)) => ("failed_op", "ops", position, key),
        _ => return failure,
    };
    let mut members = Map::from_iter([(member.to_owned(), position.into())]);
    output::put_bytes(&mut members, "key", key.as_bytes());
    let failure =
        failure.about(format_args!("{list}[{position}], key {}", output::escape(key.as_bytes())));
    members.into_iter().fold(failure, |failure, (name, value)| failure.with_member(&name, value))
}

/// What has happened to one key.
struct Outcome<'a> {
    key: &'a Key,
    result: &'static str,
    version: u64,
    value: Option<Vec<u8>>,
    ttl_ms: Option<u64>,
}

impl<'a> Outcome<'a> {
    fn of(key: &'a Key, effect: Effect) -> Self {
        let absent = Self { key, result: "absent", version: 0, value: None, ttl_ms: None };
        match effect {
            Effect::Got(Some(found)) => Self {
                key,
                result: "found",
                version: found.version.0,
                value: Some(found.value.into()),
                ttl_ms: found.ttl_ms,
            },
            Effect::Written(version) => Self { result: "written", version: version.0, ..absent },
            Effect::Appended(id) => Self { result: "appended", version: id, ..absent },
            Effect::Incremented(value, version) => {
                let value = Some(value.to_string().into());
                Self { result: "written", version: version.0, value, ..absent }
            }
            Effect::Deleted(Some(version)) => {
                Self { result: "deleted", version: version.0, ..absent }
            }
            _ => absent,
        }
    }

    fn line(self) -> String {
        let value = self.value.map(|value| format!("\t{}", output::escape(&value)));
        let key = output::escape(self.key.as_bytes());
        format!("{key}\t{}\t{}{}", self.result, self.version, value.unwrap_or_default())
    }

    fn document(self) -> Value {
        let mut members = Map::new();
        output::put_bytes(&mut members, "key", self.key.as_bytes());
        members.insert("result".into(), self.result.into());
        members.insert(
            if self.result == "appended" { "id" } else { "version" }.into(),
            self.version.into(),
        );
        if let Some(value) = self.value {
            output::put_bytes(&mut members, "value", &value);
        }
        members.extend(self.ttl_ms.map(|ms| ("ttl_ms".to_owned(), ms.into())));
        members.into()
    }
}
