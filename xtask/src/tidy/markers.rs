//! Leftovers of work in progress, and sleeps.
//!
//! A sleep in a test waits for a time where it should wait for a condition; a sleep in the product is a poll. Where one is
//! right, its file stands on the allow list, with the reason.

use super::source::blank_out;
use super::{Finding, TextFile};

/// Not in code.
const IN_CODE: [(&str, &str); 3] = [
    ("todo!", "is not written yet"),
    ("unimplemented!", "is not written yet"),
    ("dbg!", "is a leftover"),
];
/// Not in code, comments or strings.
const IN_TEXT: [&str; 3] = ["FIXME", "XXX", "TODO"];
/// The checks themselves name what they look for.
const EXEMPT: &str = "xtask/src/tidy/";

/// Files that may sleep, and why.
const SLEEPS: &[(&str, &str)] = &[
    ("testing/conformance/src/rust/consumers.rs", "a slow job takes its time"),
    ("crates/auth/src/provider.rs", "limits how often clients can make the node ask the provider"),
    ("crates/auth/src/throttle.rs", "the pause after a failed login"),
    ("crates/backup/src/host.rs", "the clock that backups and restores wait on"),
    ("crates/backup/src/repository/tests.rs", "virtual time"),
    (
        "crates/cli/src/commands/lock/acquire.rs",
        "the interval of looks at a key that may be no lock",
    ),
    ("crates/api/tests/overload.rs", "virtual time"),
    ("crates/api/tests/auth.rs", "virtual time"),
    ("testing/testkit/src/proxy/bytes.rs", "the delay of a link"),
    (
        "crates/bench/src/drive.rs",
        "a run has a length in time, and a lane waits before it connects again",
    ),
    ("crates/bench/src/drivers/wire.rs", "the alarm of a request's deadline"),
    ("crates/backup/src/calls.rs", "the pause before a retry"),
    ("crates/backup/src/continuous.rs", "the intervals of restore points and full backups"),
    ("crates/backup/src/copier.rs", "the rate limit, and the interval of reads of a shard"),
    ("crates/backup/src/create.rs", "nothing announces the end of a restore"),
    ("crates/backup/src/manual.rs", "the interval of the signs of life"),
    ("crates/backup/src/restore/loader.rs", "the rate limit"),
    ("crates/backup/src/restore/quotas.rs", "nothing announces the end of a quota's count"),
    ("crates/backup/src/target/s3/client.rs", "the pause before a retry"),
    ("crates/backup/src/target/s3/tests/server.rs", "the speed of a slow link"),
    ("crates/client/src/execution/endpoints.rs", "the pause before a retry"),
    ("crates/api/src/consumers.rs", "the pause before a retry"),
    ("crates/client/src/calls/local_copy.rs", "the pause before a retry"),
    ("crates/client/src/calls/watch.rs", "the pause before a retry"),
    ("crates/cli/src/commands/stream/read.rs", "the pause before a retry"),
    ("crates/client/src/calls/transaction.rs", "the pause after a conflict"),
    ("crates/client/src/clock.rs", "the intervals of renewals, and of polls for a held lock"),
    ("crates/cli/src/commands/lock/group.rs", "nothing announces the end of a process group"),
    ("crates/cli/src/commands/lock/mod.rs", "timers do not count a suspension of the machine"),
    ("crates/client/src/routing/primary.rs", "the pause before a retry"),
    ("crates/client/src/routing/execute.rs", "the pause before a retry"),
    ("crates/client/src/routing/monitor.rs", "the intervals of health checks and refreshes"),
    ("crates/client/tests/main/fake.rs", "a late answer is the fault that a test injects"),
    ("crates/client/tests/main/nodes.rs", "polls a condition without blocking the runtime"),
    (
        "testing/system/tests/command_line/library/mod.rs",
        "polls a condition without blocking the runtime",
    ),
    (
        "testing/system/tests/command_line/library/streams.rs",
        "polls a condition without blocking the runtime",
    ),
    ("crates/dial/src/tests.rs", "time is virtual there"),
    ("crates/api/src/http/connection/flag_waker.rs", "its test, where time is virtual"),
    ("crates/api/src/http/connection/serve.rs", "the alarm of a connection's deadlines"),
    (
        "crates/api/src/http/connection/leaving.rs",
        "a connection that closes leaves its client time for a request that is on its way",
    ),
    ("crates/api/src/grpc/health.rs", "a backend does not announce changes of its readiness"),
    ("crates/api/src/grpc/reflection.rs", "the time limit of a silent stream"),
    ("crates/api/tests/grpc/access.rs", "virtual time"),
    ("crates/api/tests/grpc/kv.rs", "virtual time"),
    ("crates/api/tests/grpc/lifecycle.rs", "virtual time"),
    ("crates/api/tests/grpc/pipe.rs", "virtual time"),
    ("crates/api/tests/grpc/scan.rs", "virtual time"),
    ("crates/api/tests/leaving.rs", "time is virtual there"),
    ("crates/api/tests/slow.rs", "time is virtual there"),
    ("crates/api/tests/stream.rs", "virtual time"),
    ("crates/api/tests/fake.rs", "a backend that answers late, as a test asks it to"),
    (
        "crates/cli/src/commands/dev.rs",
        "asks a child whether it is ready: there is nothing to await",
    ),
    (
        "crates/cli/src/starting.rs",
        "calls a server again that is starting: there is nothing to await",
    ),
    ("crates/import/src/cluster.rs", "the backoff before a request is repeated"),
    ("crates/import/src/redis/follow/follower.rs", "paces the polls of a Redis server"),
    ("crates/import/src/redis/follow/listener.rs", "the interval between heartbeats"),
    (
        "crates/server/src/shell/storage/disk.rs",
        "the core is left to others for a time: nothing says that they are done",
    ),
    ("crates/cli/src/commands/dev_router.rs", "asks the router at intervals whether it is ready"),
    ("crates/client/src/calls/writes.rs", "the pause before a batch is repeated"),
    (
        "crates/server/src/shell/cluster/view.rs",
        "the pause between two looks for the first reports, within a deadline",
    ),
    ("crates/server/src/services/mirror/mod.rs", "the pause between two cuts of a mirror"),
    ("crates/server/src/services/mirror/calls.rs", "the pause before a mirror repeats a call"),
    ("crates/cli/src/commands/cluster/change.rs", "nothing announces that a node counts as dead"),
    ("crates/cli/src/pauses.rs", "a sleep that lasts too long is a pause"),
    ("crates/router/src/accounts.rs", "the interval between refreshes"),
    ("crates/router/src/router.rs", "router.stop_delay"),
    ("crates/router/src/worker.rs", "samples load and readiness at intervals"),
    (
        "crates/listener/src/accept.rs",
        "the pause after the kernel refused a connection for want of files",
    ),
    ("crates/server/src/services/redis/sentinels.rs", "the interval of the looks for new nodes"),
    ("crates/server/src/shell/server.rs", "nothing announces that no former member will call"),
    ("crates/server/src/shell/peers/link.rs", "the wait before another node is dialled again"),
    (
        "crates/server/src/services/redis/commands/sentinel.rs",
        "the interval of the looks for lost nodes",
    ),
    ("crates/server/src/services/redis/pubsub/notes.rs", "the time until the next note is due"),
    (
        "crates/server/src/shell/storage/disk_probe.rs",
        "the pause before a failed probe is repeated",
    ),
    ("crates/server/src/services/redis/turns.rs", "a test with a paused clock"),
    ("crates/server/src/services/redis/listener.rs", "the interval of periodic work"),
    ("crates/server/src/services/redis/login.rs", "the pause before credentials are checked again"),
    (
        "crates/server/src/services/redis/outbox.rs",
        "the pause before credentials are checked again",
    ),
    (
        "crates/server/src/services/redis/pubsub/barrier.rs",
        "pauses between rounds, and before a failed read is repeated",
    ),
    (
        "crates/server/src/services/redis/pubsub/relay.rs",
        "the pause before a retry, and for slow subscribers",
    ),
    ("crates/server/src/services/redis/http.rs", "the pause before a retry"),
    ("crates/server/src/services/redis/session.rs", "the pause before a retry"),
    ("crates/server/src/shell/worker/alarm.rs", "the time at which a turn is due"),
    ("crates/server/src/services/redis/socket.rs", "the pause before memory is asked for again"),
    ("crates/server/src/services/redis/tracking/feeds.rs", "the timer of a core"),
    ("crates/server/src/services/redis/tracking/sender.rs", "the pause for slow subscribers"),
    ("testing/system/tests/server/crash/cycles.rs", "a crash comes at a random moment"),
    ("testing/faults/src/episode.rs", "an episode has a length in time"),
    ("testing/faults/src/faults.rs", "a fault has a length in time"),
    ("testing/faults/src/lasting/injected.rs", "a slow processor pauses for a time"),
    ("testing/faults/src/lasting/probes.rs", "the pause before a request is repeated"),
    ("testing/faults/src/lasting/round.rs", "a lasting fault is observed for a time"),
    ("testing/faults/src/operator.rs", "the pause before a command is repeated"),
    (
        "testing/testkit/src/wait.rs",
        "the one place where tests look at a condition again and again",
    ),
    ("testing/lab/src/background.rs", "a warm-up and a quiet period are times"),
    ("testing/lab/src/large_cluster.rs", "what idle nodes use is measured over a time"),
    ("testing/lab/src/catch_up.rs", "a warm-up is a time"),
    ("testing/lab/src/idle.rs", "what idle nodes use is measured over a time"),
    ("testing/lab/src/failover/lanes.rs", "an open loop begins its writes at fixed times"),
    ("testing/lab/src/jobs/drive.rs", "an open loop begins its appends at fixed times"),
    ("testing/lab/src/still.rs", "a thread that wakes up late was held up"),
    ("testing/lab/src/overload.rs", "samples memory during a load of a given length"),
    ("crates/tables/src/lsm/tree.rs", "the library does not signal that a file was released"),
];

