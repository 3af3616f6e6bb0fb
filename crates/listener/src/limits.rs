//! File descriptors: the operating system's limit, and the part of it that connections may use.
//!
//! A write of the log that fails ends the process, so connections must never take the last descriptor.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Descriptors that are reserved for everything but connections: the log, flushes, reads of files, listeners, runtimes.
const RESERVE: u64 = 512;

/// Raises the soft limit of open files to the hard one. The default soft limit is small, for programs that use `select`.
pub fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current == limit.maximum {
        return;
    }
    let raised = Rlimit { current: limit.maximum, ..limit };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!("the limit of open files stays at {}: {error}", shown(limit.current));
    }
}

/// Connections that one thread holds at once on a listener.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionSlots {
    /// Connections that are served.
    pub served: usize,
    /// Connections beyond those: each gets one answer, which is a refusal unless the request is about health.
    pub refused: usize,
    /// Descriptors that are left for watchers.
    pub spare: usize,
    /// Watches and waiting reads.
    pub watchers: usize,
    /// The descriptors that each of them takes.
    pub files_each: usize,
}

impl ConnectionSlots {
    /// The most connections that are served, so many of which are those of watchers.
    pub(crate) fn served_with(self, watchers: usize) -> usize {
        let files = self
            .served
            .saturating_add(self.spare)
            .saturating_sub(watchers * self.files_each.saturating_sub(1));
        files.min(self.served + watchers)
    }

    /// Allows watchers that take so many descriptors each: as configured, or as many as leave a quarter for other clients.
    #[must_use]
    pub fn with_watchers(self, configured: usize, files_each: usize) -> Self {
        let all = self.served.saturating_add(self.spare);
        let watchers = configured.min((all - self.served / 4) / files_each);
        if watchers < configured {
            tracing::info!(
                "limits.watchers is lowered from {configured} to {watchers} by the limit of open files"
            );
        }
        Self { watchers, files_each, ..self }
    }
}

/// Connections beyond the limit that get an answer at the same time.
const REFUSED_MAX: usize = 64;
/// Connections that other nodes may have here.
const PEERS_MAX: usize = 4096;

/// Connections that each of so many acceptors may hold: as configured, or what the limit of open files leaves.
pub fn connection_slots(configured: usize, acceptors: usize) -> ConnectionSlots {
    let open_files = getrlimit(Resource::Nofile).current;
    let slots = share(configured, acceptors, open_files);
    if slots.served < configured {
        let (served, limit) = (slots.served, shown(open_files));
        let text = format!(
            "limits.connections is lowered from {configured} to {served}: the limit of open files is {limit}"
        );
        match is_short(configured, acceptors, slots) {
            true => tracing::warn!(
                "{text}; raise its hard limit (`ulimit -Hn`, or LimitNOFILE= of a systemd unit)"
            ),
            false => tracing::info!("{text}"),
        }
    }
    slots
}

/// Whether all acceptors together hold fewer connections than are configured for one. Otherwise more cores alone would cause a warning.
fn is_short(configured: usize, acceptors: usize, slots: ConnectionSlots) -> bool {
    slots.served.saturating_mul(acceptors) < configured
}

/// Connections of each listener while the node starts: enough to ask for its health.
const CONNECTIONS_WHILE_STARTING: usize = 256;

/// Connections that each of so many listeners may hold while the node starts. Some of them may still be open when the
/// workers accept theirs, so they get a small part of what the limit of open files leaves.
pub fn slots_while_starting(listeners: usize) -> ConnectionSlots {
    share(CONNECTIONS_WHILE_STARTING, 4 * listeners, getrlimit(Resource::Nofile).current)
}

/// Connections that other nodes may have here.
pub fn peer_connections() -> usize {
    let (_, peers) = divide(getrlimit(Resource::Nofile).current);
    usize::try_from(peers).unwrap_or(usize::MAX)
}

/// Descriptors that connections leave for everything else, once the limit is [raised](raise_open_files).
#[must_use]
pub fn reserved_files() -> usize {
    let open_files = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    usize::try_from(reserve(open_files)).unwrap_or(usize::MAX)
}

/// If the limit is very low, connections get half of it.
fn reserve(open_files: u64) -> u64 {
    RESERVE.min(open_files / 2)
}

/// The descriptors that clients and other nodes may use.
fn divide(open_files: Option<u64>) -> (u64, u64) {
    let open_files = open_files.unwrap_or(u64::MAX);
    let left = open_files - reserve(open_files);
    let peers = (left / 4).clamp(1, PEERS_MAX as u64);
    (left.saturating_sub(peers), peers)
}

fn share(configured: usize, acceptors: usize, open_files: Option<u64>) -> ConnectionSlots {
    let (clients, _) = divide(open_files);
    let share = usize::try_from(clients).unwrap_or(usize::MAX) / acceptors.max(1);
    let refused = REFUSED_MAX.min(share / 4).max(1);
    let served = configured.min(share.saturating_sub(refused)).max(1);
    ConnectionSlots {
        files_each: 1,
        served,
        refused,
        spare: share.saturating_sub(served + refused),
        watchers: 0,
    }
}

fn shown(limit: Option<u64>) -> String {
    limit.map_or_else(|| "unlimited".to_owned(), |limit| limit.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_a_reserve_of_descriptors() {
        let cases = [
            // configured, acceptors, limit, each may hold and refuse
            (10_000, 1, Some(20_000), 10_000, 64),
            (10_000, 2, Some(20_000), 7_632, 64),
            (10_000, 1, Some(13_930), 10_000, 64),
            (10_000, 1, Some(13_929), 9_999, 64),
            (10_000, 4, Some(1024), 72, 24),
            (10_000, 1, Some(256), 72, 24),
            (10_000, 1000, Some(1024), 1, 1),
            (10_000, 1, Some(0), 1, 1),
            (10_000, 64, None, 10_000, 64),
            (7, 1, Some(u64::MAX), 7, 64),
            (7, 0, Some(1024), 7, 64),
        ];
        for (configured, acceptors, limit, served, refused) in cases {
            let given = share(configured, acceptors, limit);
            let expected = ConnectionSlots { served, refused, ..given };
            assert_eq!(
                given, expected,
                "{configured} configured, {acceptors} acceptors, {limit:?}"
            );
        }
    }

    #[test]
    fn twenty_thousand_files_cause_no_warning_with_any_number_of_workers() {
        for acceptors in 1..=256 {
            let warns = |limit| is_short(10_000, acceptors, share(10_000, acceptors, Some(limit)));
            assert!(!warns(20_000) && warns(4096), "{acceptors} acceptors");
        }
    }

    #[test]
    fn other_nodes_get_a_part() {
        for (limit, peers) in
            [(Some(256), 32), (Some(1024), 128), (Some(1 << 20), 4096), (None, 4096)]
        {
            assert_eq!(divide(limit).1, peers, "{limit:?}");
        }
    }
}
