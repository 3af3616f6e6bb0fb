//! The input of the search: calls that took effect, each with the interval in which it did, and pending calls, which may have taken
//! effect.

use std::collections::BTreeMap;

use crate::facts::Fact;
use crate::{Condition, Event, Operation, Options, Outcome};

/// A time that is never reached.
pub(crate) const NEVER: u64 = u64::MAX;

pub(crate) struct Problem<'a> {
    pub(crate) keys: Vec<KnownVersions<'a>>,
    /// The calls that took effect, ordered by the start of their interval.
    pub(crate) calls: Vec<Call<'a>>,
    /// The calls that may have taken effect.
    pub(crate) pending: Vec<PendingCall<'a>>,
    /// The pending calls, grouped by equal effect and ordered by request time.
    pub(crate) classes: Vec<Vec<u32>>,
}

/// The versions of a key that responses mention.
#[derive(Default)]
pub(crate) struct KnownVersions<'a> {
    /// The versions that certainly existed, each with the event that wrote it, if known.
    pub(crate) versions: BTreeMap<u64, Option<&'a Event>>,
    /// The versions in the conditions of pending calls.
    pub(crate) wanted: Vec<u64>,
}

/// An operation or an atomic batch that took effect.
pub(crate) struct Call<'a> {
    pub(crate) parts: Vec<Part<'a>>,
    pub(crate) from_us: u64,
    pub(crate) to_us: u64,
    /// If the previous known version is still current, the call must take effect by this time, because it requires that the key exists.
    pub(crate) shows_by_us: u64,
    /// The previous call of the same batch on the same key.
    pub(crate) after: Option<u32>,
    /// The batch has an earlier pending call on the same key.
    pub(crate) after_pending: bool,
}

/// A call with an unknown outcome. It may take effect at any time after its request, or never.
pub(crate) struct PendingCall<'a> {
    pub(crate) parts: Vec<Part<'a>>,
    pub(crate) from_us: u64,
    /// The earliest time at which the written value can expire.
    pub(crate) expires_us: u64,
    /// The first of a range of numbers, one for each pending call that has the same effect once its value can expire. `None` if the call
    /// cannot be grouped with others.
    pub(crate) alike: Option<u32>,
    /// The batch has other operations on the same key.
    in_company: bool,
    /// The earlier and later calls of the same batch on the same key.
    pub(crate) calls_before: Vec<u32>,
    pub(crate) calls_behind: Vec<u32>,
    pub(crate) pending_behind: Vec<u32>,
}

/// One operation on one key.
#[derive(Clone, Copy)]
pub(crate) struct Part<'a> {
    pub(crate) event: &'a Event,
    /// An index of [`Problem::keys`].
    pub(crate) key: usize,
    pub(crate) effect: Effect,
}

#[derive(Clone, Copy)]
pub(crate) enum Effect {
    /// Reads the key at this version. 0: absent.
    See(u64),
    /// Finds that the key exists, at any version.
    SeeAny,
    /// Writes this version, if it is known.
    Put(Option<u64>, Life),
    Delete(Option<u64>),
}

/// When a written value can expire, and until when it may be visible.
#[derive(Clone, Copy)]
pub(crate) struct Life {
    pub(crate) expires_us: u64,
    pub(crate) seen_until_us: u64,
}

impl Part<'_> {
    pub(crate) fn is_write(&self) -> bool {
        !matches!(self.effect, Effect::See(_) | Effect::SeeAny)
    }

    pub(crate) fn is_put(&self) -> bool {
        matches!(self.effect, Effect::Put(..))
    }

    fn expires_us(&self) -> u64 {
        match self.effect {
            Effect::Put(_, life) => life.expires_us,
            Effect::See(_) | Effect::SeeAny | Effect::Delete(_) => NEVER,
        }
    }

    /// Whether the call must not see expired values. This does not hold for stale reads and calls without a response.
    pub(crate) fn is_timely(&self) -> bool {
        self.event.staleness_us.is_none() && self.event.outcome != Outcome::Unknown
    }

    /// Whether the call takes effect only if the key exists.
    pub(crate) fn needs_presence(&self) -> bool {
        let named = match self.event.condition() {
            Condition::Exists => true,
            Condition::Version(version) => version > 0,
            Condition::Always | Condition::Absent => false,
        };
        let deleted = matches!(self.effect, Effect::Delete(_));
        named || deleted && self.event.outcome != Outcome::Unknown
    }

    /// The version that must be current when the call takes effect.
    pub(crate) fn shown(&self) -> Option<u64> {
        match (self.effect, self.event.condition()) {
            (Effect::See(version), _) | (_, Condition::Version(version)) => Some(version),
            _ => None,
        }
    }
}

