//! Entries of revocation lists that webpki alone would skip.

use std::fs;

use anyhow::Result;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    CrlDistributionPoint, CrlIssuingDistributionPoint, DnType, DnValue, IsCa, Issuer, KeyIdMethod,
    KeyPair, RevokedCertParams, SanType, date_time_ymd,
};
use ringfort_server::PeerTlsFiles;
use ringfort_tls::files::read_certificates;
use ringfort_tls::{Authorities, ClientCertificate, FileSetting, ListenerFiles, ServerTrust};
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::UnixTime;

use super::support::*;

type Party = CertifiedIssuer<'static, KeyPair>;

fn params(name: &str, serial: u64) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(serial.into());
    params
}

fn authority(name: &str, serial: u64, issuer: Option<&Party>) -> Party {
    let (mut params, key) = (params(name, serial), KeyPair::generate().unwrap());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    match issuer {
        Some(issuer) => Party::signed_by(params, key, issuer).unwrap(),
        None => Party::self_signed(params, key).unwrap(),
    }
}

/// The certificate of the user and host `ann`.
fn ann(serial: u64, issuer: &Party) -> Party {
    let mut params = params("ann", serial);
    params.subject_alt_names = vec![
        SanType::URI("user:ann".try_into().unwrap()),
        SanType::DnsName("ann".try_into().unwrap()),
    ];
    params.crl_distribution_points = vec![CrlDistributionPoint { uris: vec!["urn:own".into()] }];
    Party::signed_by(params, KeyPair::generate().unwrap(), issuer).unwrap()
}

