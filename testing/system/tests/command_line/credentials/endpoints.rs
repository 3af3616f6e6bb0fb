//! Which cluster a command calls, and which credentials go there.

use std::fs::write;
use std::path::Path;
use std::sync::mpsc;

use ringfort_testkit::command_line::{
    Ran, command, command_in, finish, scripted, scripted_by_request,
};
use serde_json::json;

use super::mirror;

const PASSWORD: &str = "s3cret";
/// The header of `ada` with that password.
const ADA: &str = "Basic YWRhOnMzY3JldA==";

fn run(home: &Path, line: &str, variables: &[(&str, &str)]) -> Ran {
    let mut command = command_in(home, line);
    command.envs(variables.iter().copied());
    let ran = finish(command, b"");
    assert!(!ran.stderr.contains(PASSWORD), "{ran:?}");
    ran
}

fn with_login(endpoint: &str) -> String {
    endpoint.replace("//", &format!("//ada:{PASSWORD}@"))
}

/// A directory with the profile `p` of `ada` for an endpoint.
fn home_for(endpoint: &str) -> tempfile::TempDir {
    let home = tempfile::tempdir().unwrap();
    let profile = format!("endpoints = [{endpoint:?}]\nuser = 'ada'\npassword_file = 'password'");
    write(home.path().join("p"), profile).unwrap();
    write(home.path().join("password"), PASSWORD).unwrap();
    write(home.path().join("token"), "t").unwrap();
    home
}

fn unauthenticated() -> (&'static str, String) {
    ("401 Unauthorized", json!({"code": "unauthenticated", "detail": "who?"}).to_string())
}

#[test]
fn the_credentials_of_a_profile_or_a_url_go_only_to_its_endpoints() {
    let (own, other, strict) = (mirror(), mirror(), scripted(|_| unauthenticated()));
    let (home, url) = (home_for(&own), with_login(&own));
    for (variable, name) in
        [(("RINGFORT_PROFILE", "p"), "the profile p"), (("RINGFORT_URL", &*url), "RINGFORT_URL")]
    {
        let whoami = |flags: &str| run(home.path(), &format!("auth whoami {flags}"), &[variable]);
        for (flags, expected) in [
            (String::new(), ADA),
            (format!("--endpoint {own}"), ADA),
            (format!("--endpoint {other}"), ""),
            (format!("--endpoint {other} --endpoint {own}"), ""),
            (format!("--endpoint {other} --token-file token"), "Bearer t"),
            (format!("--endpoint {other} --user ada --password-file password"), ADA),
        ] {
            assert_eq!(
                whoami(&format!("-o json {flags}")).exits(0).json()["name"],
                expected,
                "{flags}"
            );
        }
        let why = format!("{name} are only for {own}, so they were not sent to {strict}");
        for format in ["table", "json"] {
            whoami(&format!("--endpoint {strict} -o {format}"))
                .exits(3)
                .says(&why)
                .says("--password-file");
        }
        whoami(&format!("--endpoint {strict} --token-file token"))
            .exits(3)
            .says("Give valid credentials");
    }
    let variables = [("RINGFORT_PROFILE", "p"), ("RINGFORT_ENDPOINT", &other)];
    assert_eq!(run(home.path(), "auth whoami -o json", &variables).exits(0).json()["name"], "");
}

#[test]
fn the_other_cluster_of_a_mirror_gets_no_credentials_of_the_profile() {
    let (sender, requests) = mpsc::channel();
    let other = scripted_by_request(move |request| {
        sender.send(request.to_owned()).unwrap();
        unauthenticated()
    });
    let target = ringfort_testkit::command_line::Target::start();
    let home = home_for(&format!("http://127.0.0.1:{}", target.server.port()));
    run(home.path(), &format!("mirror switchover --dry-run --profile p --to {other}"), &[])
        .exits(3);
    let requests = Vec::from_iter(requests.try_iter());
    assert!(requests.iter().any(|request| request.starts_with("GET /v1/mirror")), "{requests:?}");
    assert!(!requests.concat().contains(ADA), "{requests:?}");
}

