//! `ringfort auth user`.

use std::time::Duration;

use ringfort_client::{AccountChange, Client, Confirmation, OldPassword, User, UserChange};
use serde_json::json;

use super::receipt;
use crate::access::secret;
use crate::arguments::{ChangeArguments, Connection, UserArguments, UserSetArguments};
use crate::commands::confirm::{Decision, decide};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

pub(super) async fn list(connection: &Connection) -> Result<Exit, Failure> {
    let all = connection.ask(Client::users).await?;
    match connection.output {
        Format::Json => output::print_json(&json!(all))?,
        Format::Table => {
            output::print(table(&all.users).as_bytes())?;
            if !all.revoked.is_empty() {
                output::print_line(&format!("\nbarred: {}", output::list(&all.revoked)))?;
            }
        }
    }
    Ok(Exit::Done)
}

pub(super) async fn show(name: &str, connection: &Connection) -> Result<Exit, Failure> {
    let user = existing(name, connection).await?;
    match connection.output {
        Format::Json => output::print_json(&json!(user))?,
        Format::Table => output::print(table(&[user]).as_bytes())?,
    }
    Ok(Exit::Done)
}

pub(super) async fn add(name: &str, arguments: &UserArguments) -> Result<Exit, Failure> {
    if arguments.connection.ask(async |client| client.user(name).await).await?.is_some() {
        let what = format!("user {name:?} exists already; `ringfort auth user set` changes it");
        return Err(Failure::new(Exit::No, what));
    }
    let receipt = put(name, arguments, arguments.ask_password || !is_external(name), None).await?;
    Ok(receipt::print(&arguments.connection, &format!("user {name:?} is added"), &receipt))
}

pub(super) async fn set(name: &str, arguments: &UserSetArguments) -> Result<Exit, Failure> {
    let (keep_old, arguments) = (arguments.keep_old, &arguments.user);
    let UserArguments { roles, no_roles, new_password_file, ask_password, no_password, connection } =
        arguments;
    let changes_password =
        new_password_file.is_some() || keep_old.is_some() || ask_password | no_password;
    if roles.is_empty() && !no_roles && !changes_password {
        return Err(Failure::usage(
            "say what to change: --role, --no-roles, --new-password-file, --ask-password, --no-password or --keep-old",
        ));
    }
    let mut user = existing(name, connection).await?;
    let receipt = put(name, arguments, *ask_password, keep_old).await?;
    // The change may have revoked this command's own credentials, so the user is not read again.
    if *no_roles || !roles.is_empty() {
        user.roles.clone_from(roles);
    }
    user.has_password =
        !no_password && (user.has_password || *ask_password || new_password_file.is_some());
    if changes_password {
        user.old_password = None;
    }
    if keep_old.is_some_and(|time| !time.is_zero()) {
        // This change has revoked nothing yet.
        match existing(name, connection).await {
            Ok(now) => user = now,
            Err(failure) => {
                failure.about("the old password is kept, but its use is unknown").report();
            }
        }
    }
    let (done, document) = (format!("user {name:?} is set"), json!(user));
    Ok(receipt::print_with(connection, &done, &receipt, "user", document, &table(&[user])))
}

pub(super) async fn remove(name: &str, change: &ChangeArguments) -> Result<Exit, Failure> {
    let connection = &change.connection;
    if change.shows_plan() {
        let what = match connection.ask(async |client| client.user(name).await).await? {
            _ if is_external(name) => format!("bar {name:?} until that user is added again"),
            Some(_) => {
                format!("remove user {name:?}, and refuse its password, tokens and certificates")
            }
            None => return Err(absent(name)),
        };
        if let Decision::Stop(exit) = decide(&what, change)? {
            return Ok(exit);
        }
    }
    let receipt = connection
        .ask(async |client| client.change_accounts(AccountChange::DeleteUser(name)).await)
        .await?;
    Ok(match is_external(name) {
        true => receipt::print(connection, &format!("{name:?} is barred"), &receipt),
        false => receipt::print_removal(connection, &format!("user {name:?}"), &receipt),
    })
}

async fn put(
    name: &str,
    arguments: &UserArguments,
    asks: bool,
    keep_old: Option<Duration>,
) -> Result<Confirmation, Failure> {
    let mut change = keep_old.into_iter().fold(UserChange::default(), UserChange::keeping_old);
    if arguments.no_roles || !arguments.roles.is_empty() {
        change = change.with_roles(&arguments.roles);
    }
    let file = arguments.new_password_file.as_deref();
    if arguments.no_password {
        change = change.without_password();
    } else if asks || file.is_some() {
        let remedy = "--new-password-file or --no-password";
        change = change.with_password(secret::new_password(name, file, remedy)?);
    }
    arguments
        .connection
        .ask(async |client| client.change_accounts(AccountChange::PutUser(name, &change)).await)
        .await
}

async fn existing(name: &str, connection: &Connection) -> Result<User, Failure> {
    connection.ask(async |client| client.user(name).await).await?.ok_or_else(|| absent(name))
}

fn absent(name: &str) -> Failure {
    Failure::new(Exit::No, format_args!("there is no user {name:?}"))
}

/// Whether the name is that of a subject of the identity provider.
fn is_external(name: &str) -> bool {
    name.starts_with("jwt:")
}

fn table(users: &[User]) -> String {
    let mut table = output::unbroken_table(["USER", "PASSWORD", "ROLES"]);
    for user in users {
        let password = if user.has_password { "yes" } else { "no" };
        table.add_row([
            output::escape(user.name.as_bytes()),
            password.into(),
            output::list(&user.roles),
        ]);
    }
    let olds =
        users.iter().filter_map(|user| Some(old_line(&user.name, user.old_password.as_ref()?)));
    output::table_text(table) + &olds.collect::<String>()
}

fn old_line(name: &str, old: &OldPassword) -> String {
    let until = output::date(old.expires.try_into().unwrap_or(i64::MAX));
    let used = match old.idle_seconds {
        Some(0..=1) => "is in use now".to_owned(),
        Some(idle) => format!("was last used {} ago", output::span(idle.saturating_mul(1000))),
        None => "has no recorded use since the change".to_owned(),
    };
    let unknown = match &old.unreachable[..] {
        [] => String::new(),
        nodes => format!("; its use is unknown on {}", output::list(nodes)),
    };
    format!("the old password of {name:?} is valid until {until}, and {used}{unknown}\n")
}
