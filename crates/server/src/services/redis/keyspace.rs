//! The latest numbers of keys in the databases, which all workers share.

use std::time::Duration;

use ringfort_request::redis::keys::DATABASES;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The exact figures of one database at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Count {
    pub(super) keys: u64,
    /// The number of keys with a time to live, and the average of those times in milliseconds. A leader of version 0.4.0 has neither.
    pub(super) expiring: Option<(u64, u64)>,
}

/// What is known about one database. Each time is that at which the attempt began.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Known {
    /// The last attempt that has ended, whether it has succeeded or not.
    pub(super) tried: Option<Instant>,
    pub(super) counted: Option<(Instant, Count)>,
}

/// If the counts are older than `age_max`, a reader waits for new counts, but no longer than `patience`.
pub(super) struct Terms {
    pub(super) age_max: Duration,
    pub(super) patience: Duration,
}

pub(crate) struct Census {
    /// Changes when someone wants new counts.
    pub(super) wanted: watch::Sender<()>,
    /// By database.
    pub(super) latest: watch::Sender<Vec<Known>>,
}

impl Default for Census {
    fn default() -> Self {
        let latest = watch::Sender::new(vec![Known::default(); DATABASES as usize]);
        Self { wanted: watch::Sender::default(), latest }
    }
}

impl Census {
    /// The lines of `INFO keyspace` for the databases that are `shown`.
    pub(super) async fn lines(&self, terms: Terms, shown: impl Fn(u32) -> bool) -> String {
        let (now, shown) = (Instant::now(), Vec::from_iter((0..DATABASES).filter(|it| shown(*it))));
        let since = now.checked_sub(terms.age_max).unwrap_or(now);
        let is_tried =
            |all: &Vec<Known>| shown.iter().all(|it| all[*it as usize].tried >= Some(since));
        let mut latest = self.latest.subscribe();
        if !is_tried(&latest.borrow()) {
            self.wanted.send_replace(());
            // The lines say so if the census takes longer.
            drop(timeout(terms.patience, latest.wait_for(is_tried)).await);
        }
        let all = latest.borrow();
        lines(shown.iter().map(|it| (*it, all[*it as usize])), since, Instant::now())
    }
}

/// Two further lines say if a count is older than `since`, and if a database has no count.
fn lines(all: impl Iterator<Item = (u32, Known)>, since: Instant, now: Instant) -> String {
    let (mut lines, mut oldest, mut unknown) = (Vec::new(), since, 0);
    for (database, known) in all {
        let Some((at, Count { keys, expiring })) = known.counted else {
            unknown += 1;
            continue;
        };
        oldest = oldest.min(at);
        if keys > 0 {
            let rest =
                expiring.map(|(expires, ttl_ms)| format!(",expires={expires},avg_ttl={ttl_ms}"));
            lines.push(format!("db{database}:keys={keys}{}\n", rest.unwrap_or_default()));
        }
    }
    lines.extend(
        (oldest < since).then(|| format!("keyspace_age_ms:{}\n", (now - oldest).as_millis())),
    );
    lines.extend((unknown > 0).then(|| format!("keyspace_unknown_databases:{unknown}\n")));
    lines.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_or_missing_count_is_not_shown_as_current_or_empty() {
        let began = Instant::now();
        let now = began + Duration::from_secs(7);
        let counted = |at, keys| Known {
            tried: Some(now),
            counted: Some((at, Count { keys, expiring: Some((1, 9)) })),
        };
        let shown = |all: &[Known]| lines((0..).zip(all.iter().copied()), now, now);
        assert_eq!(shown(&[counted(now, 0), counted(now, 2)]), "db1:keys=2,expires=1,avg_ttl=9\n");
        assert_eq!(
            shown(&[counted(began, 0), Known::default()]),
            "keyspace_age_ms:7000\nkeyspace_unknown_databases:1\n"
        );
    }
}
