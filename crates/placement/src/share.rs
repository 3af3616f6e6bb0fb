//! The fair share of each node: how many replicas it should hold, by capacity and within the limits of
//! zones.
//!
//! The replicas of each shard are spread over the zones as evenly as possible. If a zone has `n` nodes,
//! there is a level `l` such that in every best spread the zone holds `min(n, l)` replicas of a shard,
//! and zones with more than `l` nodes may hold one more:
//!
//! ```text
//!   nodes per zone    1   2   5   5    replication factor 3:  l = 0, three zones hold one each
//!   nodes per zone    1   5            replication factor 3:  l = 1, the second zone holds one more
//! ```
//!
//! Within these limits, the shares are a water-filling allocation: all nodes are filled to the same
//! level relative to their capacity, up to one replica of every shard.
//!
//! The computation uses fixed-point numbers, so that every node gets the same result.

use crate::member::Capacity;

/// One replica of every shard, as a share.
pub(crate) const WHOLE: u64 = 1 << 32;
/// A mean that is closer than this to an integer counts as that integer. Otherwise rounding errors
/// could raise a bound.
const TOLERANCE: u64 = WHOLE >> 10;
/// Additional fractional bits of the level.
const LEVEL_BITS: u32 = 20;

/// The number of replicas that a node should hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// The number of replicas, in units of 2^-32.
    mean: u64,
}

impl Share {
    /// The share of a node that should hold `part` of each of `shards` shards, in units of 2^-32.
    pub(crate) fn of(part: u64, shards: usize) -> Self {
        Self { mean: part.saturating_mul(shards as u64) }
    }

    /// The fair number of replicas, in units of 2^-32.
    #[must_use]
    pub fn mean(self) -> u64 {
        self.mean
    }

    /// The fair number, rounded down.
    #[must_use]
    pub fn floor(self) -> u64 {
        (self.mean + TOLERANCE) / WHOLE
    }

    /// The maximum number of replicas: max(ceil(mean), 1.1 × mean).
    #[must_use]
    pub fn bound(self) -> u64 {
        let ceil = self.mean.saturating_sub(TOLERANCE).div_ceil(WHOLE);
        ceil.max((self.mean / 10 * 11 + TOLERANCE) / WHOLE)
    }

    /// Whether a node with `count` replicas is fuller than another node, relative to their shares.
    pub(crate) fn is_fuller(self, count: u64, other: Self, other_count: u64) -> bool {
        let left = u128::from(count) * u128::from(other.mean);
        left > u128::from(other_count) * u128::from(self.mean)
    }
}

/// Returns the share of each node in `shards` shards with `replicas` replicas each. A node is given by
/// its capacity and the number of its zone; `None` is a node that should hold nothing.
#[must_use]
pub fn fair_shares(
    nodes: &[Option<(Capacity, usize)>],
    replicas: usize,
    shards: usize,
) -> Vec<Share> {
    let zones = nodes.iter().flatten().map(|(_, zone)| zone + 1).max().unwrap_or(0);
    let mut bins = vec![Vec::new(); zones];
    for (capacity, zone) in nodes.iter().flatten() {
        bins[*zone].push(Bin { weight: u64::from(capacity.hundredths()), limit: WHOLE });
    }
    let sizes: Vec<usize> = bins.iter().map(Vec::len).collect();
    let replicas = replicas.min(sizes.iter().sum());
    let limits: Vec<(u64, u64)> = zone_limits(&sizes, replicas);
    let total = whole(replicas);
    let amount = |level: u128| -> u64 {
        bins.iter()
            .zip(&limits)
            .map(|(zone, (low, high))| filled(zone, level).clamp(*low, *high))
            .sum()
    };
    let level = lowest_level(amount, total);
    let mut filled_zones: Vec<_> = bins
        .iter()
        .zip(&limits)
        .map(|(zone, (low, high))| fill(zone, filled(zone, level).clamp(*low, *high)).into_iter())
        .collect();
    let mut share = |zone: usize| filled_zones[zone].next().unwrap_or_default();
    let part = |node: &Option<(Capacity, usize)>| node.map_or(0, |(_, zone)| share(zone));
    nodes.iter().map(part).map(|part| Share::of(part, shards)).collect()
}

