//! The settings of `[security]`, as `check-config` sees them. No address is bound.

use std::path::Path;

use ringfort_testkit::certificates::Authority;
use ringfort_testkit::command_line::{Ran, command, finish};
use serde_json::json;

const JWT: &str = "jwt_issuer = 'i'\njwt_audience = 'a'\n";

/// Checks a file with these lines below `[security]`. Paths are relative to the directory, which is also the data directory.
fn check(dir: &Path, lines: &str, variables: &[(&str, &str)]) -> Ran {
    let file = format!("[node]\ndata_dir = '.'\n[security]\n{lines}\n");
    std::fs::write(dir.join("r.toml"), file).unwrap();
    let mut command = command(&["check-config", "r.toml", "-o", "json"]);
    command.current_dir(dir).envs(variables.iter().copied());
    finish(command, b"")
}

#[test]
fn another_address_than_loopback_needs_tls_and_authentication() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new().unwrap());
    let files = authority.sign_server().unwrap();
    std::fs::write(dir.path().join("password"), "correct horse\r\n").unwrap();
    let tls = format!("client_cert = {:?}\nclient_key = {:?}\n", files.cert, files.key);
    let auth = "root_password_file = 'password'\n";
    let exposed =
        |lines: &str| check(dir.path(), lines, &[("RINGFORT_LISTEN__CLIENT", "192.0.2.1:7400")]);
    for (lines, expected) in [("", [true, true]), (auth, [true, false]), (&tls, [false, true])] {
        let ran = exposed(lines).exits(2);
        let named = ["client_cert", "root_password_file"].map(|name| ran.text().contains(name));
        assert_eq!(named, expected, "{}", ran.text());
    }
    exposed(&format!("{tls}{auth}")).exits(0);
    exposed("insecure = true").exits(0);
    std::fs::write(dir.path().join("auth.on"), "").unwrap();
    exposed(&tls).exits(0);
    exposed("").exits(2);
}

#[test]
fn wrong_settings_are_named_without_their_secrets() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("two"), "secret\nsecret\n").unwrap();
    for (lines, expected) in [
        ("client_cert = 'x'", "needs security.client_key"),
        ("client_key = 'x'", "needs security.client_cert"),
        ("client_ca = 'x'", "needs security.client_cert"),
        ("client_crl = 'x'", "needs security.client_ca"),
        ("peer_crl = 'x'", "needs security.peer_ca"),
        ("client_cert = '.'\nclient_key = '.'", "not a regular file"),
        ("root_password_file = 'two'", "two has more than one line"),
        ("root_password_file = 'x'", "x cannot be read"),
        ("token_ttl = '25h'", "a duration from 1s"),
        ("auth_staleness = '2s'", "a duration from 3s"),
        ("jwks_refresh = '999ms'", "a duration from 1s"),
        ("jwks_file = 'two'", "two is not a JWKS"),
        ("jwks_file = 'x'\njwks_url = 'https://a.example'", "set one of them"),
        ("jwks_url = 'https://a.example'\njwt_issuer = 'i'", "security.jwt_audience"),
        ("jwks_url = 'http://localhost.example'", "only on loopback"),
        ("jwks_url = 'https://u:secret@a.example'", "a user or a password"),
        (JWT, "has no effect without"),
        ("jwt_algorithms = ['HS256']", "must be one of"),
        ("jwt_algorithms = []", "at least one"),
        ("allowed_origins = ['*']", "must not contain *"),
        ("allowed_origins = ['null']", "must be a URL"),
        ("allowed_origins = ['https://a.example/app']", "has no path"),
    ] {
        let ran = check(dir.path(), lines, &[]).exits(2);
        assert!(ran.text().contains(expected) && !ran.text().contains("secret"), "{}", ran.text());
    }
}

#[test]
fn values_are_normalised_and_variables_of_clients_are_ignored() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("password"), "correct horse").unwrap();
    let names = ["USER", "PASSWORD_FILE", "TOKEN_FILE", "CA", "CERT", "KEY", "PROFILE"];
    let names = names.map(|name| format!("RINGFORT_{name}"));
    let mut variables: Vec<_> = names.iter().map(|name| (name.as_str(), "absent")).collect();
    variables.extend([
        ("RINGFORT_SECURITY__ROOT_PASSWORD_FILE", "password"),
        ("RINGFORT_SECURITY__JWKS_URL", "HTTP://[::1]:8080/Keys?v=1"),
        ("RINGFORT_SECURITY__JWT_ALGORITHMS", "eddsa, PS512"),
        ("RINGFORT_SECURITY__ALLOWED_ORIGINS", "HTTPS://App.Example:443/,http://[0::1]:443"),
    ]);
    let document = check(dir.path(), JWT, &variables).exits(0).json();
    for (name, expected) in [
        ("root_password_file", json!("password")),
        ("jwks_url", json!("http://[::1]:8080/Keys?v=1")),
        ("jwt_algorithms", json!(["EdDSA", "PS512"])),
        ("allowed_origins", json!(["https://app.example", "http://[::1]:443"])),
    ] {
        assert_eq!(document["settings"][format!("security.{name}")]["value"], expected);
    }
}

#[test]
fn files_that_do_less_than_they_seem_to_cause_warnings() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new().unwrap());
    let files = authority.sign(Vec::new(), |_| {}).unwrap();
    let foreign = Authority::new().unwrap().revocation_list(&[]).unwrap();
    std::fs::write(dir.path().join("crl"), foreign).unwrap();
    let weak = json!({"keys": [{"kty": "RSA", "kid": "old", "n": "AQAB", "e": "AQAB"}]});
    std::fs::write(dir.path().join("keys"), weak.to_string()).unwrap();
    let tls = format!(
        "client_cert = {:?}\nclient_key = {:?}\nclient_ca = {:?}\n",
        files.cert, files.key, files.ca
    );
    let lines = format!("{tls}{JWT}client_crl = 'crl'\njwks_file = 'keys'");
    let warnings = check(dir.path(), &lines, &[]).exits(0).json()["warnings"].to_string();
    for expected in ["matches no CA", "client_cert names no host", "a modulus of 17 bits"] {
        assert!(warnings.contains(expected), "{expected}: {warnings}");
    }
    std::fs::write(dir.path().join("r.toml"), format!("[security]\n{tls}")).unwrap();
    let mut of_router = command(&["check-config", "r.toml", "--router"]);
    of_router.current_dir(dir.path());
    finish(of_router, b"").exits(0).says("warning: security.client_crl is not set");
}
