//! Checks what watchers got against the acknowledged writes, and against each other.
//!
//! A watcher has to get a change if it has got an earlier one of the same key, or if the write was requested after the watch had begun.
//! Watchers also reveal the changes that no writer knows: expiry, and writes without an answer.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Breach, Event, Guarantee, Operation, Outcome};

/// The progress of a watch that confirms nothing.
const BEHIND_UNKNOWN_US: u64 = 9_999_999_999_000;

/// What a watcher got, or did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Line {
    /// The first line of a watch without the state has come.
    Begun,
    /// It asks for the state, and forgets what it holds.
    Reset,
    /// It has connected again with a token.
    Resumed,
    /// A key, a version, and the value unless the key is gone.
    Change(String, u64, Option<String>),
    /// The state is complete.
    Current,
    /// It has all that was acknowledged so many microseconds ago.
    Progress(u64),
}

/// One watcher.
#[derive(Clone, Debug, Default)]
pub struct Watched {
    /// The beginning of its keys.
    pub prefix: String,
    /// The prefix is the whole key.
    pub is_exact: bool,
    /// Each with its time in microseconds.
    pub lines: Vec<(u64, Line)>,
}

#[derive(Debug, Default)]
struct Known<'a> {
    /// Its value, if it is known to have one.
    value: Option<&'a str>,
    is_removal: bool,
    /// The time of its first request. 0: unknown.
    invoked_us: u64,
    acknowledged_us: Option<u64>,
}

#[derive(Debug, Default)]
struct Changes<'a> {
    by_key: BTreeMap<&'a str, BTreeMap<u64, Known<'a>>>,
    /// Keys that may have gone without a known change.
    volatile: BTreeSet<&'a str>,
}

/// What one watcher holds.
#[derive(Default)]
struct View<'a> {
    /// When it asked for the state.
    asked_us: u64,
    /// It has to get all writes that are requested after this time.
    since_us: Option<u64>,
    /// The highest version of each key: of all connections, and of the present one.
    held: BTreeMap<&'a str, u64>,
    connection: BTreeMap<&'a str, u64>,
    is_resumed: bool,
}

/// Checks watchers. With `evicts`, any key may be missing from the state.
///
/// # Errors
/// The first breach.
pub fn check_watches(history: &[Event], watches: &[Watched], evicts: bool) -> Result<(), Breach> {
    let mut changes = Changes::of(history);
    for (_, line) in watches.iter().flat_map(|watch| &watch.lines) {
        if let Line::Change(key, version, value) = line {
            changes.add_seen(key, *version, value.as_deref())?;
        }
    }
    for (number, watch) in watches.iter().enumerate() {
        let mut view = View::default();
        for (at_us, line) in &watch.lines {
            let located = |breach: Breach| Breach {
                what: format!(
                    "watcher {number} of {:?}, {line:?} at {at_us} µs: {}",
                    watch.prefix, breach.what
                ),
                ..breach
            };
            view.take(&changes, watch, (*at_us, line), evicts).map_err(located)?;
        }
    }
    Ok(())
}

impl<'a> Changes<'a> {
    fn of(history: &'a [Event]) -> Self {
        let mut first_requests = BTreeMap::new();
        for (write, event) in history.iter().filter_map(|event| Some((event.write?, event))) {
            let first = first_requests.entry(write).or_insert(u64::MAX);
            *first = event.invoked_us.min(*first);
        }
        let mut changes = Self::default();
        for event in history.iter().filter(|event| event.is_write()) {
            let is_removal = matches!(event.operation, Operation::Delete { .. });
            let value = if let Operation::Put { value, .. } = &event.operation {
                Some(&value[..])
            } else {
                None
            };
            if !matches!(
                (&event.operation, &event.outcome),
                (Operation::Put { ttl_ms: None, .. }, _)
                    | (Operation::Delete { .. }, Outcome::Written { .. } | Outcome::Absent)
            ) {
                changes.volatile.insert(&event.key);
            }
            if let Outcome::Written { version } | Outcome::Found { version, .. } = event.outcome {
                let invoked_us =
                    event.write.map_or(event.invoked_us, |write| first_requests[&write]);
                let known = Known {
                    value,
                    is_removal,
                    invoked_us,
                    acknowledged_us: Some(event.returned_us),
                };
                changes.by_key.entry(&event.key).or_default().entry(version).or_insert(known);
            }
        }
        changes
    }

