//! Commands against a real server with TLS and authentication.

mod every_command;
mod quotas;
mod write_only;

use std::time::Duration;

use ringfort_testkit::command_line::{Ran, executable, run_in};
use ringfort_testkit::{Server, ServerOptions, wait_until};
use tempfile::TempDir;

const ROOT: &str = "--user root --password-file password";
const APP: &str = "--user app --password-file password";
const BENCH: &str = "bench --requests 20 --keys 5 --connections 2 --warmup 0ms";
const TIMEOUT: Duration = Duration::from_secs(60);

/// A node with the certificates of `ringfort certs`.
struct Secured {
    server: Server,
    home: TempDir,
}

impl Secured {
    fn with_tls() -> Self {
        let home = tempfile::tempdir().unwrap();
        run_in(home.path(), "certs init a --user admin --user app --dir .").exits(0);
        std::fs::write(home.path().join("password"), "a long pässword\n").unwrap();
        let mut options = ServerOptions::new().binary(executable()).set("node.id", "a");
        for (key, file) in
            [("cert", "a.pem"), ("key", "a.key"), ("ca", "ca.pem"), ("crl", "ca.crl")]
        {
            options = options
                .set(&format!("security.client_{key}"), home.path().join(file).to_str().unwrap());
        }
        let mut secured = Self { server: options.prepare().unwrap(), home };
        secured.server.spawn().unwrap();
        secured.await_exit("health", 0);
        secured
    }

    fn with_authentication() -> Self {
        let secured = Self::with_tls();
        secured.run("", "auth enable --password-file password").exits(0);
        secured
    }

    fn run(&self, credentials: &str, line: &str) -> Ran {
        let port = self.server.port();
        // What follows `--` belongs to the command of `lock`.
        let (line, rest) = line.split_at(line.find(" -- ").unwrap_or(line.len()));
        run_in(
            self.home.path(),
            &format!("{line} {credentials} --ca ca.pem --endpoint 127.0.0.1:{port}{rest}"),
        )
    }

    fn await_exit(&self, line: &str, code: i32) -> Ran {
        let ran = wait_until(line, TIMEOUT, || {
            Ok(Some(self.run("", line)).filter(|ran| ran.code == code))
        });
        ran.unwrap_or_else(|_| panic!("{:?}\n{}", self.run("", line), self.server.log_text()))
    }

    /// Adds a user. Returns the flags for its password, token and certificate.
    fn add_user(&self, name: &str, flags: &str) -> [String; 3] {
        self.run(ROOT, &format!("auth user add {name} {flags} --new-password-file password"))
            .exits(0);
        let password = format!("--user {name} --password-file password");
        let token = self.run(&password, "auth token").exits(0).stdout;
        std::fs::write(self.home.path().join(name), token).unwrap();
        [
            password,
            format!("--token-file {name}"),
            format!("--cert users/{name}.pem --key users/{name}.key"),
        ]
    }
}

#[test]
fn tls_serves_commands_until_the_certificate_is_revoked() {
    let secured = Secured::with_tls();
    let home = secured.home.path();
    for flags in ["--route", "--value-bytes 500000"] {
        let report = secured.run("", &format!("{BENCH} {flags} -o json")).exits(0).json();
        assert!(report["server"]["syncs_per_second"].is_number(), "{report}");
    }
    let plain = format!("kv put k v --endpoint http://127.0.0.1:{}", secured.server.port());
    run_in(home, &plain).exits(3).says("https");
    let put = "kv put k v --cert users/app.pem --key users/app.key";
    secured.run("", put).exits(0);
    run_in(home, "certs revoke users/app.pem --dir .").exits(0);
    secured.await_exit(put, 3).says("revoked");
}

#[test]
fn a_lock_needs_read_and_write_on_its_key_and_nothing_else() {
    let secured = Secured::with_authentication();
    secured.run(ROOT, "auth role add app --read-write locks/ --read r/ --write w/").exits(0);
    secured.add_user("app", "--role app");
    secured.run(APP, "lock locks/a -- true").exits(0);
    secured.run(APP, "lock r/a -- true").exits(3).says("write");
    secured.run(APP, "lock w/a -- true").exits(3).says("read");
}

#[test]
fn grants_on_keys_are_enough_for_kv_and_bench_until_the_user_is_removed() {
    let secured = Secured::with_authentication();
    secured.run(ROOT, "auth role add app --read-write app/ --read-write _bench:").exits(0);
    secured.run(ROOT, "kv put other v").exits(0);
    let logins = secured.add_user("app", "--role app");
    for (login, kind) in logins.iter().zip(["password", "token", "certificate"]) {
        assert_eq!(secured.run(login, "auth whoami -o json").exits(0).json()["kind"], kind);
        secured.run(login, "kv put app/k v").exits(0);
        assert_eq!(secured.run(login, "kv scan").exits(0).text(), "app/k\tv\n");
        for line in ["kv get app/k", "kv del app/k", BENCH, &format!("{BENCH} --route")] {
            secured.run(login, line).exits(0);
        }
        secured.run(login, "kv get other").exits(3).says("auth whoami");
    }
    secured.run(ROOT, "auth user remove app --yes").exits(0).says("active on a");
    for login in &logins {
        secured.run(login, "kv get app/k").exits(3);
    }
}

#[test]
fn a_token_outlives_a_rotation_but_not_its_key() {
    let secured = Secured::with_authentication();
    let [_, token, _] = secured.add_user("app", "");
    let keys = secured.run(ROOT, "auth key list -o json").exits(0).json();
    secured.run(ROOT, "auth key rotate").exits(0);
    secured.run(&token, "auth whoami").exits(0);
    for key in keys["keys"].as_array().unwrap() {
        secured.run(ROOT, &format!("auth key remove {} --yes", key["id"])).exits(0);
    }
    secured.run(&token, "auth whoami").exits(3);
    secured.run(APP, "auth token").exits(0);
}

#[test]
fn the_owner_of_a_stopped_node_resets_the_root_password() {
    let mut secured = Secured::with_authentication();
    let home = secured.home.path().to_owned();
    std::fs::write(home.join("new"), "another").unwrap();
    let reset = "auth reset-root --password-file new --data-dir";
    run_in(&home, &format!("{reset} .")).exits(2).says("not the data directory");
    let reset = format!("{reset} {}", secured.server.data_dir().display());
    run_in(&home, &reset).exits(3).says("in use");
    secured.server.kill().unwrap();
    run_in(&home, &reset).exits(0);
    secured.server.spawn().unwrap();
    secured.await_exit("health", 0);
    secured.run(ROOT, "auth whoami").exits(3);
    secured.run("--user root --password-file new", "auth user list").exits(0);
    assert!(!secured.server.data_dir().join("root.reset").exists());
}

#[test]
fn an_export_is_refused_if_some_of_its_keys_may_not_be_read() {
    let secured = Secured::with_authentication();
    secured.run(ROOT, "auth role add app --read app/").exits(0);
    for credentials in secured.add_user("app", "--role app") {
        assert!(secured.run(&credentials, "kv export").exits(3).stderr.contains("only \"app/\""));
        secured.run(&credentials, "kv export --prefix app/a").exits(0);
    }
    secured.run(ROOT, "kv export").exits(0);
}
