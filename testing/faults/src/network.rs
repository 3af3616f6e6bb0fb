//! A network namespace for each host. That of the campaign routes between them, and drops their packets on demand.
//!
//! Nothing has a route to the machine's network. Clients are in the middle, so they reach both sides of a partition.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Set in the process that has its own namespaces.
const ISOLATED: &str = "FAULTS_ISOLATED";

/// Runs this program again in new namespaces. Its processes, mounts and links then end with it, however it ends.
pub(crate) fn isolate() -> Result<()> {
    if std::env::var_os(ISOLATED).is_none() || std::os::unix::process::parent_id() != 1 {
        ensure!(ringfort_testkit::Tmpfs::permitted(), "the campaign needs root");
        let error = Command::new("unshare")
            .args(["--net", "--mount-proc", "--pid", "--kill-child"])
            // The first process of a namespace ignores Ctrl-C, so that is a shell.
            .args(["sh", "-c", "\"$@\"; exit", "sh"])
            .arg(std::env::current_exe()?)
            .args(std::env::args_os().skip(1))
            .envs([(ISOLATED, "1"), ("TMPDIR", "/run")])
            .exec();
        return Err(error).context("unshare");
    }
    run("mount -t tmpfs faults /run")?;
    run("ip link set lo up")?;
    Ok(std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")?)
}

/// The address of a host.
pub(crate) fn address(host: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, u8::try_from(host).expect("there are few hosts"), 2)
}

/// Creates the namespace of a host. Returns the command that runs a program there.
pub(crate) fn add_host(host: usize) -> Result<[OsString; 2]> {
    let (name, gateway) = (format!("host{host}"), format!("10.77.{host}.1"));
    let steps = format!(
        "netns add {name}
         link add {name} type veth peer name wire netns {name}
         address add {gateway}/24 dev {name}
         link set {name} up
         -n {name} address add {}/24 dev wire
         -n {name} link set wire up
         -n {name} link set lo up
         -n {name} route add default via {gateway}",
        address(host)
    );
    steps.lines().try_for_each(|step| run(&format!("ip {step}")))?;
    Ok(["nsenter".into(), format!("--net=/run/netns/{name}").into()])
}

/// What happens to the packets of a broken link.
#[derive(Clone, Copy)]
pub(crate) enum Loss {
    /// This share is dropped silently.
    Percent(u64),
    /// All packets are dropped, and each sender is told that its connection is closed.
    Reset,
}

/// Drops packets from the first host of each pair to the second, until [`mend`] gets the same name.
pub(crate) fn drop_packets(name: &str, pairs: &[(usize, usize)], loss: Loss) -> Result<()> {
    let verdict = match loss {
        Loss::Percent(percent) => format!("numgen random mod 100 <= {} drop", percent - 1),
        Loss::Reset => "meta l4proto tcp reject with tcp reset".to_owned(),
    };
    let rule = |(from, to): &(usize, usize)| {
        let (from, to) = (address(*from), address(*to));
        format!("ip saddr {from} ip daddr {to} {verdict}; ")
    };
    let rules = String::from_iter(pairs.iter().map(rule));
    run(&format!(
        "nft table ip {name} {{ chain links {{ type filter hook forward priority 0; {rules} }}; }}"
    ))
}

/// Ends what [`drop_packets`] has begun.
pub(crate) fn mend(name: &str) -> Result<()> {
    run(&format!("nft delete table ip {name}"))
}

/// Makes a host send no packet that is larger than the link's MTU. Otherwise its kernel leaves the splitting to the device.
pub(crate) fn send_single_packets(host: usize) -> Result<()> {
    run(&format!("ip -n host{host} link set wire gso_max_segs 1"))
}

pub(crate) fn run(line: &str) -> Result<()> {
    let words = Vec::from_iter(line.split_whitespace());
    let output = Command::new(words[0]).args(&words[1..]).output();
    let output = output.with_context(|| format!("{}: install iproute2 and nftables", words[0]))?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