#[test]
fn the_url_has_what_the_sdks_read() {
    let (own, home) = (mirror(), home_for("unused.invalid"));
    let file = ("RINGFORT_PASSWORD_FILE", "password");
    for (url, variable, expected) in [
        (format!("{own}?token_file=token&timeout=20s"), None, "Bearer t"),
        (own.replace("http://", "ada@") + "?password_file=password", None, ADA),
        (own.replace("//", "//ada@"), Some(file), ADA),
        (with_login(&own), Some(("RINGFORT_PASSWORD_FILE", "token")), ADA),
        (with_login(&own), Some(("RINGFORT_ENDPOINT", &*own)), ADA),
        (String::new(), Some(("RINGFORT_ENDPOINT", &*own)), ""),
    ] {
        let variables = Vec::from_iter([("RINGFORT_URL", &*url)].into_iter().chain(variable));
        let ran = run(home.path(), "auth whoami -o json", &variables);
        assert_eq!(ran.exits(0).json()["name"], expected, "{url}");
    }
    for (url, text) in [
        (String::new(), "RINGFORT_URL: it is set, but empty"),
        (with_login(&own) + "/path", "without a path"),
        (with_login(&own) + "?timeout=2m", "at most 60s"),
    ] {
        run(home.path(), "kv get k", &[("RINGFORT_URL", &url)]).exits(2).says(text);
        run(
            home.path(),
            &format!("auth whoami --timeout 20s --endpoint {own}"),
            &[("RINGFORT_URL", &url)],
        )
        .exits(0);
    }
    let mut empty = command(&["kv", "get", "k", "--endpoint", ""]);
    empty.env("RINGFORT_URL", &own);
    finish(empty, b"").exits(2).says("--endpoint: ");
}

#[test]
fn a_url_and_another_source_must_agree() {
    let (own, other) = (mirror(), mirror());
    let (home, url) = (home_for(&other), with_login(&own));
    for (variable, name) in [
        (("RINGFORT_PROFILE", "p"), "the profile p"),
        (("RINGFORT_ENDPOINT", &*other), "RINGFORT_ENDPOINT"),
    ] {
        let variables = [("RINGFORT_URL", &*url), variable];
        let both = format!("RINGFORT_URL names {own}, but {name} names {other}");
        run(home.path(), "kv del --prefix a --yes", &variables).exits(2).says(&both);
        let chosen = run(home.path(), &format!("auth whoami -o json --endpoint {own}"), &variables);
        assert_eq!(chosen.exits(0).json()["name"], ADA);
    }
}

#[test]
fn a_variable_does_not_override_the_profile_that_a_flag_names() {
    let (own, other) = (mirror(), mirror());
    let (home, variables) = (home_for(&own), [("RINGFORT_ENDPOINT", &*other)]);
    let both = format!("the profile p names {own}, but RINGFORT_ENDPOINT names {other}");
    run(home.path(), "kv del --prefix a --yes --profile p", &variables).exits(2).says(&both);
}

#[test]
fn a_destructive_command_names_its_cluster() {
    let endpoint = scripted(|_| unauthenticated());
    let (home, url) = (home_for(&endpoint), with_login(&endpoint));
    write(home.path().join("rows.csv"), "key,value\na,1\n").unwrap();
    let line = format!("cluster: {endpoint} (RINGFORT_URL)\n");
    for (words, expected) in [
        ("kv del --prefix a --yes", true),
        ("kv import rows.csv", true),
        ("backup restore --abandon --yes", true),
        ("stream delete s", true),
        ("stream trim s --keep 1", true),
        ("cluster drain a --yes", true),
        ("cluster remove a --yes", true),
        ("mirror promote --accept-loss", true),
        ("auth user remove a --yes", true),
        ("auth disable --yes", true),
        ("kv del a", false),
        ("mirror status", false),
        ("kv del --prefix a --yes -o json", false),
    ] {
        let ran = run(home.path(), words, &[("RINGFORT_URL", &url)]);
        assert_eq!(ran.stderr.matches(&line).count(), usize::from(expected), "{words}: {ran:?}");
    }
}
