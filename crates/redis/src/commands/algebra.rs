//! Unions, intersections and differences of sets and sorted sets. A member of a set has the score 1.
//!
//! An intersection reads only its smallest source completely, and a difference only its first source.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use ringfort_request::redis::keys::Kind;

use super::arguments::at_least;
use super::positions::End;
use super::sorted_sets::{Scored, decode_member, decode_score, member_key};
use crate::collection::Collection;
use crate::db::Db;
use crate::error::{Error, Result};
use crate::long::Large;

/// The estimated times for keeping a source open, and for merging and sorting one member, in nanoseconds.
const SOURCE_WORK: u64 = 2_000;
const MEMBER_WORK: u64 = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

/// How the scores of one member are combined.
#[derive(Clone, Copy, Debug)]
pub(super) enum Aggregate {
    Sum,
    Min,
    Max,
}

pub(super) struct Source {
    collection: Collection,
    has_scores: bool,
    /// The factor for all scores.
    pub(super) weight: f64,
}

impl Operation {
    /// Returns the result in the order of the members' bytes.
    pub(super) fn apply(
        self,
        db: &mut Db<'_>,
        mut sources: Vec<Source>,
        aggregate: Aggregate,
    ) -> Result<Large<Vec<Scored>>> {
        // Redis also adds the scores in this order, which decides how a sum is rounded.
        if self != Self::Difference {
            sources.sort_by_key(|source| source.collection.len());
        }
        if self != Self::Union {
            return self.filter(db, &mut sources, aggregate, u64::MAX);
        }
        let mut union = Large(BTreeMap::new());
        for mut source in sources {
            for (member, score) in source.read(db, 0..source.collection.len())? {
                let combine = |total: &mut f64| *total = aggregate.of(*total, score);
                union.entry(member).and_modify(combine).or_insert(score);
            }
        }
        Ok(union.into_iter().collect())
    }

    /// Looks up the members of the first source in the other sources, until the result has at least `enough` members.
    fn filter(
        self,
        db: &mut Db<'_>,
        sources: &mut [Source],
        aggregate: Aggregate,
        enough: u64,
    ) -> Result<Large<Vec<Scored>>> {
        let (first, others) = sources.split_first_mut().ok_or(Error::SYNTAX)?;
        let mut result = Large(Vec::new());
        for chunk in End::Front.chunks(0..first.collection.len()) {
            let mut members = first.read(db, chunk)?;
            for other in &mut *others {
                let scores = other.scores(db, &members)?;
                let keep = |((member, total), score): (Scored, Option<f64>)| match (self, score) {
                    (Self::Intersection, Some(score)) => Some((member, aggregate.of(total, score))),
                    (Self::Difference, None) => Some((member, total)),
                    _ => None,
                };
                members = members.into_iter().zip(scores).filter_map(keep).collect();
                if members.is_empty() {
                    break;
                }
            }
            result.append(&mut members);
            if result.len() as u64 >= enough {
                break;
            }
        }
        Ok(result)
    }
}

/// Parses the options of `SINTERCARD` and `ZINTERCARD`.
pub(super) fn parse_limit(options: &[Bytes]) -> Result<u64> {
    let limit = options.chunks(2).try_fold(0, |_, option| match option {
        [name, limit] if name.eq_ignore_ascii_case(b"limit") => {
            at_least(0, limit, "ERR LIMIT can't be negative")
        }
        _ => Err(Error::SYNTAX),
    })?;
    Ok(if limit == 0 { u64::MAX } else { limit })
}

pub(super) fn count_intersection(
    db: &mut Db<'_>,
    mut sources: Vec<Source>,
    limit: u64,
) -> Result<u64> {
    sources.sort_by_key(|source| source.collection.len());
    let members = Operation::Intersection.filter(db, &mut sources, Aggregate::Sum, limit)?;
    Ok(limit.min(members.len() as u64))
}

impl Source {
    /// Opens keys that hold a set, or a collection of the type `kind`.
    pub(super) fn open_all(db: &mut Db<'_>, names: &[Bytes], kind: Kind) -> Result<Vec<Self>> {
        let open = |name: &Bytes| {
            db.spend(SOURCE_WORK)?;
            let (collection, has_scores) = match Collection::open(db, name, kind) {
                Err(error) if error == Error::WRONG_TYPE => {
                    (Collection::open(db, name, Kind::Set)?, false)
                }
                opened => (opened?, kind == Kind::SortedSet),
            };
            Ok(Self { collection, has_scores, weight: 1.0 })
        };
        names.iter().map(open).collect()
    }

    fn read(&mut self, db: &mut Db<'_>, positions: Range<u64>) -> Result<Large<Vec<Scored>>> {
        db.spend((positions.end - positions.start).saturating_mul(MEMBER_WORK))?;
        let mut members = Large(Vec::new());
        for element in self.collection.range(db, positions)? {
            let (member, score) =
                if self.has_scores { decode_member(element)? } else { (element.0, 1.0) };
            db.spend(member.len() as u64)?;
            members.push((member, zero_if_nan(score * self.weight)));
        }
        Ok(members)
    }

    fn scores(&mut self, db: &mut Db<'_>, members: &[Scored]) -> Result<Vec<Option<f64>>> {
        db.spend(members.iter().map(|(member, _)| (256 + member.len() as u64) / 4).sum())?;
        let key = |(member, _): &Scored| {
            if self.has_scores { member_key(member).into() } else { member.clone() }
        };
        let keys: Vec<Bytes> = members.iter().map(key).collect();
        self.collection.prefetch(db, &keys)?;
        let score = |key: &Bytes| match self.collection.get(db, key)? {
            Some(value) if self.has_scores => Ok(Some(decode_score(&value)? * self.weight)),
            found => Ok(found.map(|_| self.weight)),
        };
        keys.iter().map(score).collect()
    }
}

impl Aggregate {
    fn of(self, total: f64, score: f64) -> f64 {
        match self {
            Self::Sum => zero_if_nan(total + score),
            Self::Min if score < total => score,
            Self::Max if score > total => score,
            Self::Min | Self::Max => total,
        }
    }
}

/// Redis defines `inf - inf` and `inf * 0` as 0.
fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}
