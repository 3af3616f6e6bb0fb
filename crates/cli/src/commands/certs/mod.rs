//! `ringfort certs`: a private authority, the certificates of nodes and users, and their revocation.

mod authority;
mod certificate;
pub(super) mod files;
pub(super) mod issue;
mod revoke;
mod show;

use crate::arguments::CertsCommand;
use crate::exit::{Exit, Failure};

pub(crate) fn run(command: &CertsCommand) -> Result<Exit, Failure> {
    match command {
        CertsCommand::Init(arguments) => issue::init(arguments, issue::print_path),
        CertsCommand::Issue(arguments) => issue::issue(arguments),
        CertsCommand::Show(arguments) => {
            show::run(arguments).map_err(|failure| failure.in_format(arguments.output))
        }
        CertsCommand::Revoke(arguments) => revoke::run(arguments),
    }?;
    Ok(Exit::Done)
}
