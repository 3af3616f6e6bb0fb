//! The settings of `ringfort cluster set`.

use std::time::Duration;

use ringfort_status::{ClusterReport, ClusterSettingsView};
use ringfort_types::request::{ReadsBy, SettingsUpdate};
use ringfort_types::{FeatureLevel, format_duration, parse_duration};

use crate::config::value::{format_size, parse_size};
use crate::exit::Failure;
use crate::output;

/// Parses `SETTING=VALUE` arguments.
pub(super) fn parse(assignments: &[String]) -> Result<SettingsUpdate, Failure> {
    let mut update = SettingsUpdate::default();
    let change = &mut update.placement;
    for assignment in assignments {
        let (name, value) = assignment.split_once('=').ok_or_else(|| {
            Failure::usage(format_args!("cluster set takes SETTING=VALUE; got {assignment:?}"))
        })?;
        let is_new = match name {
            "replication_factor" => {
                change.replication_factor.replace(count(name, value)?).is_none()
            }
            "balancer" => change.balancer_paused.replace(is_paused(value)?).is_none(),
            "move_rate" => change.move_bytes_per_second.replace(rate(value)?).is_none(),
            "moves_max" => change.moves_max.replace(count(name, value)?).is_none(),
            "repair_after" => update.repair_after_ms.replace(repair_after(value)?).is_none(),
            "leader_zones" => update.leader_zones.replace(zones(value)?).is_none(),
            "heartbeat" => update.heartbeat_ms.replace(time_ms(name, value)?).is_none(),
            "election_timeout" => {
                update.election_timeout_ms.replace(time_ms(name, value)?).is_none()
            }
            "reads" => update.reads.replace(reads(value)?).is_none(),
            _ => return Err(unknown(name)),
        };
        if !is_new {
            return Err(Failure::usage(format_args!("{name} is given twice")));
        }
    }
    Ok(update)
}

/// The present settings, as they are given to the command.
pub(super) fn text(settings: &ClusterSettingsView) -> String {
    let rate = match settings.move_bytes_per_second {
        0 => "auto".into(),
        bytes => format_size(bytes),
    };
    let mut table = output::unbroken_table(["SETTING", "VALUE"]);
    table.add_row(["replication_factor", &settings.replication_factor.to_string()]);
    table.add_row(["balancer", &settings.balancer]);
    table.add_row(["move_rate", &rate]);
    table.add_row(["moves_max", &settings.moves_max.to_string()]);
    if let Some(millis) = settings.repair_after_ms {
        let after =
            if millis == 0 { "off".into() } else { format_duration(Duration::from_millis(millis)) };
        table.add_row(["repair_after", &after]);
    }
    for (name, millis) in
        [("heartbeat", settings.heartbeat_ms), ("election_timeout", settings.election_timeout_ms)]
    {
        if let Some(millis) = millis {
            table.add_row([name, &format_duration(Duration::from_millis(millis))]);
        }
    }
    if let Some(reads) = &settings.reads {
        table.add_row(["reads", reads]);
    }
    if !settings.leader_zones.is_empty() {
        table.add_row(["leader_zones", &settings.leader_zones.join(",")]);
    }
    output::table_text(table)
}

/// What `cluster status` says about a cluster that reads by leases, as a line.
pub(super) fn leases_text(cluster: &ClusterReport) -> Option<String> {
    let change = if FeatureLevel(cluster.upgrade.feature_level) < FeatureLevel::READS_SETTING {
        "they change to read_index at the end of the upgrade, unless a node has raft.reads = \"lease\""
    } else {
        "`ringfort cluster set reads=read_index` changes that"
    };
    (cluster.settings.reads.as_deref() == Some(ReadsBy::Lease.as_str()))
        .then(|| format!("reads rely on leases, and so on clocks that never stop; {change}\n"))
}

fn unknown(name: &str) -> Failure {
    let what = match name {
        "shards" => "the number of shards never changes",
        _ => {
            "the settings are replication_factor, balancer, move_rate, moves_max, repair_after, leader_zones, heartbeat, election_timeout and reads"
        }
    };
    Failure::usage(format_args!("{name:?} cannot be set: {what}"))
}

fn count(name: &str, value: &str) -> Result<u32, Failure> {
    let count = value.parse().ok().filter(|count| *count > 0);
    count.ok_or_else(|| {
        Failure::usage(format_args!("{name} must be a whole number from 1; got {value:?}"))
    })
}