impl Call<'_> {
    pub(crate) fn is_write(&self) -> bool {
        self.parts.iter().any(Part::is_write)
    }
}

impl<'a> Problem<'a> {
    /// Creates the input from the facts of each key.
    pub(crate) fn new(facts: &[&[Fact<'a>]], options: &Options) -> Self {
        let mut problem = Self {
            keys: facts.iter().map(|_| KnownVersions::default()).collect(),
            calls: Vec::new(),
            pending: Vec::new(),
            classes: Vec::new(),
        };
        let mut batches: BTreeMap<u64, Vec<(Fact<'a>, usize)>> = BTreeMap::new();
        for (key, facts) in facts.iter().enumerate() {
            for fact in *facts {
                match fact.event.batch {
                    Some(at)
                        if at.atomic && !matches!(fact.event.outcome, Outcome::Refused { .. }) =>
                    {
                        batches.entry(at.batch).or_default().push((*fact, key));
                    }
                    _ => problem.push(&[(*fact, key)], options),
                }
            }
        }
        for mut members in batches.into_values() {
            members.sort_by_key(|(fact, _)| fact.event.batch.map(|at| at.position));
            problem.push(&members, options);
        }
        problem.name_versions();
        problem.narrow();
        problem.calls.sort_by_key(|call| call.from_us);
        problem.order_batches();
        problem.classify();
        problem
    }

    /// Adds operations that take effect at one moment.
    fn push(&mut self, members: &[(Fact<'a>, usize)], options: &Options) {
        let mut parts: Vec<_> =
            members.iter().map(|(fact, key)| part(*fact, *key, options)).collect();
        let from_us = members[0].0.event.earliest_us();
        let known_us = members.iter().filter_map(|(fact, _)| fact.known_us).min();
        // Without their checks, pending calls can be grouped. This only allows more orders.
        parts.retain(|part| known_us.is_some() || part.is_write());
        match known_us {
            Some(to_us) => self.calls.push(Call {
                parts,
                from_us,
                to_us,
                shows_by_us: NEVER,
                after: None,
                after_pending: false,
            }),
            None if parts.is_empty() => {}
            None => self.pending.push(PendingCall {
                expires_us: parts.iter().map(Part::expires_us).min().unwrap_or(NEVER),
                parts,
                from_us,
                alike: None,
                in_company: false,
                calls_before: Vec::new(),
                calls_behind: Vec::new(),
                pending_behind: Vec::new(),
            }),
        }
    }

    fn name_versions(&mut self) {
        for part in self.calls.iter().flat_map(|call| &call.parts) {
            let versions = &mut self.keys[part.key].versions;
            if let Some(shown) = part.shown().filter(|shown| *shown > 0) {
                versions.entry(shown).or_default();
            }
            if let Effect::Put(Some(version), _) | Effect::Delete(Some(version)) = part.effect {
                versions.insert(version, Some(part.event));
            }
        }
        for part in self.pending.iter().flat_map(|pending| &pending.parts) {
            let key = &mut self.keys[part.key];
            if let Some(shown) = part.shown()
                && !key.versions.contains_key(&shown)
            {
                key.wanted.push(shown);
            }
        }
        for key in &mut self.keys {
            key.wanted.sort_unstable();
            key.wanted.dedup();
        }
    }

    /// Records the order of operations of one batch on one key.
    fn order_batches(&mut self) {
        let mut batches: BTreeMap<(usize, u64), Vec<Place>> = BTreeMap::new();
        let calls = (0..).zip(&self.calls).map(|(index, call)| (&call.parts, Which::Call(index)));
        let pending = (0..)
            .zip(&self.pending)
            .map(|(index, pending)| (&pending.parts, Which::Pending(index)));
        for (parts, which) in calls.chain(pending) {
            if let Some(at) = parts[0].event.batch.filter(|at| !at.atomic) {
                let members = batches.entry((parts[0].key, at.batch)).or_default();
                members.push(Place { position: at.position, which });
            }
        }
        for mut members in batches.into_values().filter(|members| members.len() > 1) {
            members.sort_unstable_by_key(|member| member.position);
            for (place, member) in members.iter().enumerate() {
                let (before, behind) = (&members[..place], &members[place + 1..]);
                match member.which {
                    Which::Call(index) => {
                        let call = &mut self.calls[index as usize];
                        call.after = calls_of(before).last();
                        call.after_pending = pending_of(before).next().is_some();
                    }
                    Which::Pending(index) => {
                        let pending = &mut self.pending[index as usize];
                        pending.in_company = true;
                        pending.calls_before = calls_of(before).collect();
                        pending.calls_behind = calls_of(behind).collect();
                        pending.pending_behind = pending_of(behind).collect();
                    }
                }
            }
        }
    }

    fn classify(&mut self) {
        let mut order: Vec<u32> = (0..).zip(&self.pending).map(|(index, _)| index).collect();
        order.sort_by_key(|index| self.pending[*index as usize].from_us);
        let mut kinds: BTreeMap<_, Vec<u32>> = BTreeMap::new();
        for index in order {
            match self.pending[index as usize].kind() {
                Some(kind) => kinds.entry(kind).or_default().push(index),
                None => self.classes.push(vec![index]),
            }
        }
        let mut alike = u32::try_from(self.pending.len()).unwrap_or(u32::MAX);
        for (Kind { immortal, .. }, members) in kinds {
            members.iter().for_each(|member| self.pending[*member as usize].alike = Some(alike));
            alike = alike.saturating_add(u32::try_from(members.len()).unwrap_or(u32::MAX));
            match immortal {
                true => self.classes.push(members),
                false => self.classes.extend(members.into_iter().map(|member| vec![member])),
            }
        }
    }
}

/// A position in a batch.
struct Place {
    position: u32,
    which: Which,
}

#[derive(Clone, Copy)]
enum Which {
    Call(u32),
    Pending(u32),
}

fn calls_of(places: &[Place]) -> impl Iterator<Item = u32> {
    places.iter().filter_map(|place| match place.which {
        Which::Call(index) => Some(index),
        Which::Pending(_) => None,
    })
}

fn pending_of(places: &[Place]) -> impl Iterator<Item = u32> {
    places.iter().filter_map(|place| match place.which {
        Which::Pending(index) => Some(index),
        Which::Call(_) => None,
    })
}

/// Pending calls of the same kind have the same effect. If their values expire, this holds only once they can.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    key: usize,
    put: bool,
    immortal: bool,
    condition: (u8, u64),
}

impl PendingCall<'_> {
    /// Returns `None` if the call cannot be grouped with others.
    fn kind(&self) -> Option<Kind> {
        let [part] = self.parts[..] else {
            return None;
        };
        let condition = match part.event.condition() {
            Condition::Always => (0, 0),
            // Deleting an absent key has no effect.
            Condition::Exists if !part.is_put() => (0, 0),
            Condition::Absent | Condition::Version(0) => (1, 0),
            Condition::Exists => (2, 0),
            Condition::Version(version) => (3, version),
        };
        let kind = Kind {
            key: part.key,
            put: part.is_put(),
            immortal: self.expires_us == NEVER,
            condition,
        };
        (!self.in_company).then_some(kind)
    }
}

fn part<'a>(fact: Fact<'a>, key: usize, options: &Options) -> Part<'a> {
    let Fact { event, version, known_us } = fact;
    let effect = match (&event.operation, &event.outcome) {
        (_, Outcome::Absent) => Effect::See(0),
        (_, Outcome::Found { version, .. }) => Effect::See(*version),
        (_, Outcome::Refused { current_version }) => Effect::See(*current_version),
        (Operation::Check { .. }, _) => event.version_read().map_or(Effect::SeeAny, Effect::See),
        (Operation::Put { ttl_ms, .. }, _) => {
            let ttl_us = ttl_ms.map_or(NEVER, |ttl_ms| ttl_ms.saturating_mul(1000));
            let late_us = ttl_us.saturating_add(options.expiry_late_us);
            Effect::Put(
                version,
                Life {
                    expires_us: event.invoked_us.saturating_add(ttl_us),
                    seen_until_us: known_us.unwrap_or(NEVER).saturating_add(late_us),
                },
            )
        }
        _ => Effect::Delete(version),
    };
    Part { event, key, effect }
}
