//! The state of a key, and how operations change it.

use crate::problem::{Effect, KnownVersions, NEVER, Part};

/// The state of a key at one point of an order.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct KeyState {
    /// 0: absent.
    pub(crate) version: u64,
    /// The largest version so far.
    pub(crate) last: u64,
    /// When the value can expire, and until when it may be visible.
    pub(crate) expires_us: u64,
    pub(crate) seen_until_us: u64,
}

impl KeyState {
    pub(crate) const ABSENT: Self =
        Self { version: 0, last: 0, expires_us: NEVER, seen_until_us: NEVER };

    pub(crate) fn expired(self) -> Self {
        Self { last: self.last, ..Self::ABSENT }
    }

    /// Adds the possible states after an operation at `now_us` to `into`. There are none if the operation is impossible, and several if its
    /// version is unknown. `idle` determines whether changes without consequences are included.
    pub(crate) fn after(
        self,
        part: &Part<'_>,
        named: &KnownVersions<'_>,
        now_us: u64,
        idle: Idle,
        into: &mut Vec<Self>,
    ) {
        let shows = self.version > 0 && part.is_timely();
        match part.effect {
            Effect::See(version) => {
                if version == self.version && !(shows && now_us > self.seen_until_us) {
                    into.push(self);
                }
            }
            Effect::SeeAny => into.extend((self.version > 0).then_some(self)),
            Effect::Put(..) | Effect::Delete(_) if !part.event.condition().holds(self.version) => {}
            Effect::Put(..) | Effect::Delete(_)
                if part.needs_presence()
                    && (self.version == 0 || shows && now_us > self.seen_until_us) => {}
            Effect::Put(version, life) => {
                // If neither value expires, the put changes only the version.
                let pointless =
                    self.version > 0 && self.expires_us == NEVER && life.expires_us == NEVER;
                for (version, asked_for) in self.versions(version, true, named) {
                    if asked_for || idle == Idle::Keep || !pointless {
                        into.push(Self {
                            version,
                            last: version,
                            expires_us: life.expires_us,
                            seen_until_us: life.seen_until_us,
                        });
                    }
                }
            }
            Effect::Delete(None) if self.version == 0 => {
                if idle == Idle::Keep {
                    into.push(self);
                }
            }
            Effect::Delete(version) => {
                let versions = self.versions(version, false, named);
                into.extend(versions.into_iter().map(|(last, _)| Self { last, ..Self::ABSENT }));
            }
        }
    }

    /// The versions that a write can have now, each with whether a response or condition mentions it. Of all other versions, only
    /// the smallest is tried, because it leaves the most versions for later writes.
    fn versions(
        self,
        given: Option<u64>,
        put: bool,
        named: &KnownVersions<'_>,
    ) -> Vec<(u64, bool)> {
        let next = named.versions.range(self.last + 1..).next();
        if let Some(given) = given {
            let is_next = next.is_some_and(|(next, _)| *next == given);
            return is_next.then_some((given, true)).into_iter().collect();
        }
        let end = next.map_or(NEVER, |(next, _)| *next);
        let smallest = self.last + 1;
        let mut versions = Vec::new();
        let nobodys = next.filter(|(_, writer)| writer.is_none());
        if put {
            versions.extend(nobodys.map(|(version, _)| (*version, true)));
            let first = named.wanted.partition_point(|wanted| *wanted < smallest);
            let wanted = named.wanted[first..].iter().take_while(|wanted| **wanted < end);
            versions.extend(wanted.map(|wanted| (*wanted, true)));
        }
        if smallest < end && !versions.contains(&(smallest, true)) {
            versions.push((smallest, false));
        }
        versions
    }
}

/// How to treat changes without consequences for later operations.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Idle {
    /// They are included, because the operation took effect.
    Keep,
    /// They are left out, because the operation may not have taken effect.
    Skip,
}
