//! `ringfort auth`: authentication, users, roles and signing keys.

mod key;
mod login;
mod receipt;
mod reset;
mod role;
mod switch;
mod user;

use crate::arguments::{AuthCommand, Connection, KeyCommand, Named, RoleCommand, UserCommand};
use crate::exit::{Exit, Failure};

pub(crate) async fn run(command: AuthCommand) -> Result<Exit, Failure> {
    let (result, connection) = match &command {
        AuthCommand::Enable(connection) => (switch::enable(connection).await, connection),
        AuthCommand::Disable(change) => (switch::disable(change).await, &change.connection),
        AuthCommand::Whoami(connection) => (login::whoami(connection).await, connection),
        AuthCommand::Token(connection) => (login::token(connection).await, connection),
        AuthCommand::User(command) => run_user(command).await,
        AuthCommand::Role(command) => run_role(command).await,
        AuthCommand::Key(command) => run_key(command).await,
        AuthCommand::ResetRoot { data_dir, password_file } => {
            return reset::run(data_dir, password_file.as_deref());
        }
    };
    result.map_err(|failure| failure.in_format(connection.output))
}

/// The result of a command, and the arguments that say how a failure is printed.
type Ran<'a> = (Result<Exit, Failure>, &'a Connection);

async fn run_user(command: &UserCommand) -> Ran<'_> {
    match command {
        UserCommand::List(connection) => (user::list(connection).await, connection),
        UserCommand::Show(Named { name, rest }) => (user::show(name, rest).await, rest),
        UserCommand::Add(Named { name, rest }) => (user::add(name, rest).await, &rest.connection),
        UserCommand::Set(Named { name, rest }) => {
            (user::set(name, rest).await, &rest.user.connection)
        }
        UserCommand::Remove(Named { name, rest }) => {
            (user::remove(name, rest).await, &rest.connection)
        }
    }
}

async fn run_role(command: &RoleCommand) -> Ran<'_> {
    match command {
        RoleCommand::List(connection) => (role::list(connection).await, connection),
        RoleCommand::Show(Named { name, rest }) => (role::show(name, rest).await, rest),
        RoleCommand::Add(Named { name, rest }) => (role::add(name, rest).await, &rest.connection),
        RoleCommand::Set(Named { name, rest }) => {
            (role::set(name, rest).await, &rest.role.connection)
        }
        RoleCommand::Remove(Named { name, rest }) => {
            (role::remove(name, rest).await, &rest.connection)
        }
    }
}

async fn run_key(command: &KeyCommand) -> Ran<'_> {
    match command {
        KeyCommand::List(connection) => (key::list(connection).await, connection),
        KeyCommand::Rotate(connection) => (key::rotate(connection).await, connection),
        KeyCommand::Remove { id, change } => (key::remove(*id, change).await, &change.connection),
    }
}
