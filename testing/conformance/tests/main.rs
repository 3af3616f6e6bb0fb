//! The Rust client passes the suite. The other languages need their tools, so `.ci/run` runs them.

use std::process::Command;

#[test]
fn the_rust_client_conforms() {
    let mut suite = Command::new(env!("CARGO_BIN_EXE_conformance"));
    suite.env("RINGFORT_TEST_BINARY", ringfort_testkit::binary::ringfort().unwrap());
    let output = suite.args(["check", "rust"]).output().unwrap();
    let [report, errors] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    assert!(output.status.success(), "{report}{errors}");
}