/// The minimum and maximum that each zone holds of one shard in any best spread.
fn zone_limits(sizes: &[usize], replicas: usize) -> Vec<(u64, u64)> {
    let held = |level: usize| sizes.iter().map(|size| level.min(*size)).sum::<usize>();
    let level = (0..replicas).take_while(|level| held(level + 1) <= replicas).count();
    let remainder = replicas - held(level);
    let limits = |size: &usize| {
        let low = level.min(*size);
        let extra = usize::from(remainder > 0 && *size > level);
        (whole(low), whole(low + extra))
    };
    sizes.iter().map(limits).collect()
}

fn whole(replicas: usize) -> u64 {
    WHOLE * replicas as u64
}

/// A node in the water-filling allocation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bin {
    /// The node receives an amount proportional to its weight.
    pub(crate) weight: u64,
    /// The maximum amount.
    pub(crate) limit: u64,
}

fn filled_one(bin: Bin, level: u128) -> u64 {
    let amount = (level * u128::from(bin.weight)) >> LEVEL_BITS;
    u64::try_from(amount).unwrap_or(u64::MAX).min(bin.limit)
}

fn filled(bins: &[Bin], level: u128) -> u64 {
    bins.iter().map(|bin| filled_one(*bin, level)).sum()
}

/// Distributes `total` over the bins. If it exceeds their limits, all bins are full.
pub(crate) fn fill(bins: &[Bin], total: u64) -> Vec<u64> {
    let level = lowest_level(|level| filled(bins, level), total);
    bins.iter().map(|bin| filled_one(*bin, level)).collect()
}

/// The lowest level at which the amount reaches the total, or a level above all limits.
fn lowest_level(amount: impl Fn(u128) -> u64, total: u64) -> u128 {
    let (mut low, mut high) = (0, u128::from(WHOLE) << (LEVEL_BITS + 16));
    while low < high {
        let middle = (low + high) / 2;
        if amount(middle) >= total {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    low
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Mean replicas of 1,000 shards, per node.
    fn shares(nodes: &[(u32, usize)], replicas: usize) -> Vec<u64> {
        let node = |(hundredths, zone): &(u32, usize)| {
            Some((Capacity::from_hundredths(*hundredths).unwrap(), *zone))
        };
        let nodes: Vec<_> = nodes.iter().map(node).collect();
        let thousandths = |share: Share| (share.mean() + TOLERANCE) / WHOLE;
        fair_shares(&nodes, replicas, 1000).into_iter().map(thousandths).collect()
    }

    #[test]
    fn shares_follow_capacity_as_far_as_zones_permit() {
        for (nodes, replicas, expected) in [
            // One zone: by capacity, at most one replica of each shard.
            (&[(100, 0), (100, 0), (100, 0), (100, 0)][..], 3, &[750, 750, 750, 750][..]),
            (&[(100, 0), (200, 0), (100, 0)], 1, &[250, 500, 250]),
            (&[(100, 0), (800, 0), (100, 0)], 2, &[500, 1000, 500]),
            (&[(100, 0)], 3, &[1000]),
            // As many zones as replicas: each zone holds everything once.
            (&[(100, 0), (100, 1), (300, 1), (100, 2)], 3, &[1000, 250, 750, 1000]),
            // More zones: capacity decides between them, up to one replica of each shard.
            (&[(100, 0), (100, 1), (100, 2), (100, 3)], 2, &[500, 500, 500, 500]),
            (&[(100, 0), (100, 0), (100, 0), (100, 1), (100, 2)], 2, &[333, 333, 333, 500, 500]),
            // Fewer zones: evenly, small ones full.
            (&[(100, 0), (100, 1), (100, 1), (100, 1)], 3, &[1000, 666, 666, 666]),
            (&[(100, 0), (100, 0), (900, 1), (900, 1)], 3, &[500, 500, 1000, 1000]),
            (&[(1, 0), (100_000, 1)], 1, &[0, 999]),
        ] {
            assert_eq!(shares(nodes, replicas), expected, "{nodes:?} × {replicas}");
        }
    }

    #[test]
    fn the_bound_is_the_mean_rounded_up_or_a_tenth_more() {
        let share =
            |mean: u64, hundredths: u64| Share { mean: mean * WHOLE + WHOLE / 100 * hundredths };
        for (share, floor, bound) in [
            (share(0, 0), 0, 0),
            (share(0, 1), 0, 1),
            (share(3, 84), 3, 4),
            (share(4, 0), 4, 4),
            (share(10, 0), 10, 11),
            (share(9, 95), 9, 10),
            (share(48, 0), 48, 52),
        ] {
            assert_eq!((share.floor(), share.bound()), (floor, bound), "{share:?}");
        }
    }
}
