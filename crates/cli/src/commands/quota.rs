//! `ringfort quota`, and the warning for imports that write into a cache.

use std::io::{self, IsTerminal};

use ringfort_client::{Client, Quota, QuotaOptions};
use ringfort_request::Cause;
use ringfort_status::quotas::QuotaRow;
use serde_json::json;

use super::confirm::{self, Decision};
use crate::arguments::Connection;
use crate::arguments::quota::{Limit, QuotaCommand, SetArguments};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

pub(super) async fn run(command: &QuotaCommand) -> Result<Exit, Failure> {
    match command {
        QuotaCommand::Set(arguments) => Box::pin(set(arguments)).await,
        QuotaCommand::List(connection) => list(connection).await,
        QuotaCommand::Delete { name, connection } => delete(name, connection).await,
    }
}

pub(super) fn import_warning(quota: &Quota) -> String {
    let (Quota { name, prefix, .. }, QuotaRow { used, limit, .. }) = (quota, QuotaRow::of(quota));
    format!(
        "warning: imported keys with the prefix {prefix:?} belong to the cache {name:?}, and may be evicted. The cache uses {used} of {limit}"
    )
}

async fn set(arguments: &SetArguments) -> Result<Exit, Failure> {
    let SetArguments { name, connection, .. } = arguments;
    let prefix = arguments.prefix.clone().or_else(|| arguments.redis.clone());
    let options = prefix.map_or_default(QuotaOptions::count);
    let mut options = match arguments.limit {
        Some(Limit::Bytes(bytes)) => options.with_limit(bytes),
        Some(Limit::None) => options.without_limit(),
        None => options,
    };
    if arguments.evict || arguments.no_evict {
        options = options.evict(arguments.evict);
    }
    let client = connection.client()?;
    let put = async |confirm| {
        let options = options.clone().confirm(confirm);
        connection.call_raw(&client, async || client.set_quota(name, &options).await).await
    };
    let mut result = put(arguments.yes).await;
    if let Err(error) = &result
        && error.refusal_cause() == Some(Cause::NeedsConfirmation)
        && let Some(refusal) = error.refusal()
    {
        let risk = output::escape(refusal.detail.as_bytes());
        if !io::stdin().is_terminal() {
            return Err(Failure::usage(risk).in_format(connection.output));
        }
        if let Decision::Stop(exit) = confirm::ask(&risk)? {
            return Ok(exit);
        }
        result = put(true).await;
    }
    let receipt = result.map_err(|error| Failure::of_call(&error, connection.output))?;
    match connection.output {
        Format::Json => output::print_answer(&json!(receipt)),
        Format::Table => {
            output::print_answer(&table(&[receipt.quota]).trim_end());
            warn(&receipt.warnings);
        }
    }
    Ok(Exit::Done)
}

async fn list(connection: &Connection) -> Result<Exit, Failure> {
    let all = connection.ask(Client::quotas).await?;
    match connection.output {
        Format::Json => output::print_json(&json!(all))?,
        Format::Table => {
            output::print(table(&all.quotas).as_bytes())?;
            if let Some(outside) = &all.outside {
                output::say(&output::escape(outside.as_bytes()));
            }
            warn(&all.warnings);
        }
    }
    Ok(Exit::Done)
}

/// A mistyped name must not look like success, because the cache that was meant goes on evicting.
async fn delete(name: &str, connection: &Connection) -> Result<Exit, Failure> {
    let deleted = connection.ask(async |client| client.delete_quota(name).await).await?;
    match connection.output {
        Format::Json => output::print_answer(&json!({ "deleted": deleted })),
        Format::Table if deleted => {
            output::say(&format!("the quota {name:?} is deleted, and its keys are kept"));
        }
        Format::Table => output::say(&format!("there is no quota {name:?}")),
    }
    Ok(if deleted { Exit::Done } else { Exit::No })
}

fn table(quotas: &[Quota]) -> String {
    let mut table =
        output::unbroken_table(["NAME", "PREFIX", "KEYS", "USED", "LIMIT", "WHEN FULL", "STATE"]);
    for quota in quotas {
        let QuotaRow { keys, used, limit, when_full, state, .. } = QuotaRow::of(quota);
        let cells = [&quota.name, &quota.prefix, &keys, &used, &limit, &when_full, &state];
        table.add_row(cells.map(|cell| output::escape(cell.as_bytes())));
    }
    output::table_text(table)
}

fn warn(warnings: &[String]) {
    for warning in warnings {
        output::say(&format!("warning: {}", output::escape(warning.as_bytes())));
    }
}