    fn add_seen(
        &mut self,
        key: &'a str,
        version: u64,
        value: Option<&'a str>,
    ) -> Result<(), Breach> {
        let seen = Known { value, is_removal: value.is_none(), ..Known::default() };
        let known = self.by_key.entry(key).or_default().entry(version).or_insert(seen);
        if known.is_removal != value.is_none()
            || known.value.is_some_and(|known| Some(known) != value)
        {
            return Guarantee::Genuine
                .broken(format!("{key} has {value:?} in version {version}, which is {known:?}"));
        }
        Ok(())
    }

    fn of_watch(
        &self,
        watch: &Watched,
    ) -> impl Iterator<Item = (&'a str, &BTreeMap<u64, Known<'a>>)> {
        let keys = self.by_key.iter().map(|(key, versions)| (*key, versions));
        keys.filter(|(key, _)| {
            if watch.is_exact { *key == watch.prefix } else { key.starts_with(&watch.prefix) }
        })
    }
}

impl<'a> View<'a> {
    fn take(
        &mut self,
        changes: &Changes<'_>,
        watch: &Watched,
        (at_us, line): (u64, &'a Line),
        evicts: bool,
    ) -> Result<(), Breach> {
        match line {
            Line::Begun => *self = Self { since_us: Some(at_us), ..Self::default() },
            Line::Reset => *self = Self { asked_us: at_us, ..Self::default() },
            Line::Resumed => (self.connection, self.is_resumed) = (BTreeMap::new(), true),
            Line::Change(key, version, _) => {
                let before = self.connection.insert(key, *version);
                if let Some(before) = before.filter(|before| before >= version) {
                    return Guarantee::Ordered.broken(format!("it follows version {before}"));
                }
                if let Some((skipped, _)) = self
                    .missing(key, &changes.by_key[&key[..]])
                    .next()
                    .filter(|(missing, _)| missing < version)
                {
                    let guarantee = if self.is_resumed && before.is_none() {
                        Guarantee::Resumable
                    } else {
                        Guarantee::Complete
                    };
                    return guarantee.broken(format!("version {skipped} was skipped"));
                }
                let held = self.held.entry(key).or_default();
                *held = (*held).max(*version);
            }
            Line::Current => {
                self.since_us = Some(at_us);
                let is_stable = |key| !evicts && !changes.volatile.contains(key);
                for (key, versions) in changes
                    .of_watch(watch)
                    .filter(|(key, _)| !self.held.contains_key(key) && is_stable(*key))
                {
                    let mut possible =
                        versions.values().rev().filter(|known| known.invoked_us <= at_us);
                    if possible
                        .find(|known| {
                            known.is_removal || known.is_acknowledged_before(self.asked_us)
                        })
                        .is_some_and(|known| !known.is_removal)
                    {
                        return Guarantee::Complete.broken(format!("the state lacks {key}"));
                    }
                }
            }
            Line::Progress(behind_us) => {
                if self.since_us.is_none() && !self.is_resumed && *behind_us < BEHIND_UNKNOWN_US {
                    return Guarantee::Progress.broken("the state is not complete".to_owned());
                }
                for (key, versions) in changes.of_watch(watch) {
                    if let Some(missing) = self.missing(key, versions).find(|(_, known)| {
                        known.is_acknowledged_before(at_us.saturating_sub(*behind_us))
                    }) {
                        return Guarantee::Progress
                            .broken(format!("it lacks {missing:?} of {key}"));
                    }
                }
            }
        }
        Ok(())
    }

    /// The changes of a key that it still has to get.
    fn missing<'k>(
        &self,
        key: &str,
        versions: &'k BTreeMap<u64, Known<'k>>,
    ) -> impl Iterator<Item = (u64, &'k Known<'k>)> {
        let held = self.held.get(key);
        let later = versions
            .range(held.map_or(0, |held| held + 1)..)
            .map(|(version, known)| (*version, known));
        later.skip_while(move |(_, known)| {
            held.is_none() && self.since_us.is_none_or(|since| known.invoked_us <= since)
        })
    }
}

