//! Decides whether a node had a reason to close a Redis connection. An election is no such reason: it is only a pause.
//!
//! The reasons are those of the manual's page on Redis. A node also gives up on a database that has no leader for 30 s, but the campaign's
//! clients leave long before that.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::faults::Fault;
use crate::site::{Excuses, MIRROR, NAMES};

/// A node closes its subscribers 10 s after the last renewal of its lease. That renewal can precede a fault, and connections take time to return.
const CUT_OFF_MIN: Duration = Duration::from_secs(7);

/// A connection that its node has closed, or on which its node has given up with `LOADING`.
#[derive(Debug)]
pub(crate) struct Closure {
    pub(crate) node: usize,
    pub(crate) awaited: Awaited,
    /// From the sending of the last request that was answered, until the client has noticed the end.
    pub(crate) period: Range<Instant>,
    /// The client's error.
    pub(crate) error: String,
}

/// What the client was waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    Commands,
    Script,
    Message,
}

/// A fault on a host, from its beginning until it was ended.
pub(crate) struct Strike {
    pub(crate) fault: Fault,
    pub(crate) host: usize,
    pub(crate) period: Range<Instant>,
}

impl Closure {
    /// Fails unless an event of the round explains the closure.
    pub(crate) fn check(&self, excuses: &Excuses) -> Result<()> {
        let Self { node, awaited, period, error } = self;
        let overlaps =
            |other: &Range<Instant>| other.start <= period.end && period.start <= other.end;
        let strikes = excuses.strikes.iter().filter(|strike| overlaps(&strike.period));
        let may_be_cut_off = strikes.clone().any(|Strike { fault, period, .. }| {
            !matches!(fault, Fault::Kill | Fault::Stop) && period.end - period.start >= CUT_OFF_MIN
        });
        let faults = Vec::from_iter(strikes.map(|strike| (strike.fault, strike.host)));
        let is_full = |fault| matches!(fault, Fault::FullDisk | Fault::FullMemory);
        let has_ended = faults.iter().any(|&(fault, host)| match fault {
            Fault::KillAll => *node != MIRROR,
            _ => fault.restarts() && host == *node,
        });
        // A write that is in doubt has no true reply once a full node, or a former primary, has refused its repetition.
        let may_be_refused = faults.iter().any(|(fault, _)| is_full(*fault))
            || excuses.switchovers.iter().any(overlaps);
        let is_explained = has_ended
            || may_be_refused
            || match awaited {
                Awaited::Commands => false,
                // A node gives up a script that has lost two leaders. The end of one process takes only one leader.
                Awaited::Script => !matches!(faults[..], [] | [(Fault::Kill | Fault::Stop, _)]),
                // A node closes a subscriber instead of skipping messages, and when it is cut off from the majority.
                Awaited::Message => excuses.has_short_history || may_be_cut_off,
            };
        let name = NAMES[*node];
        ensure!(
            is_explained,
            "{name} has closed a Redis connection under {faults:?}, while its client awaited {awaited:?}: {error}"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Awaited::{Commands, Message, Script};
    use super::*;

    #[test]
    fn an_election_explains_no_closed_connection() {
        let start = Instant::now();
        let at =
            |second| start + Duration::from_secs(second)..start + Duration::from_secs(second + 2);
        // Node 0 closes the connection in the seconds 10 to 12.
        let passes = |awaited, strikes: &[(Fault, usize, u64)]| {
            let strike = |&(fault, host, second)| Strike { fault, host, period: at(second) };
            let strikes = strikes.iter().map(strike).collect();
            let excuses = Excuses { strikes, switchovers: vec![at(0)], ..Excuses::default() };
            Closure { node: 0, awaited, period: at(10), error: String::new() }
                .check(&excuses)
                .is_ok()
        };
        for awaited in [Commands, Script, Message] {
            assert!(passes(awaited, &[(Fault::Kill, 0, 9)]), "its own node was killed");
            assert!(!passes(awaited, &[]), "no fault");
            assert!(!passes(awaited, &[(Fault::Kill, 1, 9)]), "another node was killed");
            assert!(!passes(awaited, &[(Fault::Kill, 0, 7), (Fault::Stop, 0, 13)]), "other times");
            let two_leaders = [(Fault::Kill, 1, 9), (Fault::Kill, 2, 11)];
            assert_eq!(passes(awaited, &two_leaders), awaited == Script);
            assert_eq!(passes(awaited, &[(Fault::Reset, 0, 9)]), awaited == Script);
        }
    }
}
