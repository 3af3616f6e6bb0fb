//! Builds the graph of dependencies between transactions. An edge from A to B says that A certainly took effect before B.
//!
//! Versions order the writes of one key. Writes whose version nobody saw are left out, so an edge can stand for a path through them.
//!
//! An absent key has no version, and may have been absent many times. So a read of it is placed only between two bounds: after the
//! earliest removal that can explain it, and before the write that follows the latest one. A removal is a delete or a put with a TTL. After
//! the request of a removal with an unknown version, there are no such bounds.

use std::collections::BTreeMap;

use crate::problem::NEVER;
use crate::transactions::Transaction;
use crate::{Event, Operation, Outcome};

/// Why one transaction precedes another.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dependency {
    /// The second overwrote the first.
    WriteWrite,
    /// The second read what the first wrote.
    WriteRead,
    /// The second overwrote what the first read.
    ReadWrite,
    /// The first ended before the second began.
    RealTime,
}

#[derive(Clone, Copy)]
pub(crate) struct Edge<'a> {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) kind: Dependency,
    /// The two conflicting events. `None` for real time.
    pub(crate) events: Option<[&'a Event; 2]>,
}

/// The edges from each node. The first nodes are the transactions. The others are moments.
pub(crate) type Graph<'a> = Vec<Vec<Edge<'a>>>;

/// A read or a write of a version. 0: the key was absent.
#[derive(Clone, Copy)]
struct Access<'a> {
    node: usize,
    event: &'a Event,
    version: u64,
}

#[derive(Default)]
struct Key<'a> {
    writes: Vec<Access<'a>>,
    reads: Vec<Access<'a>>,
}

/// Builds the graph. `vague_us` has, for each key, the time from which it can be removed at an unknown version.
pub(crate) fn graph<'a>(
    transactions: &[Transaction<'a>],
    vague_us: &BTreeMap<&str, u64>,
) -> Graph<'a> {
    let mut keys: BTreeMap<&str, Key<'a>> = BTreeMap::new();
    for (node, transaction) in transactions.iter().enumerate() {
        for fact in &transaction.facts {
            let key = keys.entry(&fact.event.key).or_default();
            let access = |version| Access { node, event: fact.event, version };
            key.writes.extend(fact.version.map(access));
            key.reads.extend(fact.event.version_read().map(access));
        }
    }
    let mut graph = vec![Vec::new(); transactions.len()];
    for (name, mut key) in keys {
        key.writes.sort_by_key(|write| write.version);
        let vague_us = vague_us.get(name).copied().unwrap_or(NEVER);
        add_conflicts(&mut graph, &key, transactions, vague_us);
    }
    add_real_time(&mut graph, transactions);
    graph
}

/// Whether the key can be absent after this write.
pub(crate) fn may_remove(event: &Event) -> bool {
    match event.operation {
        Operation::Delete { .. } => {
            matches!(event.outcome, Outcome::Written { .. } | Outcome::Unknown)
        }
        Operation::Put { ttl_ms, .. }
        | Operation::Increment { ttl_ms, .. }
        | Operation::Expire { ttl_ms } => {
            ttl_ms.is_some() && !matches!(event.outcome, Outcome::Refused { .. })
        }
        Operation::Get | Operation::Check { .. } | Operation::Rewrite { .. } => false,
    }
}

fn add_conflicts<'a>(
    graph: &mut Graph<'a>,
    key: &Key<'a>,
    transactions: &[Transaction<'a>],
    vague_us: u64,
) {
    let mut add = |kind, from: Option<&Access<'a>>, to: Option<&Access<'a>>| {
        if let Some((from, to)) = from.zip(to).filter(|(from, to)| from.node != to.node) {
            let events = Some([from.event, to.event]);
            graph[from.node].push(Edge { from: from.node, to: to.node, kind, events });
        }
    };
    let writes = &key.writes;
    for pair in writes.windows(2) {
        add(Dependency::WriteWrite, pair.first(), pair.last());
    }
    let removals: Vec<_> = writes.iter().filter(|write| may_remove(write.event)).collect();
    let ended_us = minima(writes.iter().map(|write| transactions[write.node].known_us));
    let begun_us = minima(removals.iter().map(|write| transactions[write.node].from_us));
    let until = |version| writes.partition_point(|write| write.version <= version);
    for read in &key.reads {
        let Transaction { from_us, known_us, .. } = transactions[read.node];
        let (source, latest) = if read.version > 0 {
            (writes[..until(read.version)].last(), read.version)
        } else if known_us < vague_us {
            let ended = writes[..ended_us.partition_point(|us| *us < from_us)].last();
            let begun = &removals[..begun_us.partition_point(|us| *us <= known_us)];
            let source = ended.and_then(|ended| {
                begun.get(begun.partition_point(|removal| removal.version < ended.version))
            });
            (source.copied(), begun.last().map_or(0, |removal| removal.version))
        } else {
            continue;
        };
        add(Dependency::WriteRead, source, Some(read));
        add(Dependency::ReadWrite, Some(read), writes.get(until(latest)));
    }
}

/// For each position, the earliest time from there on. The result is sorted, so bisection finds the last position before a time.
fn minima(times: impl Iterator<Item = u64>) -> Vec<u64> {
    let mut minima: Vec<_> = times.collect();
    for at in (1..minima.len()).rev() {
        minima[at - 1] = minima[at - 1].min(minima[at]);
    }
    minima
}

/// Adds a chain of the moments at which transactions ended. A transaction leads to its end, and follows the last moment before its start.
/// This takes three edges for each transaction, instead of one for each pair.
fn add_real_time(graph: &mut Graph<'_>, transactions: &[Transaction<'_>]) {
    let answered = transactions.iter().enumerate().filter(|(_, transaction)| {
        transaction.facts.iter().any(|fact| fact.event.outcome != Outcome::Unknown)
    });
    let mut ends: Vec<_> = answered.map(|(node, answered)| (answered.known_us, node)).collect();
    ends.sort_unstable();
    let first = graph.len();
    graph.resize(first + ends.len(), Vec::new());
    let mut add = |from: usize, to| {
        graph[from].push(Edge { from, to, kind: Dependency::RealTime, events: None });
    };
    for (moment, (_, node)) in (first..).zip(&ends) {
        add(*node, moment);
        if moment > first {
            add(moment - 1, moment);
        }
    }
    for (node, transaction) in transactions.iter().enumerate() {
        let before = ends.partition_point(|(end_us, _)| *end_us < transaction.from_us);
        if before > 0 {
            add(first + before - 1, node);
        }
    }
}
