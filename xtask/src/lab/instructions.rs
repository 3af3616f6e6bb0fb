//! `cargo xtask instructions`: counts what one node executes for an operation, under Valgrind. Unlike times, the counts hardly depend on
//! the machine's other load.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::{Context, ensure};

use super::chart::thousands;
use super::load::{Load, Until};
use super::options::Options;
use super::process::{Guarded, LabDirectory};
use super::servers::{
    START_PATIENCE, Server, System, free_ports, is_installed, release_executable, ringfort,
    target_directory,
};

const KEYS: u64 = 10_000;
/// Protocol, workload, callers and operations.
const CASES: [(&str, &str, u64, u64); 5] = [
    ("client", "put", 1000, 40_000),
    ("client", "get", 1000, 80_000),
    ("http", "put", 64, 20_000),
    ("http", "get", 64, 40_000),
    ("http", "range", 64, 5000),
];

/// What all threads have executed outside the kernel.
#[derive(Debug, Default, PartialEq, Eq)]
struct Counts {
    instructions: u64,
    system_calls: u64,
    allocations: u64,
    copies: u64,
}

/// Runs the command.
pub(crate) fn instructions(root: &Path, arguments: &[String]) -> anyhow::Result<ExitCode> {
    let mut options = Options::new(arguments);
    let chosen = options.text("--executable")?;
    options.finish()?;
    ensure!(is_installed("valgrind"), "valgrind is missing: run cargo xtask peers");
    let executable = release_executable(root, chosen)?;
    let lab = LabDirectory::new(&target_directory(root))?;
    let (ports, profile) = (free_ports::<2>()?, lab.file("callgrind.out"));
    let node = ringfort(&executable, &lab.fresh("ringfort")?, ports[0], ports[1]);
    let mut command = Command::new("valgrind");
    command.args(["--tool=callgrind", "--collect-systime=yes", "--compress-strings=no"]);
    command
        .arg(format!("--callgrind-out-file={}", profile.display()))
        .arg(&executable)
        .args(node.get_args());
    let [address, peer] = ports.map(|port| (Ipv4Addr::LOCALHOST, port).into());
    let process = Guarded::start(&mut command, &lab.file("ringfort.log"))?;
    let mut server = Server { system: System::Ringfort, process, address, peer };
    server.await_ready(START_PATIENCE)?;
    let (target, pid) = (server.target(), server.process.pid().to_string());
    let control = |order: &str| {
        let output = Command::new("callgrind_control").args([order, pid.as_str()]).output()?;
        ensure!(output.status.success(), "callgrind_control {order} ended with {}", output.status);
        Ok(())
    };
    Load::of_all(KEYS).run(&executable, &target)?;
    println!(
        "| for each operation | instructions | allocations | copies | system calls and clock reads |\n| --- | --- | --- | --- | --- |"
    );
    for (number, (protocol, workload, connections, operations)) in (1..).zip(CASES) {
        let load = Load {
            workload,
            connections,
            until: Until::Operations(operations),
            ..Load::of_all(KEYS)
        };
        control("--zero")?;
        load.run_as(
            load.command(&executable, &target).args(["--protocol", protocol, "--timeout", "60s"]),
            &target,
        )?;
        control("--dump")?;
        let counts =
            Counts::read(&std::fs::read_to_string(format!("{}.{number}", profile.display()))?)?;
        let [instructions, allocations, copies, calls] =
            [counts.instructions, counts.allocations, counts.copies, counts.system_calls]
                .map(|count| count as f64 / operations as f64);
        let instructions = thousands((instructions / 100.0).round() * 100.0);
        println!(
            "| `{workload}`, `{protocol}` | {instructions} | {allocations:.1} | {copies:.0} | {calls:.2} |"
        );
    }
    Ok(ExitCode::SUCCESS)
}

impl Counts {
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
