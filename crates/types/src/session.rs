//! The ids of sessions: 48 random bits, followed by 16 bits of a hash of these, the cluster and the user.
//!
//! Every node can thus refuse an id that was not opened, without asking another node. The hash finds mistakes and is no secret: shards
//! keep the sessions of different users apart, so a user who computes an id only opens a session of their own.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::request::Principal;
use crate::{ClusterId, SessionId};

const CHECK_MASK: u64 = 0xffff;

impl SessionId {
    /// The id of a new session, from a random number.
    #[must_use]
    pub fn issue(random: u64, cluster: ClusterId, principal: &Principal) -> Self {
        let unique = (random & !CHECK_MASK).max(CHECK_MASK + 1);
        let seed = xxh3_64_with_seed(&cluster.0.to_le_bytes(), unique);
        Self(unique | xxh3_64_with_seed(principal.as_str().as_bytes(), seed) & CHECK_MASK)
    }

    /// Whether [`SessionId::issue`] gives this id to this user. One of 65,536 arbitrary ids passes too.
    #[must_use]
    pub fn is_issued(self, cluster: ClusterId, principal: &Principal) -> bool {
        self == Self::issue(self.0, cluster, principal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_belongs_to_one_user_of_one_cluster() {
        let ann = Principal(Some("ann".into()));
        let id = SessionId::issue(0x0123_4567_89ab_cdef, ClusterId(7), &ann);
        assert_eq!(id.0, 0x0123_4567_89ab_1d1c, "all versions must compute the same id");
        assert!(id.is_issued(ClusterId(7), &ann));
        assert!(!id.is_issued(ClusterId(8), &ann));
        assert!(!id.is_issued(ClusterId(7), &Principal::default()));
        assert!(!(0..=CHECK_MASK).any(|small| SessionId(small).is_issued(ClusterId(7), &ann)));
    }
}