pub(super) fn check(file: &TextFile) -> Vec<Finding> {
    if file.path.starts_with(EXEMPT) {
        return Vec::new();
    }
    let mut findings = Vec::new();
    let code = blank_out(&file.text);
    let may_sleep = SLEEPS.iter().any(|(path, _)| *path == file.path);
    for (number, (code, text)) in code.lines().zip(file.text.lines()).enumerate() {
        let mut find = |what: String| findings.push(Finding::new(&file.path, number + 1, what));
        for (marker, why) in IN_CODE {
            if has_word(code, marker) {
                find(format!("{marker} {why}"));
            }
        }
        for marker in IN_TEXT {
            if has_word(text, marker) {
                find(format!("{marker} is a leftover: do it, or file an issue"));
            }
        }
        if !may_sleep && sleeps(code) {
            find("sleeps: wait for a condition, or state the reason in tidy's allow list".into());
        }
    }
    findings.extend(check_ignored(file, &code));
    findings
}

/// An ignored test must be one that a command selects: CI runs those that need something, and `slow-tests` those named `slow_` in
/// the packages that it builds.
fn check_ignored(file: &TextFile, code: &str) -> Vec<Finding> {
    const RULE: &str = "an ignored test is either `slow: why` with a name that starts with slow_, in testing/system, \
                        testing/sim/src or testing/lab, or `needs what` without slow_ in its name";
    const WITH_SLOW_TESTS: [&str; 3] = ["testing/system/", "testing/sim/src/", "testing/lab/"];
    let may_be_slow = WITH_SLOW_TESTS.iter().any(|folder| file.path.starts_with(folder));
    let lines = Vec::from_iter(file.text.lines());
    let is_selected = |number: usize| {
        let name = lines.get(number + 1).unwrap_or(&"");
        match lines[number].trim().strip_prefix("#[ignore = \"") {
            Some(reason) if reason.starts_with("slow: ") => {
                may_be_slow && name.contains("fn slow_")
            }
            Some(reason) if reason.starts_with("needs ") => !name.contains("slow_"),
            _ => false,
        }
    };
    code.lines()
        .enumerate()
        .filter(|(number, line)| has_word(line, "#[ignore") && !is_selected(*number))
        .map(|(number, _)| Finding::new(&file.path, number + 1, RULE))
        .collect()
}