fn is_paused(value: &str) -> Result<bool, Failure> {
    match value.to_ascii_lowercase().as_str() {
        "on" => Ok(false),
        "paused" => Ok(true),
        _ => Err(Failure::usage(format_args!("balancer must be on or paused; got {value:?}"))),
    }
}

fn reads(value: &str) -> Result<ReadsBy, Failure> {
    ReadsBy::named(&value.to_ascii_lowercase()).ok_or_else(|| {
        Failure::usage(format_args!("reads must be read_index or lease; got {value:?}"))
    })
}

/// The time in milliseconds, or 0 for `off`.
fn repair_after(value: &str) -> Result<u64, Failure> {
    if value.eq_ignore_ascii_case("off") {
        return Ok(0);
    }
    let time = parse_duration(value).ok().filter(|time| time.as_secs() > 0);
    time.and_then(|time| time.as_millis().try_into().ok()).ok_or_else(|| {
        Failure::usage(format_args!(
            "repair_after must be a time from 1s, such as 10m, or off; got {value:?}"
        ))
    })
}

fn time_ms(name: &str, value: &str) -> Result<u64, Failure> {
    let millis = parse_duration(value).ok().and_then(|time| time.as_millis().try_into().ok());
    millis.ok_or_else(|| {
        Failure::usage(format_args!("{name} must be a time, such as 200ms or 2s; got {value:?}"))
    })
}

/// The names between commas. An empty value has none.
fn zones(value: &str) -> Result<Vec<String>, Failure> {
    let names: Vec<_> = value.split_terminator(',').map(|name| name.trim().to_owned()).collect();
    if names.iter().any(String::is_empty) {
        return Err(Failure::usage(format_args!(
            "leader_zones must be zones with commas between them, such as a,b, or empty; got {value:?}"
        )));
    }
    Ok(names)
}

fn rate(value: &str) -> Result<u64, Failure> {
    if value.eq_ignore_ascii_case("auto") {
        return Ok(0);
    }
    let bytes = parse_size(value.strip_suffix("/s").unwrap_or(value));
    bytes.filter(|bytes| *bytes > 0).ok_or_else(|| {
        Failure::usage(format_args!(
            "move_rate must be a size per second such as 50MiB, or auto; got {value:?} (`balancer=paused` stops moves that balance the load)"
        ))
    })
}

#[cfg(test)]
mod tests {
    use ringfort_types::request::ClusterSettingsChange;

    use super::*;

    fn parse_all(assignments: &[&str]) -> Result<SettingsUpdate, Failure> {
        parse(&assignments.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn values_are_read_as_people_write_them() {
        let change = parse_all(&["move_rate=50MiB/s", "balancer=Paused", "moves_max=8"]).unwrap();
        assert_eq!(
            change.placement,
            ClusterSettingsChange {
                replication_factor: None,
                balancer_paused: Some(true),
                move_bytes_per_second: Some(50 << 20),
                moves_max: Some(8),
            }
        );
        let change = parse_all(&["move_rate=auto", "replication_factor=5"]).unwrap().placement;
        assert_eq!((change.move_bytes_per_second, change.replication_factor), (Some(0), Some(5)));
        for (given, millis) in [("repair_after=5m", 300_000), ("repair_after=OFF", 0)] {
            assert_eq!(parse_all(&[given]).unwrap().repair_after_ms, Some(millis));
        }
        let timing = parse_all(&["heartbeat=200ms", "election_timeout=2s"]).unwrap();
        assert_eq!((timing.heartbeat_ms, timing.election_timeout_ms), (Some(200), Some(2_000)));
        for (given, zones) in [("leader_zones=b,a", &["b", "a"][..]), ("leader_zones=", &[])] {
            assert_eq!(parse_all(&[given]).unwrap().leader_zones.unwrap(), zones);
        }
    }

    #[test]
    fn wrong_settings_are_wrong_usage() {
        for assignments in [
            &["replication_factor"][..],
            &["replication_factor=0"],
            &["replication_factor=five"],
            &["balancer=off"],
            &["move_rate=0"],
            &["move_rate=fast"],
            &["moves_max=1", "moves_max=2"],
            &["repair_after=0s"],
            &["repair_after=10"],
            &["leader_zones=a,,b"],
            &["election_timeout=2"],
            &["shards=128"],
            &["nonsense=1"],
        ] {
            let failure = parse_all(assignments).unwrap_err();
            assert_eq!(failure.exit, crate::exit::Exit::Usage, "{assignments:?}");
        }
    }
}
