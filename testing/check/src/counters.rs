//! Checks a key that is a counter. Its versions order its writes, so no search is needed.
//!
//! - A version has one number and one write.
//! - A response shows no older version than one that had arrived before its request.
//! - From one version to a later one, the number grows by the acknowledged increments between them, and by some of unknown outcome.
//! - A counter that ever had a TTL may begin again. Once it was seen absent, it contains no earlier increment.
//! - A bound or a condition fails only at a number that justifies it.
//!
//! Not included: the time at which a counter expires, and checks that it exists.

use std::collections::BTreeMap;

use crate::{Event, Operation, Outcome, Report, Rule, Violation};

/// What one response says about the counter.
#[derive(Clone, Copy)]
struct Sighting<'a> {
    event: &'a Event,
    /// 0: the key was absent.
    version: u64,
    number: Option<u64>,
    /// The event wrote this version.
    is_write: bool,
    /// The earliest moment at which it can have been true.
    from_us: u64,
}

impl Sighting<'_> {
    fn is_increment(&self) -> bool {
        self.is_write && is_increment(self.event)
    }
}

/// Checks the merged events of one key.
pub(crate) fn check(events: &[&Event], report: &mut Report) {
    report.unknown +=
        events.iter().filter(|event| event.is_write() && event.outcome == Outcome::Unknown).count();
    report.violations.extend(rules(events, &mut report.acknowledged, &mut report.reads).err());
}

fn rules(events: &[&Event], writes: &mut usize, reads: &mut usize) -> Result<(), Violation> {
    let sightings = events.iter().filter_map(|event| sighting(event).transpose());
    let mut sightings = sightings.collect::<Result<Vec<_>, _>>()?;
    sightings.sort_by_key(|sighting| sighting.event.returned_us);
    *writes += sightings.iter().filter(|sighting| sighting.is_write).count();
    *reads += sightings.iter().filter(|sighting| !sighting.is_write).count();
    let may_expire = events.iter().any(|event| {
        matches!(
            event.operation,
            Operation::Increment { ttl_ms: Some(_), .. } | Operation::Expire { ttl_ms: Some(_) }
        )
    });
    // The times from which the increments of unknown outcome can have taken effect.
    let is_open = |event: &&&Event| is_increment(event) && event.outcome == Outcome::Unknown;
    let mut open: Vec<_> = events.iter().filter(is_open).map(|event| event.invoked_us).collect();
    open.sort_unstable();
    let versions = by_version(&sightings)?;
    in_order(&sightings, may_expire)?;
    refusals_are_justified(&sightings, &versions)?;
    sums_are_exact(&versions, &open, may_expire)?;
    if may_expire { absence_is_final(&sightings, &open) } else { Ok(()) }
}

fn is_increment(event: &Event) -> bool {
    matches!(event.operation, Operation::Increment { .. })
}

fn sighting(event: &Event) -> Result<Option<Sighting<'_>>, Violation> {
    let malformed = |message| Violation::new(Rule::WellFormed, message, &[event]);
    let (version, number, is_write) = match (&event.operation, &event.outcome) {
        (Operation::Put { .. } | Operation::Delete { .. }, _) => {
            return Err(malformed("a counter is put or deleted"));
        }
        (_, Outcome::NotApplied | Outcome::Unknown) => return Ok(None),
        (Operation::Check { .. }, Outcome::Held | Outcome::Refused { .. }) => {
            let Some(version) = event.version_read() else { return Ok(None) };
            if event.condition().holds(version) != (event.outcome == Outcome::Held) {
                let message = "the response contradicts the condition and the current version";
                return Err(Violation::new(Rule::ConditionsHold, message, &[event]));
            }
            (version, None, false)
        }
        (Operation::Get | Operation::Expire { .. }, Outcome::Absent) => (0, None, false),
        (Operation::Get | Operation::Increment { .. }, Outcome::Found { value, version }) => {
            let number = value.parse().map_err(|_| malformed("a counter has no number"))?;
            (*version, Some(number), event.is_write())
        }
        (Operation::Expire { .. }, Outcome::Written { version }) => (*version, None, true),
        (Operation::Rewrite { value }, Outcome::Written { version }) => {
            (*version, Some(*value), true)
        }
        (
            Operation::Increment { max: Some(_), .. } | Operation::Rewrite { .. },
            Outcome::Refused { current_version },
        ) => (*current_version, None, false),
        _ => return Err(malformed("the result does not belong to the operation")),
    };
    let from_us = event.earliest_us();
    Ok(Some(Sighting { event, version, number, is_write, from_us }))
}

