//! The part that a cluster plays in a mirror, as its map tells.

use ringfort_request::status::{Report, Standing};

/// `GET /v1/cluster/map` has some members of the cluster's report, and a short form of its mirror.
pub(super) type MapDocument = Report<(), Standing>;

/// Whether a cluster has taken the place of another one. Each cluster comes with its id.
pub(super) fn succeeds((new, new_id): (&Standing, &str), (old, old_id): (&Standing, &str)) -> bool {
    let is_paired = new.peer_cluster_id.as_deref() == Some(old_id)
        || old.peer_cluster_id.as_deref() == Some(new_id);
    is_paired && new.serving_generation > old.serving_generation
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
        let succeeds = |b: Standing, a: Standing| succeeds((&b, "b"), (&a, "a"));
        assert!(succeeds(of("a", 2), Standing::default()));
        assert!(succeeds(Standing::default(), of("b", 0)));
        assert!(!succeeds(of("a", 0), Standing::default()));
        assert!(!succeeds(of("a", 3), of("b", 4)));
        assert!(!succeeds(of("c", 2), Standing::default()));
    }
}
