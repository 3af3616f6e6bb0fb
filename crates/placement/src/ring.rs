//! The hash ring: in which order each shard prefers the nodes.
//!
//! ```text
//!            0
//!        b.2 ┬ a.0            a shard begins at its first token ◆ and walks clockwise:
//!     a.1 ╱     ╲ c.1         its preferences are the nodes in the order of their
//!        │       ◆──▶         first points: here b, c, a
//!     c.0 ╲     ╱ b.0
//!        b.1 ┴ c.2
//! ```
//!
//! # The hash, to the byte
//!
//! This hash is frozen, because all versions of the server must agree on it. Point `n` of a node,
//! counted from 0, is the token
//!
//! ```text
//!   XXH3-64( node id in UTF-8 ‖ 0x00 ‖ n as u32, little endian ),  seed 0x52494E47464F5254 ("RINGFORT" in ASCII,
//!                                                                  the first letter in the highest byte)
//! ```
//!
//! A node id contains no zero byte, so two nodes never hash the same bytes. A node has 64 points per
//! capacity of 1.0, rounded to the nearest integer, half up; at least 1 and at most 4,096. Points are
//! ordered by token, equal ones by node id. The walk of a shard begins at the first token of its range
//! ([`token_range_of_shard`](ringfort_types::token_range_of_shard)), and a point at exactly that token
//! comes first. After the last point the walk continues with the first one.
//!
//! The points of a node depend only on its id and capacity. A node that joins or leaves therefore does
//! not change the order of the others.

use ringfort_types::{NodeId, Token};

use crate::member::{Capacity, Members};

/// Seed of the hash.
const RING_SEED: u64 = 0x5249_4E47_464F_5254;
/// Points of a node with capacity 1.0.
const POINTS_PER_CAPACITY: u32 = 64;
/// The maximum number of points of a node. A larger capacity still gives the node a larger share of
/// the replicas.
const POINTS_MAX: u32 = 4096;

/// The token of point `number` of a node. The module documentation defines the hash.
#[must_use]
pub fn point(node: &NodeId, number: u32) -> Token {
    let mut bytes = Vec::with_capacity(node.as_str().len() + 5);
    bytes.extend_from_slice(node.as_str().as_bytes());
    bytes.push(0);
    bytes.extend_from_slice(&number.to_le_bytes());
    Token(xxhash_rust::xxh3::xxh3_64_with_seed(&bytes, RING_SEED))
}

/// The number of points of a node with this capacity.
fn points(capacity: Capacity) -> u32 {
    ((capacity.hundredths() * POINTS_PER_CAPACITY + 50) / 100).clamp(1, POINTS_MAX)
}

/// The points of all members, ordered by token.
#[derive(Clone, Debug)]
pub struct Ring<'a> {
    members: &'a Members,
    /// Token, and position among the members.
    points: Vec<(Token, usize)>,
}

impl<'a> Ring<'a> {
    /// Creates the ring of all members, regardless of their state.
    #[must_use]
    pub fn new(members: &'a Members) -> Self {
        let on_ring = members.as_slice().iter().enumerate().flat_map(|(position, member)| {
            (0..points(member.capacity)).map(move |n| (point(&member.id, n), position))
        });
        let mut points: Vec<_> = on_ring.collect();
        points.sort_unstable();
        Self { members, points }
    }

    /// All members, in order of preference for this token.
    #[must_use]
    pub fn preferences(&self, from: Token) -> Vec<&'a NodeId> {
        let members = self.members.as_slice();
        self.walk(from).into_iter().map(|position| &members[position].id).collect()
    }

    /// Returns the order of [`Self::preferences`], as positions among the members instead of ids.
    pub(crate) fn walk(&self, from: Token) -> Vec<usize> {
        let members = self.members.as_slice().len();
        let mut seen = vec![false; members];
        let mut order = Vec::with_capacity(members);
        let first = self.points.partition_point(|(token, _)| *token < from);
        let (before, after) = self.points.split_at(first);
        for (_, position) in after.iter().chain(before) {
            if !std::mem::replace(&mut seen[*position], true) {
                order.push(*position);
                if order.len() == members {
                    break;
                }
            }
        }
        order
    }
}
