//! Finds cycles in the graph of dependencies.
//!
//! Each cycle lies in a strongly connected component. The components are computed for growing sets of dependencies, so that an anomaly
//! is shown by the fewest kinds of them. One cycle is reported for each component.

use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BinaryHeap, HashMap, HashSet};

use crate::dependencies::Dependency::{self, ReadWrite, RealTime, WriteRead, WriteWrite};
use crate::dependencies::{Edge, Graph};

const LEVELS: [&[Dependency]; 6] = [
    &[WriteWrite],
    &[WriteWrite, WriteRead],
    &[WriteWrite, WriteRead, ReadWrite],
    &[WriteWrite, RealTime],
    &[WriteWrite, WriteRead, RealTime],
    &[WriteWrite, WriteRead, ReadWrite, RealTime],
];

/// How many nodes of a component are tried as the start of its cycle.
const STARTS_MAX: usize = 8;

/// Finds cycles that begin at one of `starts`.
pub(crate) fn cycles<'a>(graph: &Graph<'a>, starts: &[usize]) -> Vec<Vec<Edge<'a>>> {
    let mut cycles: Vec<Vec<Edge<'a>>> = Vec::new();
    if starts.is_empty() {
        return cycles;
    }
    for kinds in LEVELS {
        let component = components(graph, kinds);
        let inside = |edge: &Edge<'_>| {
            kinds.contains(&edge.kind) && component[edge.from] == component[edge.to]
        };
        let reported: HashSet<_> = cycles.iter().map(|cycle| component[cycle[0].from]).collect();
        let mut members: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for start in starts {
            if graph[*start].iter().any(inside) && !reported.contains(&component[*start]) {
                members.entry(component[*start]).or_default().push(*start);
            }
        }
        cycles.extend(members.values().filter_map(|starts| {
            let found =
                starts.iter().take(STARTS_MAX).filter_map(|at| simplest(graph, *at, inside));
            found.min_by_key(|cycle| cycle.iter().map(cost).sum::<u64>())
        }));
    }
    cycles
}

/// Identifies the strongly connected component of each node, by Kosaraju's algorithm. Paths are too long for recursion.
fn components(graph: &Graph<'_>, kinds: &[Dependency]) -> Vec<usize> {
    let mut sources = vec![Vec::new(); graph.len()];
    let mut visited = vec![false; graph.len()];
    let mut finished = Vec::with_capacity(graph.len());
    let mut path = Vec::new();
    for root in 0..graph.len() {
        if !std::mem::replace(&mut visited[root], true) {
            path.push((root, graph[root].iter()));
        }
        while let Some((node, edges)) = path.last_mut() {
            if let Some(edge) = edges.find(|edge| kinds.contains(&edge.kind)) {
                sources[edge.to].push(edge.from);
                if !std::mem::replace(&mut visited[edge.to], true) {
                    path.push((edge.to, graph[edge.to].iter()));
                }
            } else {
                finished.push(*node);
                path.pop();
            }
        }
    }
    let mut component = vec![None; graph.len()];
    let mut open = Vec::new();
    for root in finished.into_iter().rev() {
        open.push(root);
        while let Some(node) = open.pop() {
            if component[node].is_none() {
                component[node] = Some(root);
                open.extend(&sources[node]);
            }
        }
    }
    component.into_iter().flatten().collect()
}

/// The cheapest cycle through `start`, by Dijkstra's algorithm.
fn simplest<'a>(
    graph: &Graph<'a>,
    start: usize,
    allowed: impl Fn(&Edge<'a>) -> bool,
) -> Option<Vec<Edge<'a>>> {
    let mut reached_by: HashMap<usize, Edge<'a>> = HashMap::new();
    let mut queue = BinaryHeap::new();
    let (mut node, mut spent) = (start, 0);
    while !reached_by.contains_key(&start) {
        let edges = graph[node].iter().enumerate().filter(|(_, edge)| allowed(edge));
        queue.extend(edges.map(|(index, edge)| Reverse((spent + cost(edge), node, index))));
        (node, spent) = loop {
            let Reverse((spent, from, index)) = queue.pop()?;
            let edge = graph[from][index];
            if let Entry::Vacant(entry) = reached_by.entry(edge.to) {
                entry.insert(edge);
                break (edge.to, spent);
            }
        };
    }
    let before = |edge: &Edge<'a>| (edge.from != start).then(|| reached_by[&edge.from]);
    let mut cycle: Vec<_> = std::iter::successors(Some(reached_by[&start]), before).collect();
    cycle.reverse();
    Some(cycle)
}

/// Few read-write dependencies matter most, because they determine the name of a cycle. The chain of moments is free.
fn cost(edge: &Edge<'_>) -> u64 {
    match edge.kind {
        ReadWrite => 1 << 32,
        WriteWrite | WriteRead => 1,
        RealTime => u64::from(edge.to < edge.from),
    }
}
