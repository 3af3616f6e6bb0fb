//! Tests of the simulators: random Raft groups and whole clusters.

mod groups;
mod nodes;