fn list(issuer: &Issuer<'_, &KeyPair>, serials: &[u64], point: Option<&str>) -> String {
    let this_update = date_time_ymd(2020, 1, 1);
    let entry = |serial: &u64| RevokedCertParams {
        serial_number: (*serial).into(),
        revocation_time: this_update,
        reason_code: None,
        invalidity_date: None,
    };
    let params = CertificateRevocationListParams {
        this_update,
        next_update: date_time_ymd(4000, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: point.map(|uri| CrlIssuingDistributionPoint {
            distribution_point: CrlDistributionPoint { uris: vec![uri.into()] },
            scope: None,
        }),
        revoked_certs: serials.iter().map(entry).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params.signed_by(issuer).unwrap().pem().unwrap()
}

/// Signs with the key of a CA, under any name.
fn signer(name: impl Into<DnValue>, authority: &Party) -> Issuer<'static, &KeyPair> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    Issuer::new(params, authority.key())
}

/// How one chain fares with some files.
struct Outcome {
    as_user: Result<(), String>,
    as_server: Result<(), rustls::Error>,
    warnings: String,
    /// The warnings of a node that has this chain as its own.
    as_own: Result<String, String>,
}

fn judge(cas: &[&Party], lists: &str, chain: &[&Party]) -> Result<Outcome> {
    let setup = Setup::new()?;
    let write = |name: &str, text: &str| {
        let path = setup.files.ca.with_file_name(name);
        fs::write(&path, text).map(|()| path)
    };
    let pem = |all: &[&Party]| all.iter().map(|one| one.pem()).collect::<String>();
    let (ca, crl) = (write("cas", &pem(cas))?, write("crl", lists)?);
    let own = write("own", &(pem(chain) + &chain[0].key().serialize_pem()))?;
    let (chain, now) = (read_certificates(&own)?, UnixTime::now());
    let (cert, key) = (setup.files.cert.clone(), setup.files.key.clone());
    let tls = ListenerFiles { cert, key, ca: Some(ca.clone()), crl: Some(crl.clone()) }.load()?;
    let authorities =
        Authorities::read(&[&FileSetting::new("ca", &ca)], Some(&FileSetting::new("crl", &crl)))?;
    let servers = ServerTrust::with_lists(authorities).map_err(anyhow::Error::msg)?;
    let as_server =
        servers.verify_server_cert(&chain[0], &chain[1..], &"ann".try_into()?, &[], now);
    let as_own = PeerTlsFiles { ca, cert: own.clone(), key: own, crl: Some(crl) }.check(None);
    Ok(Outcome {
        as_user: ClientCertificate::new(&chain, tls.subscribe()).user(now).map(drop),
        as_server: as_server.map(drop),
        warnings: tls.current().findings.warnings.concat(),
        as_own: as_own.map(|found| found.warnings.concat()).map_err(|error| error.to_string()),
    })
}

impl Outcome {
    #[track_caller]
    fn assert_revoked(&self) {
        assert_fails(self.as_user.clone(), "is revoked");
        assert_eq!(self.as_server, Err(rustls::CertificateError::Revoked.into()));
    }

    #[track_caller]
    fn assert_accepted(&self) {
        assert_eq!((&self.as_user, &self.as_server), (&Ok(()), &Ok(())));
    }
}

#[test]
fn a_revoked_ca_in_the_ca_file_vouches_for_nothing() -> Result<()> {
    let root = authority("root", 1, None);
    let team = authority("team", 2, Some(&root));
    let below = authority("below", 3, Some(&team));
    let (of_team, of_below) = (ann(4, &team), ann(5, &below));
    let lists = list(&signer("root", &root), &[2], None);
    for (cas, chain) in [
        (&[&team, &root][..], &[&of_team][..]),
        (&[&team, &root], &[&of_team, &team]),
        (&[&team], &[&of_team]),
        (&[&below, &team, &root], &[&of_below]),
    ] {
        let outcome = judge(cas, &lists, chain)?;
        outcome.assert_revoked();
        assert!(outcome.warnings.contains("revokes the CA \"CN=team\""), "{}", outcome.warnings);
        // Earlier versions started with these files.
        assert!(outcome.as_own.unwrap().contains("security.peer_cert or its CA is revoked"));
    }
    judge(&[&team, &root], &lists, &[&ann(6, &root)])?.assert_accepted();
    Ok(())
}

/// CAs that are made by hand often give the number 1 to the root and to its first certificate.
#[test]
fn an_entry_with_the_serial_number_of_the_root_revokes_only_the_other_certificate() -> Result<()> {
    let root = authority("root", 1, None);
    let lists = list(&signer("root", &root), &[1], None);
    judge(&[&root], &lists, &[&ann(1, &root)])?.assert_revoked();
    let outcome = judge(&[&root], &lists, &[&ann(2, &root)])?;
    outcome.assert_accepted();
    assert!(outcome.warnings.contains("which no list can revoke"), "{}", outcome.warnings);
    Ok(())
}

#[test]
fn an_entry_counts_whatever_the_spelling_of_the_issuer_and_the_distribution_point() -> Result<()> {
    let root = authority("The Root", 1, None);
    let (revoked, valid) = (ann(2, &root), ann(3, &root));
    let own = signer("The Root", &root);
    for lists in [
        list(&signer(DnValue::PrintableString("The Root".try_into()?), &root), &[2], None),
        list(&signer(DnValue::BmpString("The Root".try_into()?), &root), &[2], None),
        list(&signer(" the  ROOT", &root), &[2], None),
        list(&own, &[2], Some("urn:other")),
        list(&own, &[], Some("urn:own")) + &list(&own, &[2], None),
    ] {
        judge(&[&root], &lists, &[&revoked])?.assert_revoked();
        let outcome = judge(&[&root], &lists, &[&valid])?;
        outcome.assert_accepted();
        assert_eq!(outcome.warnings, "");
    }
    Ok(())
}

#[test]
fn a_list_that_matches_no_ca_is_never_silent() -> Result<()> {
    let (root, other) = (authority("root", 1, None), authority("other", 1, None));
    let (team, user) = (authority("team", 2, Some(&root)), ann(3, &root));
    let foreign = list(&signer("other", &other), &[3], None);
    for lists in [&foreign, &list(&signer("ROOT", &other), &[], None)] {
        let outcome = judge(&[&root], lists, &[&user])?;
        assert_fails(outcome.as_user, "has no list in security.client_crl");
        assert!(outcome.warnings.contains("without a list are refused"), "{}", outcome.warnings);
        assert!(outcome.as_own.unwrap().contains("matches no CA in security.peer_ca"));
    }
    let outcome = judge(&[&root], &(foreign + &list(&signer("root", &root), &[], None)), &[&user])?;
    outcome.assert_accepted();
    assert!(outcome.warnings.contains("a list of \"CN=other\""), "{}", outcome.warnings);
    // The list of the CA above: it cannot name any user.
    let outcome = judge(&[&team], &list(&signer("root", &root), &[], None), &[&ann(4, &team)])?;
    outcome.assert_accepted();
    assert!(outcome.warnings.contains("a list of \"CN=root\""), "{}", outcome.warnings);
    // The list of an intermediate CA that only clients send.
    let of_team = list(&signer("team", &team), &[4], None);
    judge(&[&root], &of_team, &[&ann(4, &team), &team])?.assert_revoked();
    judge(&[&root], &of_team, &[&ann(5, &team), &team])?.assert_accepted();
    Ok(())
}

#[test]
fn routers_and_nodes_of_all_versions_compute_the_same_ids() -> Result<()> {
    let (setup, root) = (Setup::new()?, authority("root", 1, None));
    fs::write(&setup.files.ca, root.pem())?;
    let (cert, key) = (setup.files.cert.clone(), setup.files.key.clone());
    let tls = ListenerFiles { cert, key, ca: Some(setup.files.ca.clone()), crl: None }.load()?;
    let certificate = ClientCertificate::new(&[ann(2, &root).der().clone()], tls.subscribe());
    assert!(certificate.user(UnixTime::now()).is_ok());
    let ids: Vec<_> = certificate.path().iter().map(|id| id.0).collect();
    assert_eq!(ids, [0x615b_6645_e6d2_78a1, 0xbb3e_0b6b_73aa_cf68]);
    Ok(())
}

#[test]
fn the_warning_is_in_the_log_the_status_and_a_metric() -> Result<()> {
    let (setup, other) = (Setup::new()?, authority("other", 1, None));
    let crl = setup.files.ca.with_file_name("crl");
    fs::write(&crl, list(&signer("other", &other), &[], None))?;
    let server = setup.options().set("security.client_crl", &crl.to_string_lossy()).start()?;
    await_log(&server, "matches no CA in security.client_ca")?;
    assert!(warnings(&server)?.contains("matches no CA in security.client_ca"));
    let metrics = server.client().get("/metrics")?.text();
    for line in [
        "ringfort_certificate_warnings 2\n",
        "ringfort_certificate_expiry_timestamp_seconds{setting=\"security.client_crl\"} 64060588800\n",
    ] {
        assert!(metrics.contains(line), "{line}");
    }
    fs::write(&crl, setup.authority.revocation_list(&[])?)?;
    await_log(&server, RELOADED)?;
    assert!(!warnings(&server)?.contains("client_crl"));
    Ok(())
}
