//! `ringfort auth role`.

use std::os::unix::ffi::OsStrExt;

use ringfort_client::{AccountChange, Client, Grant, Role};
use serde_json::json;

use super::receipt;
use crate::arguments::{ChangeArguments, Connection, RoleArguments, RoleSetArguments};
use crate::commands::confirm::{Decision, decide};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

pub(super) async fn list(connection: &Connection) -> Result<Exit, Failure> {
    let roles = connection.ask(Client::roles).await?;
    match connection.output {
        Format::Json => output::print_json(&json!({ "roles": roles }))?,
        Format::Table => output::print(table(&roles).as_bytes())?,
    }
    Ok(Exit::Done)
}

pub(super) async fn show(name: &str, connection: &Connection) -> Result<Exit, Failure> {
    let role = existing(name, connection).await?;
    match connection.output {
        Format::Json => output::print_json(&json!(role))?,
        Format::Table => output::print(table(&[role]).as_bytes())?,
    }
    Ok(Exit::Done)
}

pub(super) async fn add(name: &str, arguments: &RoleArguments) -> Result<Exit, Failure> {
    let (grants, connection) = (grants(arguments)?, &arguments.connection);
    if connection.ask(async |client| client.role(name).await).await?.is_some() {
        let what = format!("role {name:?} exists already; `ringfort auth role set` changes it");
        return Err(Failure::new(Exit::No, what));
    }
    let receipt = connection
        .ask(async |client| client.change_accounts(AccountChange::PutRole(name, &grants)).await)
        .await?;
    Ok(receipt::print(connection, &format!("role {name:?} is added"), &receipt))
}

pub(super) async fn set(name: &str, arguments: &RoleSetArguments) -> Result<Exit, Failure> {
    let (mut grants, connection) = (grants(&arguments.role)?, &arguments.role.connection);
    let mut role = existing(name, connection).await?;
    let others = of_other_kinds(&role.grants, &grants);
    let replaces = arguments.replace || arguments.role.no_grants;
    if arguments.keep_others {
        grants.extend(others);
    } else if !(others.is_empty() || replaces) {
        // Neither guess is safe: keeping could defeat a revocation, and removing could stop an application.
        let others = Vec::from_iter(others.iter().map(grant_text)).join("; ");
        return Err(Failure::usage(format_args!(
            "role {name:?} also allows {others}. Add --keep-others to keep that, or --replace to remove it. Nothing was changed"
        )));
    }
    // Grants that are written back must not undo a revocation that another operator has made meanwhile.
    let change = match replaces && !arguments.keep_others {
        true => AccountChange::PutRole(name, &grants),
        false => AccountChange::UpdateRole { read: &role, grants: &grants },
    };
    let receipt = connection.ask(async |client| client.change_accounts(change).await).await?;
    role.grants = grants;
    let (done, document) = (format!("role {name:?} has only these grants now"), json!(role));
    Ok(receipt::print_with(connection, &done, &receipt, "role", document, &table(&[role])))
}

/// The present grants, without the kinds that the new grants name. The kinds are `read`, `write`, and all verbs that do not concern keys.
fn of_other_kinds(present: &[Grant], new: &[Grant]) -> Vec<Grant> {
    let is_named = |verb: &String| match verb.as_str() {
        "read" | "write" => new.iter().any(|grant| grant.allow.contains(verb)),
        _ => new.iter().any(|grant| grant.prefix.is_none()),
    };
    let mut others = present.to_vec();
    others.retain_mut(|grant| {
        grant.allow.retain(|verb| !is_named(verb));
        !grant.allow.is_empty()
    });
    others
}

pub(super) async fn remove(name: &str, change: &ChangeArguments) -> Result<Exit, Failure> {
    let connection = &change.connection;
    if change.shows_plan() {
        existing(name, connection).await?;
        let users = connection.ask(Client::users).await?.users;
        let holders = users.iter().filter(|user| user.roles.iter().any(|role| role == name));
        let what = format!("remove role {name:?} (users with it: {})", holders.count());
        if let Decision::Stop(exit) = decide(&what, change)? {
            return Ok(exit);
        }
    }
    let receipt = connection
        .ask(async |client| client.change_accounts(AccountChange::DeleteRole(name)).await)
        .await?;
    Ok(receipt::print_removal(connection, &format!("role {name:?}"), &receipt))
}

/// A grant for people. The quotes show where a prefix ends.
pub(super) fn grant_text(grant: &Grant) -> String {
    let verbs = output::list(&grant.allow);
    match grant.prefix.as_deref() {
        None => verbs,
        Some([]) => format!("{verbs} on all keys"),
        Some(prefix) => format!("{verbs} on \"{}\"", output::escape(prefix).replace('"', "\\\"")),
    }
}

fn grants(arguments: &RoleArguments) -> Result<Vec<Grant>, Failure> {
    let mut grants = Vec::new();
    for (prefixes, verbs) in [
        (&arguments.read, &["read"][..]),
        (&arguments.write, &["write"]),
        (&arguments.read_write, &["read", "write"]),
        (&arguments.redis, &["read", "write"]),
        (&arguments.read_redis, &["read"]),
    ] {
        for prefix in prefixes {
            if prefix.is_empty() && !arguments.all_keys {
                return Err(Failure::usage(
                    "a prefix is empty, so the role would cover all keys. Give a prefix, or add --all-keys",
                ));
            }
            grants.push(Grant::on_prefix(prefix.as_bytes().to_vec(), verbs.iter().copied()));
        }
    }
    if !arguments.allow.is_empty() {
        grants.push(Grant::global(&arguments.allow));
    }
    if grants.is_empty() && !arguments.no_grants {
        return Err(Failure::usage(
            "say what the role allows: --read, --write, --read-write, --redis, --allow or --no-grants",
        ));
    }
    Ok(grants)
}

async fn existing(name: &str, connection: &Connection) -> Result<Role, Failure> {
    let role = connection.ask(async |client| client.role(name).await).await?;
    role.ok_or_else(|| Failure::new(Exit::No, format_args!("there is no role {name:?}")))
}

fn table(roles: &[Role]) -> String {
    let mut table = output::unbroken_table(["ROLE", "GRANT"]);
    for role in roles {
        let none = role.grants.is_empty().then(|| "-".to_owned());
        for grant in role.grants.iter().map(grant_text).chain(none) {
            table.add_row([output::escape(role.name.as_bytes()), grant]);
        }
    }
    output::table_text(table)
}
