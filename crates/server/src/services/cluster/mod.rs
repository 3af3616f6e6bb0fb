//! The requests of operators that change the cluster, and the questions to its other members.

pub(crate) mod changes;
mod election_timeout;
pub(crate) mod inquiries;
