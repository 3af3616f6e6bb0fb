//! A user who may write keys, but not read them.

use std::process::Command;

use ringfort_testkit::command_line::{executable, finish};

use super::{APP, ROOT, Secured};

#[test]
fn a_range_delete_shows_no_count_in_advance() {
    let secured = Secured::with_authentication();
    secured.run(ROOT, "auth role add app --write w/").exits(0);
    secured.add_user("app", "--role app");
    secured.run(APP, "kv put w/a 1").exits(0);
    secured.run(APP, "kv del --prefix w/ --dry-run").exits(3).says("read");

    let (ringfort, port) = (executable(), secured.server.port());
    let line = format!(
        "'{}' kv del --prefix w/ {APP} --ca ca.pem --endpoint 127.0.0.1:{port} --profile /dev/null",
        ringfort.display()
    );
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &line, "/dev/null"]).current_dir(secured.home.path());
    let ran = finish(terminal, b"y\n").exits(0);
    assert!(ran.text().contains("delete all keys with the prefix"), "{ran:?}");
    secured.run(ROOT, "kv get w/a").exits(1);
}
