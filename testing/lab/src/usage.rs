//! Reads from `/proc` which resources a server uses.

use std::time::Duration;

use anyhow::Context;
use ringfort_testkit::Server;
use rustix::param::clock_ticks_per_second;

pub(crate) fn resident_bytes(server: &Server) -> anyhow::Result<u64> {
    Ok(read(server, "status", |text| number_after("VmRSS:", text))? * 1024)
}

pub(crate) fn resident_mib(server: &Server) -> anyhow::Result<f64> {
    Ok(resident_bytes(server)? as f64 / f64::from(1 << 20))
}

/// The most resident memory since the server's start.
pub(crate) fn peak_mib(server: &Server) -> anyhow::Result<f64> {
    Ok(read(server, "status", |text| number_after("VmHWM:", text))? as f64 / 1024.0)
}

/// The bytes that the server has written to disks so far.
pub(crate) fn written_bytes(server: &Server) -> anyhow::Result<u64> {
    read(server, "io", |text| number_after("write_bytes:", text))
}

/// The user and system time so far.
pub(crate) fn cpu_time(server: &Server) -> anyhow::Result<Duration> {
    let ticks = read(server, "stat", cpu_ticks)?;
    Ok(Duration::from_secs_f64(ticks as f64 / clock_ticks_per_second() as f64))
}

fn read(server: &Server, file: &str, parse: fn(&str) -> Option<u64>) -> anyhow::Result<u64> {
    let path = format!("/proc/{}/{file}", server.id()?);
    let text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    parse(&text).with_context(|| format!("{path} has an unexpected format"))
}

fn number_after(label: &str, text: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(label)?.split_whitespace().next()?.parse().ok())
}

/// Parses the CPU time in ticks. The name of the process, in parentheses, can contain any characters.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let (_, after_name) = stat.rsplit_once(") ")?;
    // The first field after the name is number 3 in proc(5). utime is number 14, and stime number 15.
    let mut fields = after_name.split(' ').skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_name_may_hold_anything() {
        let stat = "12 (a) b) (c) S 1 12 12 0 -1 4194560 10 0 0 0 250 75 0 0 20 0 4 0 100";
        assert_eq!(cpu_ticks(stat), Some(325));
        assert_eq!(cpu_ticks("12 (a"), None);
    }
}
