//! The part that a cluster plays in a mirror, as its map tells.

use serde::Deserialize;

/// What a map says of its cluster's part in a mirror.
#[derive(Clone, Deserialize)]
#[serde(default)]
pub(super) struct Standing {
    peer_cluster_id: Option<String>,
    /// 0: it does not serve.
    serving_generation: u64,
}

/// A cluster that knows of no mirror is the first primary.
impl Default for Standing {
    fn default() -> Self {
        Self { peer_cluster_id: None, serving_generation: 1 }
    }
}

impl Standing {
    pub(super) fn of_map(document: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Map {
            #[serde(default)]
            mirror: Standing,
        }

        crate::encoding::wire::json::<Map>(document).map(|map| map.mirror)
    }

    /// Whether the cluster `id` has taken the place of another one.
    pub(super) fn succeeds(&self, id: &str, (other, other_id): (&Self, &str)) -> bool {
        let is_paired = self.peer_cluster_id.as_deref() == Some(other_id)
            || other.peer_cluster_id.as_deref() == Some(id);
        is_paired && self.serving_generation > other.serving_generation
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
        let succeeds = |b: Standing, a: Standing| b.succeeds("b", (&a, "a"));
        assert!(succeeds(of("a", 2), Standing::default()));
        assert!(succeeds(Standing::default(), of("b", 0)));
        assert!(!succeeds(of("a", 0), Standing::default()));
        assert!(!succeeds(of("a", 3), of("b", 4)));
        assert!(!succeeds(of("c", 2), Standing::default()));
    }
}