/// The allow list names no file that is gone.
pub(super) fn check_allow_list(paths: &[String]) -> Vec<Finding> {
    let gone = SLEEPS.iter().filter(|(path, _)| !paths.iter().any(|known| known == path));
    gone.map(|(path, _)| Finding::new(path, 0, "is on tidy's list of sleeps and does not exist"))
        .collect()
}

fn sleeps(code: &str) -> bool {
    let direct = ["thread::sleep", "time::sleep", "time::sleep_until"];
    if direct.iter().any(|path| has_word(code, path)) {
        return true;
    }
    // Imported in a group: `use tokio::time::{sleep, timeout}`.
    ["thread::{", "time::{"].iter().any(|group| {
        code.split_once(group)
            .is_some_and(|(_, names)| has_word(names, "sleep") || has_word(names, "sleep_until"))
    })
}

/// Whether the text has the word, not as a part of a longer one.
fn has_word(text: &str, word: &str) -> bool {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let joins = |edge: Option<char>, next: Option<char>| {
        edge.is_some_and(is_word) && next.is_some_and(is_word)
    };
    text.match_indices(word).any(|(at, _)| {
        let before = text[..at].chars().next_back();
        let after = text[at + word.len()..].chars().next();
        !joins(before, word.chars().next()) && !joins(word.chars().next_back(), after)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(text: &str) -> Vec<String> {
        check(&TextFile { path: "crates/x/src/a.rs".to_owned(), text: text.to_owned() })
            .into_iter()
            .map(|finding| finding.what)
            .collect()
    }

    #[test]
    fn leftovers_are_found() {
        for text in [
            "fn a() { todo!() }",
            "let b = dbg!(a);",
            "unimplemented!(\"later\")",
            "#[ignore = \"slow\"]",
            "#[ignore = \"needs root\"]\nfn a_slow_disk() {}",
            "// FIXME later",
            "//XXX: why",
            "let a = 1; // TODO",
        ] {
            assert_eq!(findings(text).len(), 1, "{text}");
        }
    }

    #[test]
    fn what_only_looks_like_one_is_not() {
        for text in [
            "// a macro like todo! is not allowed",
            "let text = \"dbg!(x)\";",
            "not_todo!()",
            "let a = TODOS;",
            "let ignore = 1;",
            "#[ignore = \"needs root\"]\nfn a_full_disk() {}",
        ] {
            assert_eq!(findings(text), Vec::<String>::new(), "{text}");
        }
    }

    #[test]
    fn a_slow_test_is_found_where_no_part_would_run_it() {
        for (path, name, count) in [
            ("testing/system/tests/a.rs", "slow_campaign", 0),
            ("testing/system/tests/a.rs", "campaign", 1),
            ("crates/x/src/a.rs", "slow_campaign", 1),
        ] {
            let text = format!("#[ignore = \"slow: a campaign\"]\nfn {name}() {{}}");
            assert_eq!(
                check(&TextFile { path: path.to_owned(), text }).len(),
                count,
                "{path}: {name}"
            );
        }
    }

    #[test]
    fn sleeps_are_found_unless_there_is_a_reason() {
        for text in [
            "std::thread::sleep(d);",
            "use std::thread::sleep;",
            "tokio::time::sleep(d).await;",
            "time::sleep_until(t).await",
            "use tokio::time::{self, sleep, timeout};",
            "use std::{thread::{sleep}};",
        ] {
            assert_eq!(findings(text).len(), 1, "{text}");
        }
        assert!(findings("// no thread::sleep here\nfn sleeping() {}").is_empty());
        let file = TextFile {
            path: SLEEPS[0].0.to_owned(),
            text: "tokio::time::sleep(d).await;".to_owned(),
        };
        assert!(check(&file).is_empty());
        assert_eq!(check_allow_list(&[]).len(), SLEEPS.len());
    }
}
