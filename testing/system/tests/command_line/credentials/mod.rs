//! Where commands take their credentials from.

mod endpoints;
mod renewal;

use std::fs::write;

use ringfort_testkit::command_line::{command_in, finish, run_in, scripted_by_request};
use serde_json::json;

/// An endpoint for which the name of a user is its `Authorization` header.
fn mirror() -> String {
    scripted_by_request(|request| {
        let header = request.lines().find_map(|line| line.strip_prefix("authorization: "));
        ("200 OK", json!({ "name": header.unwrap_or(""), "kind": "token" }).to_string())
    })
}

#[test]
fn flags_are_over_the_environment_which_is_over_the_profile() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    std::fs::create_dir(home.join("ringfort")).unwrap();
    let endpoints = format!("\u{feff}endpoints = [{:?}]\r\n", mirror());
    write(home.join("bare.toml"), &endpoints).unwrap();
    write(home.join("ringfort/profile.toml"), endpoints + "user = 'a'\npassword_file = 'p'")
        .unwrap();
    write(home.join("ringfort/p"), b"\xff\xfeb\0\r\0\n\0").unwrap();
    write(home.join("token"), " t \n").unwrap();
    let token = Some(("RINGFORT_TOKEN_FILE", "token"));
    for (flags, variable, expected) in [
        ("", None, "Basic YTpi"),
        ("", token, "Bearer t"),
        ("--user a", token, "Basic YTpi"),
        ("--token-file /dev/stdin", token, "Bearer piped"),
        ("", Some(("RINGFORT_PROFILE", "bare.toml")), ""),
        ("--profile bare.toml", Some(("RINGFORT_PROFILE", "absent")), ""),
    ] {
        let mut command = command_in(home, &format!("auth whoami -o json {flags}"));
        command.env("XDG_CONFIG_HOME", home).envs(variable);
        assert_eq!(finish(command, b"piped\n").exits(0).json()["name"], expected, "{flags}");
    }
}

#[test]
fn mistakes_are_explained_without_the_secret() {
    let (home, endpoint) = (tempfile::tempdir().unwrap(), mirror());
    for (flags, content, text) in [
        ("--user a", "", "give --password-file"),
        ("--user a:s3cret", "", "without a colon"),
        ("--password=s3cret", "", "--password-file"),
        ("--password-file f", "s3cret", "add --user"),
        ("--user a --token-file f", "s3cret", "choose one"),
        ("--user a --password-file f", "s3cret\nmore", "more than one line"),
        ("--token-file f", "Bearer s3cret", "one word"),
        ("--token-file f", &"s3cret".repeat(20_000), "larger than"),
        ("--cert f", "", "both --cert and --key"),
        ("--ca f", "s3cret", "no certificate"),
        ("--profile absent", "", "cannot be read"),
        ("--profile f", "password = 's3cret'", "set password_file"),
        ("--profile f", "\npassword = s3cret", "line 2"),
        ("--profile f", "usr = 'a'", "the settings are"),
        (&format!("--endpoint {}", endpoint.replace("//", "//a:s3cret@")), "", "without user"),
    ] {
        write(home.path().join("f"), content).unwrap();
        for command in ["kv get k", "bench"] {
            let ran = run_in(home.path(), &format!("{command} --endpoint {endpoint} {flags}"));
            assert!(!ran.exits(2).says(text).stderr.contains("s3cret"), "{flags}");
        }
    }
}

#[test]
fn a_secret_file_is_read_up_to_64_kib() {
    let (home, endpoint) = (tempfile::tempdir().unwrap(), mirror());
    for flags in ["--user a --password-file f", "--token-file f"] {
        let with = |bytes: usize| {
            write(home.path().join("f"), "x".repeat(bytes)).unwrap();
            run_in(home.path(), &format!("auth whoami -o json --endpoint {endpoint} {flags}"))
        };
        with(64 << 10).exits(0);
        with((64 << 10) + 1).exits(2).says("larger than 64 KiB");
    }
}
