//! Files as people save them, and files that cannot be used.

use std::fs;

use anyhow::{Result, ensure};
use rcgen::{ExtendedKeyUsagePurpose, date_time_ymd};
use ringfort_testkit::certificates::CertificateParams;
use ringfort_tls::files::{read_certificates, read_key, read_revocation_lists};

use super::support::*;

#[test]
fn the_encoding_of_a_file_does_not_matter() -> Result<()> {
    let setup = Setup::new()?;
    let (chain, key) = (read_certificates(&setup.files.cert)?, read_key(&setup.files.key)?);
    let both = fs::read_to_string(&setup.files.key)? + &fs::read_to_string(&setup.files.cert)?;
    let path = setup.files.ca.with_file_name("saved");
    for bytes in [
        format!("\u{feff}{}", both.replace('\n', "\r\n")).into_bytes(),
        format!("\u{feff}{both}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        both.replace('\n', " \n    ").into_bytes(),
        both.replace("-\n-", "--").trim().into(),
        format!("0 s:Müller\n{both}").into_bytes(),
    ] {
        fs::write(&path, bytes)?;
        ensure!(read_certificates(&path)? == chain && read_key(&path)? == key);
    }
    fs::write(&path, [b"\n0 s:M\xfcller\n", both.as_bytes()].concat())?;
    assert_fails(read_certificates(&path), "its line 2 is neither UTF-8 nor UTF-16");
    fs::write(&path, &chain[0])?;
    ensure!(read_certificates(&path)? == chain);
    assert_fails(read_key(&path), "contains no private key");
    fs::write(&path, key.secret_der())?;
    ensure!(read_key(&path)? == key);
    assert_fails(read_certificates(&path), "contains no certificate");
    Ok(())
}

#[test]
fn a_start_names_the_setting_the_file_and_the_cause() -> Result<()> {
    let setup = Setup::new()?;
    let path = setup.files.ca.with_file_name("bad");
    let signed = |change: fn(&mut CertificateParams)| -> Result<Vec<u8>> {
        Ok(fs::read(setup.authority.sign(Vec::new(), change)?.cert)?)
    };
    let for_clients =
        signed(|p| p.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth])?;
    let (key, list) =
        (fs::read_to_string(&setup.files.key)?, setup.authority.revocation_list(&[])?);
    fs::write(&path, &list)?;
    let mut damaged = read_revocation_lists(&path)?[0].to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    for (setting, content, why) in [
        ("client_key", key.replace("PRIVATE", "ENCRYPTED PRIVATE").into(), "is encrypted"),
        ("client_key", key.replace('\n', " ").into(), "a PEM section"),
        ("client_key", b"\x30\x82\x04\x00\x02\x01\x03\x30".to_vec(), "PKCS#12"),
        ("client_cert", signed(|_| {})?, "belongs to another certificate"),
        ("client_cert", signed(|p| p.not_after = date_time_ymd(2021, 1, 1))?, "expired on"),
        ("client_cert", signed(|p| p.not_before = date_time_ymd(3000, 1, 1))?, "is valid from"),
        ("client_cert", for_clients, "serverAuth"),
        ("client_ca", vec![b' '; 9 << 20], "larger than 8 MiB"),
        ("client_crl", Vec::new(), "contains no revocation list"),
        ("client_crl", list.repeat(2).into(), "two lists"),
        ("client_crl", damaged, "did not sign the list"),
    ] {
        fs::write(&path, content)?;
        let (setting, path) = (format!("security.{setting}"), path.to_string_lossy());
        let mut server = setup.options().set(&setting, &path).prepare()?;
        server.spawn()?;
        ensure!(server.wait()?.code() == Some(2), "{why}");
        let log = server.log_text();
        ensure!(log.contains(&format!("{setting}: {path}")) && log.contains(why), "{why}: {log}");
        ensure!(!key.lines().any(|line| log.contains(line)), "{log}");
    }
    Ok(())
}
