//! Certificates as `openssl req -x509` makes them: self-signed, and marked as a CA.

use std::fs;

use anyhow::Result;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    date_time_ymd,
};
use ringfort_tls::{ListenerFiles, ServerTrust, explain};
use rustls::RootCertStore;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::UnixTime;

use super::support::*;

fn self_signed(change: fn(&mut CertificateParams)) -> (Certificate, KeyPair) {
    let mut params = CertificateParams::new(["db".to_owned(), "127.0.0.1".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    (params.self_signed(&key).unwrap(), key)
}

fn verify(trusted: &Certificate, shown: &Certificate, name: &'static str) -> Result<(), String> {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.der().clone()).unwrap();
    let trust = ServerTrust::new(roots, vec![trusted.der().clone()])?;
    let name = name.try_into().unwrap();
    let verified = trust.verify_server_cert(shown.der(), &[], &name, &[], UnixTime::now());
    verified.map(drop).map_err(|error| explain::error(&error))
}

#[test]
fn it_is_trusted_only_as_itself_for_its_names_time_and_usage() {
    let (own, other) = (self_signed(|_| {}).0, self_signed(|_| {}).0);
    assert_eq!(verify(&own, &own, "db"), Ok(()));
    assert_fails(verify(&own, &own, "web"), "is not for web, but for [db, 127.0.0.1]");
    assert_fails(verify(&own, &other, "db"), "is marked as a CA");
    for (own, why) in [
        (self_signed(|p| p.not_after = date_time_ymd(2021, 1, 1)), "has expired"),
        (self_signed(|p| p.not_before = date_time_ymd(3000, 1, 1)), "is not valid yet"),
        (self_signed(|p| p.subject_alt_names.clear()), "it names no host"),
        (
            self_signed(|p| p.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]),
            "extended key usage",
        ),
    ] {
        assert_fails(verify(&own.0, &own.0, "db"), why);
    }
}

#[test]
fn what_clients_would_refuse_causes_a_warning_with_the_cure() -> Result<()> {
    let setup = Setup::new()?;
    let warnings = |cert, key| {
        let tls = ListenerFiles { cert, key, ca: None, crl: None }.load()?;
        anyhow::Ok(tls.current().findings.warnings.concat())
    };
    let of_self_signed = |(own, key): (Certificate, KeyPair)| {
        fs::write(&setup.files.cert, own.pem() + &key.serialize_pem())?;
        warnings(setup.files.cert.clone(), setup.files.cert.clone())
    };
    assert_eq!(of_self_signed(self_signed(|_| {}))?, "");
    assert!(
        of_self_signed(self_signed(|p| p.subject_alt_names.clear()))?
            .contains("subjectAltName=DNS:")
    );
    let marked = setup
        .authority
        .sign(Vec::new(), |p| p.is_ca = IsCa::Ca(BasicConstraints::Unconstrained))?;
    assert!(warnings(marked.cert, marked.key)?.contains("CA:FALSE"));
    Ok(())
}
