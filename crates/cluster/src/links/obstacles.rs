//! Why the connections to a node fail although a process answers at its address. Such a node is not down.

use std::time::Duration;

use ringfort_types::Monotonic;

/// A refused certificate counts for this long. The host dials again within a few seconds.
const REFUSAL_KEPT: Duration = Duration::from_secs(10);
/// A lost large probe counts for this long, which covers a new connection until its first large packet.
const LARGE_LOSS_KEPT: Duration = Duration::from_secs(30);
/// This many large probes have to be lost in a row. Random loss, or a busy machine, can delay a single probe.
const LARGE_LOSSES_MIN: u8 = 3;

/// What keeps this node from talking to a process that runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// This node refuses the other node's certificate.
    OtherCertificate(Flaw),
    /// The other node refuses this node's certificate.
    OwnCertificate(Flaw),
    /// Small packets arrive, and large packets do not.
    LargePackets,
}

/// Why a certificate is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// The certificate, or one of its intermediate CAs, has expired or is not valid yet.
    OutOfDate,
    Revoked,
    UnknownAuthority,
}

/// How a direct dial of a member has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DialOutcome {
    /// The handshake has succeeded, which needs only small packets.
    Connected,
    /// A large probe has arrived too.
    CarriedLargePackets,
    Blocked(Obstacle),
    /// The dial has failed for any other reason.
    Failed,
}

impl Obstacle {
    /// What removes the obstacle.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            Self::OtherCertificate(flaw) | Self::OwnCertificate(flaw) => flaw.remedy(),
            Self::LargePackets => {
                "lower the MTU of the hosts to that of the network between them, or raise the MTU of that network"
            }
        }
    }

    /// The obstacle in words, where "it" is the other node.
    pub(crate) fn describe(self) -> String {
        match self {
            Self::OtherCertificate(flaw) => format!("its certificate {}", flaw.describe()),
            Self::OwnCertificate(flaw) => {
                format!("it finds that this node's certificate {}", flaw.describe())
            }
            Self::LargePackets => "large packets do not reach it".to_owned(),
        }
    }
}

impl Flaw {
    /// The rest of a sentence about the certificate.
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::OutOfDate => "has expired or is not valid yet",
            Self::Revoked => "is revoked",
            Self::UnknownAuthority => "is not from a trusted CA",
        }
    }

    pub(crate) fn remedy(self) -> &'static str {
        match self {
            Self::OutOfDate => {
                "renew the expired certificates, as with `ringfort certs issue NODE`, or correct a wrong clock. Nodes load new files without a restart or a majority. If the Helm chart issues the certificates, delete all affected pods together"
            }
            Self::Revoked => {
                "replace the revoked certificate, as with `ringfort certs issue NODE`, or remove its node from the cluster"
            }
            Self::UnknownAuthority => {
                "if a process of another cluster has taken the address, stop that process. Otherwise put the CAs of all nodes into security.peer_ca on every node, or replace the certificate. Nodes load new files without a restart or a majority"
            }
        }
    }
}

/// What the recent dials of one node have found.
#[derive(Debug, Default)]
pub(super) struct Obstacles {
    refusal: Option<(Obstacle, Monotonic)>,
    /// The number of large probes that were lost in a row, and when the last one was.
    large_losses: (u8, Monotonic),
}

impl Obstacles {
    pub(super) fn handle(&mut self, now: Monotonic, outcome: DialOutcome) {
        self.refusal = None;
        match outcome {
            DialOutcome::Connected => {}
            DialOutcome::CarriedLargePackets | DialOutcome::Failed => self.large_losses.0 = 0,
            DialOutcome::Blocked(Obstacle::LargePackets) => {
                self.large_losses = (self.recent_large_losses(now).saturating_add(1), now);
            }
            DialOutcome::Blocked(refusal) => self.refusal = Some((refusal, now)),
        }
    }

    pub(super) fn present(&self, now: Monotonic) -> Option<Obstacle> {
        let refusal = self.refusal.filter(|(_, at)| now.since(*at) < REFUSAL_KEPT);
        let loses_large = self.recent_large_losses(now) >= LARGE_LOSSES_MIN;
        refusal.map(|(refusal, _)| refusal).or(loses_large.then_some(Obstacle::LargePackets))
    }

    /// Why the node cannot be reached, if that is known already. One lost large probe is enough then, because its hello was answered.
    pub(super) fn cause_of_silence(&self, now: Monotonic) -> Option<Obstacle> {
        self.present(now).or((self.recent_large_losses(now) > 0).then_some(Obstacle::LargePackets))
    }

    fn recent_large_losses(&self, now: Monotonic) -> u8 {
        let (count, at) = self.large_losses;
        if now.since(at) < LARGE_LOSS_KEPT { count } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::DialOutcome::{Blocked, CarriedLargePackets, Connected, Failed};
    use super::*;

    /// The obstacle some seconds after these dials.
    fn after(outcomes: &[DialOutcome], seconds: u64) -> Option<Obstacle> {
        let mut obstacles = Obstacles::default();
        for outcome in outcomes {
            obstacles.handle(Monotonic(0), *outcome);
        }
        obstacles.present(Monotonic(0) + Duration::from_secs(seconds))
    }

    #[test]
    fn a_refused_certificate_counts_until_a_dial_ends_otherwise() {
        let expired = Obstacle::OtherCertificate(Flaw::OutOfDate);
        assert_eq!([9, 10].map(|at| after(&[Blocked(expired)], at)), [Some(expired), None]);
        assert_eq!([Connected, Failed].map(|next| after(&[Blocked(expired), next], 0)), [None; 2]);
    }

    #[test]
    fn only_large_probes_that_are_lost_in_a_row_show_a_wrong_mtu() {
        let (lost, found) = (Blocked(Obstacle::LargePackets), Some(Obstacle::LargePackets));
        assert_eq!([29, 30].map(|at| after(&[lost, lost, Connected, lost], at)), [found, None]);
        assert_eq!(after(&[lost, lost, CarriedLargePackets, lost], 0), None);
        assert_eq!(after(&[lost, lost, lost, Failed], 0), None);
    }

    #[test]
    fn a_node_that_has_answered_the_last_hello_is_not_taken_for_down() {
        let (mut obstacles, now) = (Obstacles::default(), Monotonic(0));
        obstacles.handle(now, Blocked(Obstacle::LargePackets));
        assert_eq!(obstacles.cause_of_silence(now), Some(Obstacle::LargePackets));
        obstacles.handle(now, Failed);
        assert_eq!(obstacles.cause_of_silence(now), None);
    }
}
