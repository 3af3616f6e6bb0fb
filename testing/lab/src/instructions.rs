//! `cargo xtask instructions`: counts what one node executes for an operation, under Valgrind. Unlike times, the counts hardly depend on
//! the machine's other load.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{free_ports, wait_until};
use serde_json::json;

use crate::chart::thousands;
use crate::launcher::Launcher;
use crate::load::{Load, Target, Until};
use crate::options::{Executable, up_to};
use crate::programs::{TETHER, require};

const KEYS: u64 = 10_000;
const QUOTAS: u64 = 256;
/// The keys of a run with `--puts`. Keys that differ only in their last digit share a quota.
const FEW_KEYS: u64 = 62 * QUOTAS;
/// Protocol, workload, callers and operations.
const CASES: [(&str, &str, u64, u64); 5] = [
    ("client", "put", 1000, 40_000),
    ("client", "get", 1000, 80_000),
    ("http", "put", 64, 20_000),
    ("http", "get", 64, 40_000),
    ("http", "range", 64, 5000),
];
/// The words of commands for `valkey-benchmark`, each with the length of its pipelines. A read follows the write of its keys.
const REDIS_CASES: [(&[&str], u64); 9] = [
    (&["SET", "key:__rand_int__", "xxx"], 1),
    (&["GET", "key:__rand_int__"], 16),
    (&["EVALSHA", SCRIPT_DIGEST, "1", "key:__rand_int__"], 16),
    (&["INCR", "counter:__rand_int__"], 16),
    (&["LPUSH", "list", "xxx"], 16),
    (&["HSET", "hash", "element:__rand_int__", "xxx"], 16),
    (&["ZADD", "scores", "__rand_int__", "element:__rand_int__"], 16),
    (&["ZSCORE", "scores", "element:__rand_int__"], 16),
    (&["ZRANGE", "scores", "0", "99", "WITHSCORES"], 1),
];
const SCRIPT: &str = "return redis.call('GET', KEYS[1])";
const SCRIPT_DIGEST: &str = "d3c21d0c2b9ca22f82737626a27bcaf5d288f99f";
const REDIS_COMMANDS: u64 = 16_000;

/// What all threads have executed outside the kernel.
#[derive(Debug, Default, PartialEq, Eq)]
struct Counts {
    instructions: u64,
    system_calls: u64,
    allocations: u64,
    copies: u64,
}

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// Measure only puts, this many with each protocol, on 15,872 keys
    #[arg(long, value_parser = up_to(1_000_000))]
    puts: Option<u64>,
    /// Spread those keys over 256 quotas
    #[arg(long, requires = "puts")]
    quotas: bool,
    /// Measure Redis commands instead, with valkey-benchmark
    #[arg(long, conflicts_with = "puts")]
    redis: bool,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    require("valgrind")?;
    let launcher = Launcher::new(root, options.executable.resolve(root)?)?;
    let (executable, profile) = (&launcher.executable, launcher.directory.file("callgrind.out"));
    let output = format!("--callgrind-out-file={}", profile.display());
    let valgrind =
        ["valgrind", "--tool=callgrind", "--collect-systime=yes", "--compress-strings=no", &output];
    let wrapper: Vec<_> = TETHER.into_iter().chain(valgrind).map(OsString::from).collect();
    let (node, port) = (launcher.node().under(&wrapper), free_ports(1)?[0]);
    let node =
        if options.redis { node.set("listen.redis", &format!("127.0.0.1:{port}")) } else { node };
    let server = node.start()?;
    let (target, pid) = (Target::of([&server])?, server.id()?.to_string());
    let control = |order: &str| {
        let output = Command::new("callgrind_control").args([order, pid.as_str()]).output()?;
        ensure!(output.status.success(), "callgrind_control {order} ended with {}", output.status);
        Ok(())
    };
    let keys = if options.puts.is_some() { FEW_KEYS } else { KEYS };
    Load::of_all(keys).run(executable, &target)?;
    if options.quotas {
        set_quotas(&mut server.client())?;
    }
    println!(
        "| for each operation | instructions | allocations | copies | system calls and clock reads |\n| --- | --- | --- | --- | --- |"
    );
    let mut dumps = 0;
    let mut measure = |name: String, operations: u64, load: &dyn Fn() -> anyhow::Result<()>| {
        control("--zero")?;
        load()?;
        control("--dump")?;
        dumps += 1;
        let text = std::fs::read_to_string(format!("{}.{dumps}", profile.display()))?;
        Counts::read(&text).map(|counts| counts.print(&name, operations))
    };
    if options.redis {
        redis_load(port, &["SCRIPT", "LOAD", SCRIPT], 16)?;
        return REDIS_CASES.into_iter().try_for_each(|(words, pipeline)| {
            // The first run creates most keys and members.
            redis_load(port, words, 16)?;
            measure(format!("`{}`, pipelines of {pipeline}", words[0]), REDIS_COMMANDS, &|| {
                redis_load(port, words, pipeline)
            })
        });
    }
    let cases =
        CASES.into_iter().filter(|(_, workload, ..)| options.puts.is_none() || *workload == "put");
    for (protocol, workload, connections, operations) in cases {
        let operations = options.puts.unwrap_or(operations);
        let load = Load {
            workload,
            connections,
            until: Until::Operations(operations),
            ..Load::of_all(keys)
        };
        let flags = ["--protocol", protocol, "--timeout", "60s"];
        measure(format!("`{workload}`, `{protocol}`"), operations, &|| {
            load.run_as(load.command(executable, &target).args(flags), &target).map(drop)
        })?;
    }
    Ok(())
}

