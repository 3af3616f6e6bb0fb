//! Whether this node and another one reach each other, from the failure detector and the connection.

use ringfort_types::{Monotonic, NodeNumber};

use crate::control::{ControlPlane, DEAD_AFTER, Verdict};
use crate::links::Obstacle;

/// How this node and another one reach each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// The two nodes reach each other directly, in both directions.
    Direct,
    /// The other node accepts connections, and has never sent anything.
    Unanswered,
    /// The other node's frames arrive, but this node has not been able to connect to the other node for a while.
    OneWay,
    /// The two nodes reach each other only through other nodes.
    Indirect,
    /// A process answers at the other node's address, but the connections to it fail.
    Blocked(Obstacle),
    /// The two nodes do not reach each other at all.
    Lost,
}

impl Contact {
    /// `link`: whether the connection to the node is up, if one was tried. `broken`: since when it is not.
    pub fn of(
        now: Monotonic,
        control: &ControlPlane,
        node: NodeNumber,
        (link, broken): (Option<bool>, Option<Monotonic>),
    ) -> Self {
        let heard = control.heard(node);
        let is_heard = heard.is_some_and(|at| now.since(at) < DEAD_AFTER);
        // Until then, the node may have died without the failure detector knowing it.
        let stays_broken = broken.is_some_and(|since| now.since(since) >= DEAD_AFTER);
        match (link, control.verdict(node)) {
            (None | Some(true), _) if is_heard => Self::Direct,
            _ if is_heard && stays_broken => Self::OneWay,
            (Some(true), _) if heard.is_none() => Self::Unanswered,
            (_, Some((Verdict::Alive, _))) if link != Some(false) || stays_broken => Self::Indirect,
            _ => Self::Lost,
        }
    }

    /// Names the obstacle, if there is one and no frames pass.
    #[must_use]
    pub fn explained_by(self, obstacle: Option<Obstacle>) -> Self {
        obstacle
            .filter(|_| matches!(self, Self::Lost | Self::Unanswered))
            .map_or(self, Self::Blocked)
    }
}
