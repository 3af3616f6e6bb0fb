//! The clock of the cores.

use ringfort_types::Monotonic;
use rustix::time::{ClockId, clock_gettime};

/// The time of a clock that also counts while the machine sleeps.
pub fn now() -> Monotonic {
    let time = clock_gettime(ClockId::Boottime);
    // Neither part of a boot-time reading is negative.
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    Monotonic(seconds * 1_000_000_000 + nanos)
}

/// Names the boot of the machine since which that clock counts. `None` where the system does not say, and in a time namespace with
/// a clock of its own, which the next process may have set otherwise.
pub fn machine_boot() -> Option<u128> {
    let offsets = std::fs::read_to_string("/proc/self/timens_offsets").unwrap_or_default();
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    boot_of(&id, &offsets)
}

fn boot_of(id: &str, offsets: &str) -> Option<u128> {
    let is_moved = |line: &str| {
        let mut words = line.split_whitespace();
        words.next() == Some("boottime") && words.any(|offset| offset != "0")
    };
    let digits = id.trim().replace('-', "");
    u128::from_str_radix(&digits, 16).ok().filter(|_| !offsets.lines().any(is_moved))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boot_is_named_unless_the_clock_is_the_processs_own() {
        const ID: &str = "00000000-0000-4000-8000-00000000000a\n";
        let own = "monotonic           0         0\nboottime            0         0\n";
        assert_eq!(boot_of(ID, own), Some(0x4000_8000_0000_0000_000a));
        assert_eq!(boot_of(ID, ""), Some(0x4000_8000_0000_0000_000a), "a kernel without them");
        assert_eq!(
            boot_of(ID, &own.replace("boottime            0", "boottime        86400")),
            None
        );
        assert_eq!(boot_of("", own), None);
    }
}