fn redis_load(port: u16, words: &[&str], pipeline: u64) -> anyhow::Result<()> {
    require("valkey-benchmark")?;
    let flags = format!("-p {port} -P {pipeline} -r {KEYS} -n {REDIS_COMMANDS}");
    let output = Command::new("valkey-benchmark").args(flags.split(' ')).args(words).output()?;
    ensure!(
        output.status.success(),
        "valkey-benchmark failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

/// Puts all keys under quotas whose limits are never reached.
fn set_quotas(client: &mut HttpClient) -> anyhow::Result<()> {
    // The load generator numbers its keys in base 62.
    let digits = || ('0'..='9').chain('A'..='Z').chain('a'..='z');
    let prefixes =
        digits().flat_map(|high| digits().map(move |low| format!("_bench:000000{high}{low}")));
    for (number, prefix) in (0..QUOTAS).zip(prefixes) {
        let quota = json!({"prefix": prefix, "limit_bytes": 1 << 30});
        let answer =
            client.send_json("PUT", &format!("/v1/quotas/q{number}"), &quota.to_string())?;
        ensure!(answer.status == 200, "a quota was refused: {}", answer.text());
    }
    wait_until("the quotas to count all keys", Duration::from_secs(300), || {
        let listed = client.get("/v1/quotas")?.json();
        let quotas = listed["quotas"].as_array().into_iter().flatten();
        let keys = quotas.filter(|it| it["state"] == "active").filter_map(|it| it["keys"].as_u64());
        Ok((keys.sum::<u64>() == FEW_KEYS).then_some(()))
    })
}

impl Counts {
    /// Prints a row of the table.
    fn print(&self, name: &str, operations: u64) {
        let [instructions, allocations, copies, calls] =
            [self.instructions, self.allocations, self.copies, self.system_calls]
                .map(|count| count as f64 / operations as f64);
        let instructions = thousands((instructions / 10.0).round() * 10.0);
        println!("| {name} | {instructions} | {allocations:.1} | {copies:.0} | {calls:.2} |");
    }

    /// Reads a profile of Callgrind whose names are not compressed.
    fn read(profile: &str) -> anyhow::Result<Self> {
        let (mut counts, mut caller, mut callee) = (Self::default(), "", "");
        let is_allocator = |name: &str| name.trim_start_matches('_').starts_with("mi_");
        for line in profile.lines() {
            let Some((name, rest)) = line.split_once(['=', ':']) else { continue };
            let mut numbers = rest.split_whitespace().map_while(|word| word.parse::<u64>().ok());
            let mut number =
                || numbers.next().with_context(|| format!("a number is missing: {line}"));
            match name {
                "fn" => caller = rest,
                "cfn" => callee = rest,
                "calls"
                    if is_allocator(callee)
                        && !is_allocator(caller)
                        && callee.contains("alloc") =>
                {
                    counts.allocations += number()?;
                }
                "calls" if callee.contains("memcpy") || callee.contains("memmove") => {
                    counts.copies += number()?;
                }
                "totals" => (counts.instructions, counts.system_calls) = (number()?, number()?),
                _ => {}
            }
        }
        ensure!(counts.instructions > 0, "the profile has no totals");
        Ok(counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_within_the_allocator_are_no_allocations() {
        let profile = "events: Ir sysCount sysTime\nfn=a::b\ncfn=mi_malloc\ncalls=3 0\n0 90\ncfn=mi_free\ncalls=3 0\n0 60\n\
                       cfn=__memcpy_avx\ncalls=5 0\n0 70\nfn=mi_malloc\ncfn=_mi_malloc_generic\ncalls=1 0\n0 40\ntotals: 900 4 1\n";
        assert_eq!(
            Counts::read(profile).unwrap(),
            Counts { instructions: 900, system_calls: 4, allocations: 3, copies: 5 }
        );
        assert!(Counts::read("").is_err());
    }
}
