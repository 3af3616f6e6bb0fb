//! The part that a cluster plays in a mirror, as its map tells.

use ringfort_request::status::{Report, Standing};

/// `GET /v1/cluster/map` has some members of the cluster's report, and a short form of its mirror.
pub(super) type MapDocument = Report<(), Standing>;

/// A cluster with its part in a mirror.
pub(super) struct Cluster<'a> {
    pub(super) id: &'a str,
    pub(super) standing: &'a Standing,
}

impl Cluster<'_> {
    /// Whether this cluster has taken the place of the old one.
    pub(super) fn succeeds(&self, old: &Self) -> bool {
        let is_paired = self.standing.peer_cluster_id.as_deref() == Some(old.id)
            || old.standing.peer_cluster_id.as_deref() == Some(self.id);
        is_paired && self.standing.serving_generation > old.standing.serving_generation
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_paired_cluster_of_a_later_generation_takes_over() {
        let of = |peer: &str, serving_generation| Standing {
            peer_cluster_id: Some(peer.into()),
            serving_generation,
        };
        let succeeds = |b: Standing, a: Standing| {
            Cluster { id: "b", standing: &b }.succeeds(&Cluster { id: "a", standing: &a })
        };
        assert!(succeeds(of("a", 2), Standing::default()));
        assert!(succeeds(Standing::default(), of("b", 0)));
        assert!(!succeeds(of("a", 0), Standing::default()));
        assert!(!succeeds(of("a", 3), of("b", 4)));
        assert!(!succeeds(of("c", 2), Standing::default()));
    }
}
