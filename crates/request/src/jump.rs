//! The jump of versions in a restore, a promotion or a recovery. It passes the versions of writes that were lost.
//!
//! Several jumps can begin at one state, such as two restores of one backup, and they know nothing of each other. So each lands on the
//! clock, plus a multiple of [`VERSION_JUMP`]. The clock is faster than the writes of a shard, which keeps their versions apart. The later
//! jump is the higher one, unless the clock has made up a whole multiple in between, as it does every twelve days.

/// More than the lost writes of a shard can have used.
pub const VERSION_JUMP: u64 = 1 << 40;
const VERSIONS_PER_SECOND: u128 = 1 << 20;

/// The clock as a version: 2²⁰ for each second of Unix time.
#[must_use]
pub fn version_at(unix_ms: u64) -> u64 {
    u64::try_from(u128::from(unix_ms) * VERSIONS_PER_SECOND / 1000).unwrap_or(u64::MAX)
}

/// Where a jump lands that has to reach `least`. `clock` is the present [`version_at`]. Saturates.
#[must_use]
pub fn version_floor(clock: u64, least: u64) -> u64 {
    let jumps = least.saturating_sub(clock).div_ceil(VERSION_JUMP);
    clock.saturating_add(jumps.saturating_mul(VERSION_JUMP))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn jump(highest: u64, after_ms: u64) -> u64 {
        version_floor(version_at(NOW_MS + after_ms), highest + VERSION_JUMP)
    }

    #[test]
    fn the_first_jump_lands_on_the_clock() {
        assert_eq!(jump(5000, 0), 1_800_000_000 << 20);
    }

    #[test]
    fn a_later_jump_from_the_same_state_passes_the_writes_after_an_earlier_one() {
        let highest = jump(0, 0) + 5000;
        let (earlier, later) = (jump(highest, 60_000), jump(highest, 61_000));
        assert!(earlier >= highest + VERSION_JUMP);
        assert_eq!(later - earlier, 1 << 20);
    }

    #[test]
    fn a_wrong_clock_does_not_shorten_a_jump() {
        let highest = jump(0, 0);
        for clock in [0, 7, highest - 1, highest] {
            let distance = version_floor(clock, highest + VERSION_JUMP) - highest;
            assert!((VERSION_JUMP..2 * VERSION_JUMP).contains(&distance), "{clock}");
        }
        assert_eq!(version_floor(version_at(u64::MAX), 0), u64::MAX);
        assert_eq!(version_floor(7, u64::MAX), u64::MAX);
    }
}
