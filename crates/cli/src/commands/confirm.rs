//! Confirmation of changes that cannot be undone.

use std::io::{self, IsTerminal};

use crate::arguments::ChangeArguments;
use crate::exit::{Exit, Failure};
use crate::output;

/// What to do about a change.
pub(crate) enum Decision {
    Go,
    /// The user declined, or asked for a dry run.
    Stop(Exit),
}

/// Decides on a change that `what` describes: a dry run prints it and stops. Otherwise as [`confirm`].
///
/// # Errors
/// Standard input is not a terminal.
pub(crate) fn decide(what: &str, arguments: &ChangeArguments) -> Result<Decision, Failure> {
    if arguments.dry_run {
        output::say(&format!("would {what}; nothing was changed"));
        return Ok(Decision::Stop(Exit::Done));
    }
    confirm(what, arguments)
}

/// Confirms a change that `what` describes: by `--yes`, or by asking the user.
///
/// # Errors
/// Standard input is not a terminal.
pub(crate) fn confirm(what: &str, arguments: &ChangeArguments) -> Result<Decision, Failure> {
    if arguments.yes {
        return Ok(Decision::Go);
    }
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(format_args!(
            "this would {what}: standard input is not a terminal, so confirm with --yes (or use --dry-run)"
        )));
    }
    ask(&format!("This will {what}"))
}

/// Shows a sentence, and asks the user at the terminal whether to continue.
///
/// # Errors
/// Standard input cannot be read.
pub(crate) fn ask(sentence: &str) -> Result<Decision, Failure> {
    output::say(&format!("{sentence}. Continue? [y/N]"));
    let mut answer = String::new();
    let read = io::stdin().read_line(&mut answer);
    read.map_err(|error| Failure::not_done(format_args!("standard input: {error}")))?;
    if matches!(answer.trim(), "y" | "Y" | "yes" | "Yes") {
        return Ok(Decision::Go);
    }
    output::say("nothing was changed");
    Ok(Decision::Stop(Exit::NotDone))
}
