//! Checks transactions for strict serializability, and names and explains the cycles that violate it.
//!
//! The method follows Kingsbury and Alvaro ("Elle: inferring isolation anomalies from experimental observations", 2020), and the names
//! follow Adya ("Weak consistency", 1999).

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use crate::dependencies::{Dependency, Edge, graph, may_remove};
use crate::facts::Fact;
use crate::transactions::Transaction;
use crate::{Event, Rule, Violation, cycles};

/// A violation of isolation. With `realtime`, the cycle needs a transaction that ended before another began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Anomaly {
    /// A cycle of overwrites.
    G0 { realtime: bool },
    /// A read of a write that did not take effect.
    G1a,
    /// A read of a write that its own transaction overwrote.
    G1b,
    /// A cycle of overwrites and of reads of writes.
    G1c { realtime: bool },
    /// A cycle in which one read missed a write.
    GSingle { realtime: bool },
    /// A cycle in which several reads missed writes.
    G2Item { realtime: bool },
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, realtime) = match *self {
            Self::G0 { realtime } => ("G0", realtime),
            Self::G1a => ("G1a", false),
            Self::G1b => ("G1b", false),
            Self::G1c { realtime } => ("G1c", realtime),
            Self::GSingle { realtime } => ("G-single", realtime),
            Self::G2Item { realtime } => ("G2-item", realtime),
        };
        write!(f, "{name}{}", if realtime { "-realtime" } else { "" })
    }
}

/// Finds cycles through transactions of several operations. The check of each key finds all others.
pub(crate) fn find(
    keys: &BTreeMap<&str, Vec<Fact<'_>>>,
    transactions: &[Transaction<'_>],
) -> Vec<Violation> {
    let vague_us = keys.iter().filter_map(|(key, facts)| {
        // The TTL of a counter outlasts the version that set it.
        let vague = facts.iter().filter(|fact| {
            may_remove(fact.event)
                && (fact.version.is_none() || fact.event.operation.is_of_counter())
        });
        Some((*key, vague.map(|fact| fact.event.invoked_us).min()?))
    });
    let graph = graph(transactions, &vague_us.collect());
    let starts = (0..transactions.len()).filter(|node| transactions[*node].facts.len() > 1);
    let cycles = cycles::cycles(&graph, &starts.collect::<Vec<_>>());
    cycles.iter().map(|cycle| explain(cycle, transactions)).collect()
}

fn name(cycle: &[Edge<'_>]) -> Anomaly {
    let of = |kind| cycle.iter().filter(move |edge| edge.kind == kind);
    let event = |kind, end: usize| Some(std::ptr::from_ref(of(kind).next()?.events?[end]));
    let realtime = of(Dependency::RealTime).count() > 0;
    let one_read = event(Dependency::WriteRead, 1) == event(Dependency::ReadWrite, 0);
    match (of(Dependency::WriteRead).count(), of(Dependency::ReadWrite).count()) {
        (0, 0) => Anomaly::G0 { realtime },
        (_, 0) => Anomaly::G1c { realtime },
        (1, 1) if cycle.len() == 2 && one_read => Anomaly::G1b,
        (_, 1) => Anomaly::GSingle { realtime },
        _ => Anomaly::G2Item { realtime },
    }
}

/// Lists the transactions of a cycle, and the edges between them.
fn explain(cycle: &[Edge<'_>], transactions: &[Transaction<'_>]) -> Violation {
    let steps: Vec<_> = cycle.iter().filter(|edge| edge.from < transactions.len()).collect();
    let mut message = "each transaction must precede the next".to_owned();
    let mut events: Vec<&Event> = Vec::new();
    for (number, edge) in (1..).zip(&steps) {
        let first = transactions[edge.from].facts[0].event;
        let next = number % steps.len() + 1;
        let key = edge.events.map_or("", |[event, _]| &event.key);
        let why = match edge.kind {
            Dependency::WriteWrite => format!("ww: wrote {key} before T{next} did"),
            Dependency::WriteRead => format!("wr: wrote {key} before T{next} read it"),
            Dependency::ReadWrite => format!("rw: read {key} before T{next} wrote it"),
            Dependency::RealTime => format!("rt: ended before T{next} began"),
        };
        let batch = first.transaction().map_or_default(|batch| format!(", batch {batch}"));
        let Event { client, invoked_us, .. } = first;
        let _ = write!(message, "\n    T{number} (client {client} at {invoked_us}{batch}) {why}");
        events.extend(edge.events.unwrap_or([first; 2]));
    }
    events.dedup_by(|one, other| std::ptr::eq(*one, *other));
    let anomaly = Some(name(cycle));
    Violation { anomaly, ..Violation::new(Rule::StrictlySerializable, message, &events) }
}
