//! Compares the commands that a server has run with Ringfort's table of commands.

use bytes::Bytes;
use redis::Value;
use ringfort_redis::{Reply, command_docs};
use ringfort_status::text::counted;

use super::findings::{Check, Severity};
use crate::error::Error;
use crate::redis::key::{command, parse};
use crate::redis::server::{Remote, field};

/// Takes the reply to `INFO ALL`.
pub(super) fn check(remote: &Remote, info: &str, check: &mut Check) -> Result<(), Error> {
    let used = Vec::from_iter(info.lines().filter_map(usage));
    check.commands = used.len() as u64;
    // The statistics always have the `INFO` with which the connection has begun.
    if used.is_empty() {
        let message = "the server has no INFO commandstats, so compare your commands with the reference of the Redis protocol";
        check.add(Severity::Unknown, "command", message);
    } else if field(info, "redis_version").is_some_and(|version| version.starts_with("6.")) {
        let message =
            "Redis 6 does not count subcommands, such as CLIENT PAUSE, so they are not checked";
        check.add(Severity::Note, "command", message);
    }
    check_coverage(info, check);
    let mut administrative = Vec::new();
    for (name, calls) in used.into_iter().filter(|(name, _)| !is_supported(name)) {
        let shown = name.replace('|', " ").to_uppercase();
        if is_administrative(remote, name)? {
            administrative.push(shown);
        } else {
            let message =
                format!("Ringfort lacks the command {shown} ({})", counted(calls, "call"));
            check.add(Severity::Problem, "command", message);
        }
    }
    if !administrative.is_empty() {
        administrative.sort_unstable();
        let names = administrative.join(", ");
        let message = format!(
            "replicas or tools have used administrative commands that Ringfort lacks: {names}"
        );
        check.add(Severity::Note, "command", message);
    }
    Ok(())
}

/// Names the commands of applications that the statistics of this server lack.
fn check_coverage(info: &str, check: &mut Check) {
    if field(info, "role") == Some("slave") {
        let message = "the server is a replica, which sees only the effects of the commands that its primary runs, so check the primary too";
        check.add(Severity::Unknown, "command", message);
    } else if field(info, "connected_slaves").is_some_and(|count| count != "0") {
        let message = "the commands that clients send to replicas are not checked";
        check.add(Severity::Note, "command", message);
    }
    if field(info, "cmdstat_config|resetstat").is_some() {
        let message = "the commands before the last CONFIG RESETSTAT are not checked";
        check.add(Severity::Note, "command", message);
        check.uptime_seconds = None;
    }
}

/// The command in a line of `INFO commandstats`, and its successful calls. `None`: the command has never worked on this server either.
fn usage(line: &str) -> Option<(&str, u64)> {
    let (name, figures) = line.strip_prefix("cmdstat_")?.split_once(':')?;
    let figure = |prefix| figures.split(',').find_map(|it| it.strip_prefix(prefix)?.parse().ok());
    let calls = u64::saturating_sub(figure("calls=")?, figure("failed_calls=").unwrap_or(0));
    (calls > 0).then_some((name, calls))
}

/// Takes a name such as `get` or `client|list`. The help has every command of the table, and every subcommand.
fn is_supported(name: &str) -> bool {
    let is_documented = |name: &str| {
        command_docs(&[Bytes::copy_from_slice(name.as_bytes())]) != Reply::Map(Vec::new())
    };
    is_documented(name.strip_suffix("|help").unwrap_or(name))
}

/// Whether the server itself says that a command is not for applications.
fn is_administrative(remote: &Remote, name: &str) -> Result<bool, Error> {
    let reply = remote.run(&[command("COMMAND", ("INFO", name))])?.pop();
    let described: Vec<Vec<Value>> = parse(reply).unwrap_or_default();
    let flags = described.into_iter().next().and_then(|fields| fields.into_iter().nth(2));
    Ok(parse::<Vec<String>>(flags).is_ok_and(|flags| flags.iter().any(|flag| flag == "admin")))
}

#[cfg(test)]
mod tests {
    use ringfort_redis::command::{UNSUPPORTED, all};

    use super::*;

    #[test]
    fn the_table_of_commands_decides_what_is_supported() {
        assert!(all().all(|(_, command)| is_supported(command.name)));
        let lacking = UNSUPPORTED.iter().flat_map(|(_, names)| names.split(' '));
        assert!(!lacking.chain(["JSON.SET", "client|pause", ""]).any(is_supported));
        assert!(["xgroup|create", "client|list", "xinfo|help"].into_iter().all(is_supported));
    }

    #[test]
    fn a_replica_cannot_vouch_for_the_commands_of_its_primary() {
        let judged = |info| {
            let mut check = Check::default();
            check_coverage(info, &mut check);
            (check.is_success(), check.findings.len())
        };
        assert_eq!(judged("role:master\r\nconnected_slaves:0"), (true, 0));
        assert_eq!(judged("connected_slaves:2\r\ncmdstat_config|resetstat:calls=1"), (true, 2));
        assert_eq!(judged("role:slave\r\nconnected_slaves:0"), (false, 1));
    }

    #[test]
    fn a_command_that_has_always_failed_does_not_count() {
        let line =
            |failed| format!("cmdstat_a|b:calls=3,usec=9,rejected_calls=7,failed_calls={failed}");
        assert_eq!([usage(&line(1)), usage(&line(3))], [Some(("a|b", 2)), None]);
    }
}
