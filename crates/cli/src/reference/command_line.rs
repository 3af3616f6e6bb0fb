//! The page about the command line, from the help texts.

use clap::{Arg, Args, Command, CommandFactory};
use ringfort_testkit::manual;

use crate::access::AccessArguments;
use crate::arguments::{Arguments, ChangeArguments, Connection};

/// Options that many commands share, and that the page lists once.
struct Group {
    name: &'static str,
    rows: Vec<String>,
}

#[test]
fn the_page_has_every_command() {
    let groups = groups();
    let mut paragraphs = vec!["## Shared options".to_owned()];
    for (position, group) in groups.iter().enumerate() {
        paragraphs.push(format!("### {} options", group.name));
        paragraphs.extend(options(group.rows.clone(), &groups[..position]));
    }
    paragraphs.extend(describe(&built(Arguments::command()), "ringfort", &groups));
    let page = format!("\n{}\n", paragraphs.join("\n\n"));
    manual::check_generated("reference/command-line.md", &page).unwrap();
}

/// Each group contains the one before it.
fn groups() -> [Group; 3] {
    let group = |name, add: fn(Command) -> Command| Group {
        name,
        rows: rows(&built(add(Command::new(name)))),
    };
    [
        group("Credential", AccessArguments::augment_args),
        group("Connection", Connection::augment_args),
        group("Change", ChangeArguments::augment_args),
    ]
}

/// The command with the defaults that clap fills in, and without `help`.
fn built(command: Command) -> Command {
    let mut command = command.disable_help_flag(true).disable_help_subcommand(true);
    command.build();
    command
}

/// The paragraphs about the subcommands of `parent`, which is called as `path`, and about theirs.
fn describe(parent: &Command, path: &str, groups: &[Group]) -> Vec<String> {
    let (mut paragraphs, mut previous) = (Vec::new(), None);
    let is_top = !path.contains(' ');
    for command in parent.get_subcommands() {
        let name = format!("{path} {}", command.get_name());
        if is_top || !command.has_subcommands() {
            paragraphs.push(format!("{} {name}", if is_top { "##" } else { "###" }));
            paragraphs.push(summary(command));
            // The pages about operations explain the commands for a cluster at length.
            paragraphs.extend(notes(command).filter(|_| !name.starts_with("ringfort cluster")));
        }
        let list = options(rows(command), groups);
        let is_repeated = list == previous && list.as_ref().is_some_and(|l| l.lines().count() > 2);
        if is_repeated {
            paragraphs.push("Options as for the previous command.".to_owned());
        } else {
            paragraphs.extend(list.clone());
        }
        previous = list;
        paragraphs.extend(describe(command, &name, groups));
    }
    paragraphs
}

fn summary(command: &Command) -> String {
    let about = command.get_about().unwrap_or_else(|| panic!("{command} has no help"));
    let aliases = Vec::from_iter(command.get_visible_aliases()).join("`, `");
    if aliases.is_empty() { format!("{about}.") } else { format!("{about}. Also `{aliases}`.") }
}

/// The text below the options in the help, without its examples.
fn notes(command: &Command) -> Option<String> {
    let help = command.get_after_help()?.to_string();
    let notes = help.split("Example").next()?.trim_end();
    (!notes.is_empty()).then(|| format!("```text\n{notes}\n```"))
}

/// The list of these rows, with a link in the place of the largest group that they contain.
fn options(mut rows: Vec<String>, groups: &[Group]) -> Option<String> {
    if let Some(group) = groups.iter().rfind(|group| group.rows.iter().all(|r| rows.contains(r))) {
        rows.retain(|row| !group.rows.contains(row));
        rows.push(format!("- [{} options](#{}-options)", group.name, group.name.to_lowercase()));
    }
    (!rows.is_empty()).then(|| rows.join("\n"))
}

fn rows(command: &Command) -> Vec<String> {
    command.get_arguments().filter(|argument| !argument.is_hide_set()).map(row).collect()
}

fn row(argument: &Arg) -> String {
    let short = argument.get_short().map_or_default(|short| format!("`-{short}`, "));
    let help = argument.get_help().unwrap_or_else(|| panic!("{argument} has no help"));
    let mut parts = vec![format!("- {short}`{argument}`: {help}")];
    if argument.get_action().takes_values() {
        let defaults = argument.get_default_values().iter().filter(|value| !value.is_empty());
        parts.extend(defaults.map(|value| format!(" [default: {}]", value.display())));
        parts.extend(argument.get_possible_values().iter().map(|value| {
            let help = value.get_help().map_or_default(|help| format!(": {help}"));
            format!("\n  - `{}`{help}", value.get_name())
        }));
    }
    parts.concat()
}
