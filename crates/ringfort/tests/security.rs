//! TLS, users and roles.

use anyhow::Result;
use ringfort_testkit::ServerOptions;
use ringfort_testkit::certificates::CertificateFiles;
use ringfort_testkit::command_line::run_in;
use ringfort_testkit::tls::ClientTls;

use crate::support::{ok, run, start, start_with, write};

#[test]
fn a_node_with_a_certificate_serves_only_tls() -> Result<()> {
    let dir = tempfile::tempdir()?;
    run_in(dir.path(), "certs init a --dir .").exits(0);
    let [ca, cert, key] = ["ca.pem", "a.pem", "a.key"].map(|name| dir.path().join(name));
    let options = ServerOptions::new().client_tls(&ClientTls::new(&ca, None)?);
    let node = start_with(CertificateFiles { ca, cert, key }.serve_clients(options));
    assert_eq!(node.client().put("greeting", b"hello")?.status, 200);
    let get = format!("kv get greeting --timeout 60s --endpoint 127.0.0.1:{}", node.port());
    assert_eq!(run_in(dir.path(), &format!("{get} --ca ca.pem")).exits(0).text(), "hello");
    run_in(dir.path(), &get).exits(3);
    Ok(())
}

#[test]
fn a_user_may_do_only_what_its_role_grants() {
    const ROOT: &str = "--user root --password-file root.password";
    const APP: &str = "--user app --password-file app.password";
    let node = start();
    write(&node, "root.password", "the password of root");
    write(&node, "app.password", "the password of app");
    ok(&node, "auth enable --password-file root.password");
    ok(&node, &format!("auth role add app --read-write app/ {ROOT}"));
    ok(&node, &format!("auth user add app --role app --new-password-file app.password {ROOT}"));
    ok(&node, &format!("kv put app/greeting hello {APP}"));
    assert_eq!(ok(&node, &format!("kv get app/greeting {APP}")), "hello");
    run(&node, &format!("kv put other hello {APP}")).exits(3).says("lacks the permission");
    assert_eq!(node.client().get("/v1/kv/app/greeting").unwrap().status, 401);
}
