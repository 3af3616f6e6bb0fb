//! Decides whether the calls of another cluster show that this node is that cluster's member, and has lost its data directory.
//!
//! A cluster at a reused address gets the same calls, so a call alone is no proof (RFD 20).

use std::time::Duration;

use ringfort_types::{ClusterId, NodeId, NodeNumber};

const GENERATED_PREFIX: &str = "node-";
const GENERATED_DIGITS: usize = 12;
/// Members call every two seconds, so a member that runs finds an emptied node well within this time.
const NEW_FOR: Duration = Duration::from_secs(600);

/// The text of an id for a node without the setting `node.id`.
#[must_use]
pub fn generated_id(random: u64) -> String {
    format!("{GENERATED_PREFIX}{:0GENERATED_DIGITS$x}", random >> 16)
}

fn is_generated(id: &NodeId) -> bool {
    id.as_str().strip_prefix(GENERATED_PREFIX).is_some_and(|digits| {
        digits.len() == GENERATED_DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
    })
}

/// A node of another cluster expects a member at this node's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignCall {
    pub cluster: ClusterId,
    pub caller: NodeNumber,
    pub expected: NodeId,
}

/// A node that has founded its cluster alone, and never had another member.
#[derive(Clone, Copy, Debug)]
pub struct LoneFounder<'a> {
    pub id: &'a NodeId,
    /// Whether the node still has the address at which it founded its cluster.
    pub is_at_first_address: bool,
    /// The age of its cluster, if that is known.
    pub age: Option<Duration>,
}

impl LoneFounder<'_> {
    /// Whether this node is most probably the expected member. `previous` is the call before this one.
    ///
    /// With the same configuration, an emptied node has its former id, or both ids are generated. Generated ids prove nothing, so the
    /// node must also have founded its cluster in the member's place, and must be new or be called by two members.
    #[must_use]
    pub fn is_emptied_member(&self, call: &ForeignCall, previous: Option<&ForeignCall>) -> bool {
        let is_seconded = previous.is_some_and(|it| {
            it.cluster == call.cluster && it.expected == call.expected && it.caller != call.caller
        });
        let is_new = self.age.is_some_and(|age| age < NEW_FOR);
        let are_generated = is_generated(self.id) && is_generated(&call.expected);
        *self.id == call.expected
            || are_generated && self.is_at_first_address && (is_new || is_seconded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_stops_only_a_node_that_can_be_the_expected_member() {
        let [old, new] = [1 << 20, u64::MAX].map(generated_id);
        let (old, new) = (old.as_str(), new.as_str());
        for (title, own, expected, is_at_first_address, age_s, previous, stops) in [
            ("the same id", "a", "a", false, 9_999, None, true),
            ("another id", "a", "b", true, 1, Some((7, 2)), false),
            ("only this node has an id", "a", old, true, 1, Some((7, 2)), false),
            ("only the member has an id", new, "a", true, 1, Some((7, 2)), false),
            ("a new node without an id", new, old, true, 1, None, true),
            ("it has moved to the address", new, old, false, 1, Some((7, 2)), false),
            ("one stray node calls an old cluster", new, old, true, 9_999, Some((7, 1)), false),
            ("stray nodes of two clusters", new, old, true, 9_999, Some((8, 2)), false),
            ("two members return after a long time", new, old, true, 9_999, Some((7, 2)), true),
        ] {
            let call = |(cluster, caller)| ForeignCall {
                cluster: ClusterId(cluster),
                caller: NodeNumber(caller),
                expected: NodeId::parse(expected).unwrap(),
            };
            let (id, age) = (&NodeId::parse(own).unwrap(), Some(Duration::from_secs(age_s)));
            let node = LoneFounder { id, is_at_first_address, age };
            let found = node.is_emptied_member(&call((7, 1)), previous.map(call).as_ref());
            assert_eq!(found, stops, "{title}");
        }
    }
}
