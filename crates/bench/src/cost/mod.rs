//! Measures the costs of the servers: CPU time, context switches, syncs, written bytes and memory.
//!
//! There are two sources: `/proc` for the processes that the user names, and the `/metrics` of the servers. Values that neither
//! contains are unknown, not zero.

mod metrics;
mod process;
mod sources;

pub(crate) use process::own_cpu_us;
pub(crate) use sources::CostSources;

/// Totals since the start of the servers. Unknown values are `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Cost {
    /// The user and system time.
    pub(crate) cpu_us: Option<f64>,
    pub(crate) cpu_user_us: Option<f64>,
    pub(crate) cpu_system_us: Option<f64>,
    /// Voluntary and involuntary context switches.
    pub(crate) switches: Option<f64>,
    pub(crate) involuntary_switches: Option<f64>,
    pub(crate) syncs: Option<f64>,
    pub(crate) written_bytes: Option<f64>,
    /// The frames and bytes that the nodes sent to each other.
    pub(crate) peer_frames: Option<f64>,
    pub(crate) peer_bytes: Option<f64>,
    /// The current resident memory, which is not a total.
    pub(crate) resident_bytes: Option<f64>,
}

impl Cost {
    /// The costs between two samples. The memory is that of the later one.
    pub(crate) fn since(&self, earlier: &Self) -> Self {
        // If a counter has decreased, a thread has ended or a server has restarted. Then the costs are unknown.
        let difference = |late: Option<f64>, early: Option<f64>| {
            Some(late? - early?).filter(|difference| *difference >= 0.0)
        };
        Self {
            cpu_user_us: difference(self.cpu_user_us, earlier.cpu_user_us),
            cpu_system_us: difference(self.cpu_system_us, earlier.cpu_system_us),
            cpu_us: difference(self.cpu_us, earlier.cpu_us),
            switches: difference(self.switches, earlier.switches),
            involuntary_switches: difference(
                self.involuntary_switches,
                earlier.involuntary_switches,
            ),
            syncs: difference(self.syncs, earlier.syncs),
            written_bytes: difference(self.written_bytes, earlier.written_bytes),
            peer_frames: difference(self.peer_frames, earlier.peer_frames),
            peer_bytes: difference(self.peer_bytes, earlier.peer_bytes),
            resident_bytes: self.resident_bytes,
        }
    }

    /// Fills unknown values with those of `other`.
    fn or(self, other: Self) -> Self {
        Self {
            cpu_user_us: self.cpu_user_us.or(other.cpu_user_us),
            cpu_system_us: self.cpu_system_us.or(other.cpu_system_us),
            cpu_us: self.cpu_us.or(other.cpu_us),
            switches: self.switches.or(other.switches),
            involuntary_switches: self.involuntary_switches.or(other.involuntary_switches),
            syncs: self.syncs.or(other.syncs),
            written_bytes: self.written_bytes.or(other.written_bytes),
            peer_frames: self.peer_frames.or(other.peer_frames),
            peer_bytes: self.peer_bytes.or(other.peer_bytes),
            resident_bytes: self.resident_bytes.or(other.resident_bytes),
        }
    }

    /// The sum of the costs of two servers. It is unknown if one of them is.
    fn plus(self, other: Self) -> Self {
        let sum = |a: Option<f64>, b: Option<f64>| Some(a? + b?);
        Self {
            cpu_user_us: sum(self.cpu_user_us, other.cpu_user_us),
            cpu_system_us: sum(self.cpu_system_us, other.cpu_system_us),
            cpu_us: sum(self.cpu_us, other.cpu_us),
            switches: sum(self.switches, other.switches),
            involuntary_switches: sum(self.involuntary_switches, other.involuntary_switches),
            syncs: sum(self.syncs, other.syncs),
            written_bytes: sum(self.written_bytes, other.written_bytes),
            peer_frames: sum(self.peer_frames, other.peer_frames),
            peer_bytes: sum(self.peer_bytes, other.peer_bytes),
            resident_bytes: sum(self.resident_bytes, other.resident_bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_unknown_stays_unknown() {
        let early = Cost { syncs: Some(10.0), cpu_us: Some(5.0), ..Cost::default() };
        let late = Cost {
            syncs: Some(30.0),
            cpu_us: Some(4.0),
            written_bytes: Some(7.0),
            ..Cost::default()
        };
        let difference = late.since(&early);
        assert_eq!(difference.syncs, Some(20.0));
        assert_eq!(difference.cpu_us, None, "the counter fell");
        assert_eq!(difference.written_bytes, None, "known at the end only");
        assert_eq!(early.plus(Cost::default()).syncs, None);
        assert_eq!(Cost::default().or(early).syncs, Some(10.0));
    }
}
