//! What the dates of a node's certificates mean for the node.

use std::path::Path;
use std::sync::Arc;

use ringfort_cluster::CertificateFault;
use ringfort_listener::certificates::Certificates;
use ringfort_tls::files::read_certificates;
use ringfort_tls::{Expiry, FileSetting, Findings, Lapse, Reloadable, SettingError};
use rustls::pki_types::UnixTime;

/// What is wrong with the certificates that the node shows to other nodes and to clients.
pub(crate) fn fault(certificates: &Certificates) -> Option<CertificateFault> {
    Some(match certificates.findings().validity.lapse(UnixTime::now())? {
        Lapse::Expired => CertificateFault::Expired,
        Lapse::NotYetValid => CertificateFault::NotYetValid,
        Lapse::InvalidForClients => CertificateFault::InvalidForClients,
        Lapse::AuthorityExpired => CertificateFault::AuthorityExpired,
    })
}

/// Follows the expiry of the certificate for the other cluster of a mirror. A primary needs that certificate only after a switchover.
pub(crate) fn follow_mirror(path: &Path, certificates: &Certificates) {
    let file = FileSetting::new("mirror.cert", path);
    let files = Reloadable::<_, SettingError>::new(vec![file.clone()], move || {
        // The mirror's link reports a file that cannot be used, and the node runs without it.
        let chain = file.read(read_certificates).unwrap_or_default();
        let expiries = Vec::from_iter(Expiry::of(file.setting, &chain));
        Ok(Findings { expiries, ..Findings::default() })
    });
    if let Ok(files) = files {
        certificates.add(Some("mirror"), Arc::new(files), |findings| findings);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{
        BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd,
    };
    use ringfort_tls::Validity;
    use rustls::pki_types::CertificateDer;

    use super::*;

    /// A certificate that is valid from 2010 to the beginning of this year.
    fn certificate(subject: &str, issuer: &str, until: i32) -> CertificateDer<'static> {
        let params = |name: &str| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            (params.not_before, params.not_after) =
                (date_time_ymd(2010, 1, 1), date_time_ymd(until, 1, 1));
            params
        };
        let issuer = Issuer::new(params(issuer), KeyPair::generate().unwrap());
        params(subject).signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap().into()
    }

    /// The lapse in the middle of a year, for the last years of a node's certificate, of its intermediate CA and of the root.
    fn lapse([node, intermediate, root]: [i32; 3], year: u64) -> Option<Lapse> {
        let chain = [
            certificate("node", "middle", node),
            certificate("middle", "root", intermediate),
            certificate("unused", "root", 2011),
        ];
        let authorities = [
            certificate("old", "old", 2011),
            certificate("root", "root", 2011),
            certificate("root", "root", root),
        ];
        let now =
            UnixTime::since_unix_epoch(Duration::from_hours(((year - 1970) * 365 + 180) * 24));
        Validity::for_nodes(&chain, &authorities).lapse(now)
    }

    #[test]
    fn only_the_certificates_on_the_way_to_the_authority_count() {
        assert_eq!(lapse([2030; 3], 2020), None);
        assert_eq!(lapse([2030; 3], 2009), Some(Lapse::NotYetValid));
        assert_eq!(lapse([2020, 2030, 2030], 2020), Some(Lapse::Expired));
        assert_eq!(lapse([2030, 2020, 2030], 2020), Some(Lapse::Expired));
        assert_eq!(lapse([2030, 2030, 2020], 2020), Some(Lapse::AuthorityExpired));
        assert_eq!(lapse([2020; 3], 2020), Some(Lapse::Expired));
    }
}