impl Known<'_> {
    fn is_acknowledged_before(&self, time_us: u64) -> bool {
        self.acknowledged_us.is_some_and(|acknowledged| acknowledged < time_us)
    }
}

#[cfg(test)]
mod tests {
    use super::Line::{Begun, Current, Progress, Reset, Resumed};
    use super::*;
    use crate::Condition;

    fn put(version: u64) -> Line {
        Line::Change("a".into(), version, Some(format!("v{version}")))
    }

    /// Versions 2, 4 and 6 of `a` are requested at 10, 20 and 30, and acknowledged 2 later. Another watcher sees 4 and 5.
    fn broken(begin_us: u64, first: Line, lines: &[Line]) -> Option<Guarantee> {
        let write = |version: u64| Event {
            client: 0,
            key: "a".into(),
            operation: Operation::Put {
                value: format!("v{version}"),
                condition: Condition::Always,
                ttl_ms: None,
            },
            invoked_us: version * 5,
            returned_us: version * 5 + 2,
            outcome: Outcome::Written { version },
            batch: None,
            staleness_us: None,
            write: None,
        };
        let watched = |first, lines: &[Line]| Watched {
            lines: [first].into_iter().chain(lines.iter().map(|line| (40, line.clone()))).collect(),
            ..Watched::default()
        };
        let watches = [watched((begin_us, first), lines), watched((15, Begun), &[put(4), put(5)])];
        check_watches(&[2, 4, 6].map(write), &watches, false).err().map(|breach| breach.guarantee)
    }

    #[test]
    fn correct_watchers_pass() {
        assert_eq!(
            broken(
                5,
                Begun,
                &[put(2), put(4), Progress(9), Resumed, put(4), put(5), put(6), Progress(0)]
            ),
            None
        );
        assert_eq!(broken(21, Begun, &[put(6), Progress(0)]), None);
        assert_eq!(broken(5, Reset, &[put(6), Current, Reset, put(6), Current]), None);
        assert_eq!(broken(11, Reset, &[Progress(BEHIND_UNKNOWN_US), Current]), None);
    }

    #[test]
    fn each_guarantee_is_named() {
        assert_eq!(broken(21, Begun, &[put(6), put(4)]), Some(Guarantee::Ordered));
        assert_eq!(broken(5, Begun, &[put(2), put(2)]), Some(Guarantee::Ordered));
        assert_eq!(broken(5, Begun, &[put(4)]), Some(Guarantee::Complete));
        assert_eq!(broken(5, Reset, &[put(4), put(6)]), Some(Guarantee::Complete));
        assert_eq!(broken(13, Reset, &[Current]), Some(Guarantee::Complete));
        assert_eq!(broken(5, Begun, &[put(2), Resumed, put(5)]), Some(Guarantee::Resumable));
        assert_eq!(
            broken(5, Begun, &[put(2), put(4), put(5), Progress(7)]),
            Some(Guarantee::Progress)
        );
        assert_eq!(broken(13, Reset, &[Progress(0)]), Some(Guarantee::Progress));
        for value in [None, Some("v4".to_owned())] {
            assert_eq!(
                broken(5, Begun, &[Line::Change("a".into(), 2, value)]),
                Some(Guarantee::Genuine)
            );
        }
    }
}
