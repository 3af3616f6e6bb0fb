//! The problems with certificates: what a node finds in its own files, and what its dials find.

use ringfort_proto::peer;
use ringfort_status::{ProblemKind, ProblemView};

use crate::links::Flaw;

/// Why a certificate that a node has in use is invalid by that node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateFault {
    /// The certificate for other nodes, or one of its intermediate CAs, has expired.
    Expired,
    /// One of them is not valid yet.
    NotYetValid,
    /// The certificate for clients, or its intermediate CA, has expired or is not valid yet.
    InvalidForClients,
    /// The CA of the certificate for other nodes has expired. Nodes still accept that CA.
    AuthorityExpired,
}

const ON_WIRE: [(CertificateFault, peer::CertificateFault); 4] = [
    (CertificateFault::Expired, peer::CertificateFault::Expired),
    (CertificateFault::NotYetValid, peer::CertificateFault::NotYetValid),
    (CertificateFault::InvalidForClients, peer::CertificateFault::InvalidForClients),
    (CertificateFault::AuthorityExpired, peer::CertificateFault::AuthorityExpired),
];

impl CertificateFault {
    pub(crate) fn prevents_start(self) -> bool {
        self != Self::AuthorityExpired
    }

    pub(crate) fn problem(self) -> ProblemView {
        let renew = Flaw::OutOfDate.remedy();
        problem(match self {
            Self::Expired => format!(
                "a certificate in its security.peer_cert has expired, so it can neither restart nor make new connections to other nodes: {renew}"
            ),
            Self::NotYetValid => "a certificate in its security.peer_cert is not valid yet by its clock, so it cannot restart: correct its clock, or wait".to_owned(),
            Self::InvalidForClients => format!(
                "a certificate in its security.client_cert has expired or is not valid yet, so clients, routers and mirrors cannot connect to it: {renew}"
            ),
            Self::AuthorityExpired => "the CA of its certificate in security.peer_ca has expired, which nodes tolerate and most other programs refuse: replace the CA, with the steps of \"Change the CA\" in the manual".to_owned(),
        })
    }

    pub(super) fn to_wire(self) -> peer::CertificateFault {
        ON_WIRE.iter().find(|(own, _)| *own == self).map_or_default(|(_, wire)| *wire)
    }

    pub(super) fn from_wire(fault: peer::CertificateFault) -> Option<Self> {
        ON_WIRE.iter().find(|(_, wire)| *wire == fault).map(|(own, _)| *own)
    }
}

/// The problem of a node whose certificate another node refuses.
pub(crate) fn refused_certificate(by: &str, flaw: Flaw) -> ProblemView {
    let (flaw, remedy) = (flaw.describe(), flaw.remedy());
    problem(format!("node {by} refuses its security.peer_cert, which {flaw}: {remedy}"))
}

fn problem(detail: String) -> ProblemView {
    ProblemView { kind: ProblemKind::Certificate, detail, grave: true, ..ProblemView::default() }
}
