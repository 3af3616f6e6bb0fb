//! `ringfort quota`, and the warning for imports that write into a cache.

use std::io::{self, IsTerminal};

use ringfort_client::{Client, Quota, QuotaOptions};
use ringfort_request::Cause;
use serde_json::json;

use super::confirm::{self, Decision};
use crate::arguments::Connection;
use crate::arguments::quota::{Limit, QuotaCommand, SetArguments};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format, grouped, human_size};

pub(super) async fn run(command: &QuotaCommand) -> Result<Exit, Failure> {
    match command {
        QuotaCommand::Set(arguments) => Box::pin(set(arguments)).await,
        QuotaCommand::List(connection) => list(connection).await,
        QuotaCommand::Delete { name, connection } => delete(name, connection).await,
    }
}

pub(super) fn import_warning(quota: &Quota) -> String {
    let Quota { name, prefix, used_bytes, limit_bytes, .. } = quota;
    let (used, limit) =
        (marked(quota, &human_size(*used_bytes)), human_size(limit_bytes.unwrap_or(0)));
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
    let text = |text: &str| output::escape(text.as_bytes());
    for quota in quotas {
        let blocked =
            quota.blocked_by.as_ref().map(|it| format!("full of {}", it.replace('_', " ")));
        table.add_row([
            text(&quota.name),
            text(&quota.prefix),
            marked(quota, &grouped(quota.keys)),
            marked(quota, &human_size(quota.used_bytes)),
            quota.limit_bytes.map_or("-".into(), human_size),
            text(if quota.limit_bytes.is_some() { &quota.when_full } else { "-" }),
            text(blocked.as_ref().unwrap_or(&quota.state)),
        ]);
    }
    output::table_text(table)
}

/// A figure of a quota, which says so if it is not exact.
fn marked(quota: &Quota, figure: &str) -> String {
    match quota {
        Quota { estimated: true, used_bytes: 0, .. } => "unknown".into(),
        Quota { estimated: true, .. } => format!("about {figure}"),
        _ => figure.into(),
    }
}

fn warn(warnings: &[String]) {
    for warning in warnings {
        output::say(&format!("warning: {}", output::escape(warning.as_bytes())));
    }
}