/// The sightings of each version, in order of their responses.
type Versions<'a> = BTreeMap<u64, Vec<Sighting<'a>>>;

fn by_version<'a>(sightings: &[Sighting<'a>]) -> Result<Versions<'a>, Violation> {
    let mut versions = Versions::new();
    for new in sightings.iter().filter(|sighting| sighting.version > 0) {
        let same = versions.entry(new.version).or_default();
        let differs = |old: &&Sighting<'_>| {
            (old.is_write && new.is_write)
                || old.number.zip(new.number).is_some_and(|(a, b)| a != b)
        };
        if let Some(old) = same.iter().find(differs) {
            let message = "one version has two writes or two numbers";
            return Err(Violation::new(Rule::OneVersionPerWrite, message, &[new.event, old.event]));
        }
        same.push(*new);
    }
    Ok(versions)
}

fn number_of(same: &[Sighting<'_>]) -> Option<u64> {
    same.iter().find_map(|sighting| sighting.number)
}

fn in_order(sightings: &[Sighting<'_>], may_expire: bool) -> Result<(), Violation> {
    // For each response: the newest version up to it.
    let mut newest: Vec<&Sighting<'_>> = Vec::with_capacity(sightings.len());
    for sighting in sightings {
        let earlier = newest.last().filter(|last| last.version > sighting.version);
        newest.push(earlier.copied().unwrap_or(sighting));
    }
    for later in sightings.iter().filter(|later| later.version > 0 || !may_expire) {
        let before = sightings.partition_point(|other| other.event.returned_us < later.from_us);
        let Some(earlier) = newest[..before].last() else { continue };
        if later.version < earlier.version + u64::from(later.is_write) {
            let message = "a response shows an older state than an earlier one";
            return Err(Violation::new(Rule::Linearizable, message, &[later.event, earlier.event]));
        }
    }
    Ok(())
}

fn refusals_are_justified(
    sightings: &[Sighting<'_>],
    versions: &Versions<'_>,
) -> Result<(), Violation> {
    for sighting in sightings {
        let number = versions.get(&sighting.version).map_or(Some(0), |same| number_of(same));
        let is_wrong = number.is_some_and(|number| match sighting.event.operation {
            Operation::Increment { max: Some(max), .. } if sighting.is_write => number > max,
            Operation::Increment { max: Some(max), .. } => number < max,
            Operation::Rewrite { value } => {
                !sighting.is_write && sighting.version > 0 && number == value
            }
            _ => false,
        });
        if is_wrong {
            let message = "the number contradicts the bound or the condition";
            return Err(Violation::new(Rule::ConditionsHold, message, &[sighting.event]));
        }
    }
    Ok(())
}

fn sums_are_exact(
    versions: &Versions<'_>,
    open: &[u64],
    may_expire: bool,
) -> Result<(), Violation> {
    let (mut previous, mut used) = (0, 0);
    for same in versions.values() {
        let Some(number) = number_of(same) else { continue };
        let own = u64::from(same.iter().any(Sighting::is_increment));
        let continued = number.checked_sub(previous + own);
        let begun_again = number.checked_sub(own).filter(|_| may_expire);
        let wrong = |message| Violation::new(Rule::CountIsExact, message, &[same[0].event]);
        used += continued.or(begun_again).ok_or_else(|| wrong("an increment is lost"))?;
        if used > open.partition_point(|sent| *sent <= same[0].event.returned_us) as u64 {
            return Err(wrong("the number is higher than all increments explain"));
        }
        previous = number;
    }
    Ok(())
}

fn absence_is_final(sightings: &[Sighting<'_>], open: &[u64]) -> Result<(), Violation> {
    for later in sightings.iter().filter(|later| later.version > 0) {
        let before = sightings.iter().take_while(|other| other.event.returned_us < later.from_us);
        let absent = before.filter(|other| other.version == 0).max_by_key(|other| other.from_us);
        let Some(absent) = absent else { continue };
        let (old, recent) = sightings
            .split_at(sightings.partition_point(|it| it.event.returned_us < absent.from_us));
        let counts = |other: &&Sighting<'_>| other.is_increment() && other.version <= later.version;
        let most = recent.iter().filter(counts).count()
            + open.partition_point(|sent| *sent <= later.event.returned_us);
        if later.number.unwrap_or(1) > most as u64
            || old.iter().any(|it| it.version >= later.version)
        {
            let message = "a counter that had expired is back";
            return Err(Violation::new(Rule::Linearizable, message, &[later.event, absent.event]));
        }
    }
    Ok(())
}
