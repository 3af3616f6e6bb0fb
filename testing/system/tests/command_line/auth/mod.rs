//! `ringfort auth` with a scripted server: what it sends and prints.

use std::path::Path;
use std::sync::mpsc;

use ringfort_testkit::command_line::{Ran, command_in, finish, scripted, scripted_by_request};
use ringfort_testkit::http::Request;
use serde_json::{Value, json};

use super::backup::support::{Shell, single};

fn answer(method: &str, path: &str) -> (&'static str, String) {
    let user = json!({"name": "a\n\u{1b}", "roles": ["r"], "has_password": true});
    let role = json!({"name": "r", "grants": [{"prefix_b64": "/wo=", "allow": ["read"]}]});
    let body = match (method, path) {
        ("GET", "users") => json!({"users": [user], "revoked": ["jwt:x"]}),
        ("GET", "users/a") => user,
        ("GET", "roles") => json!({"roles": [role]}),
        ("GET", "roles/r") => role,
        ("GET", "keys") => json!({"keys": [{"id": 7, "node": "a", "signs": true, "expires": 61}]}),
        ("GET", _) => return ("404 Not Found", json!({"code": "key_not_found"}).to_string()),
        _ => json!({
            "changed": true, "deleted": !path.ends_with("new"), "epoch": 9,
            "enforced": ["a"], "unreachable": ["c"], "unreachable_within_ms": 10_000,
        }),
    };
    ("200 OK", body.to_string())
}

/// Runs a command with "p" as its input. Returns it with the bodies of its changes.
fn auth(line: &str) -> (Ran, Vec<Value>) {
    let (record, changes) = mpsc::channel();
    let endpoint = scripted_by_request(move |request| {
        let (method, rest) = request.split_once(" /v1/auth/").unwrap();
        if method != "GET" {
            record.send(rest.lines().last().unwrap().parse().unwrap_or(Value::Null)).unwrap();
        }
        answer(method, rest.split_once(' ').unwrap().0)
    });
    (run(&endpoint, &format!("auth {line}")), changes.try_iter().collect())
}

fn run(endpoint: &str, line: &str) -> Ran {
    finish(command_in(Path::new("."), &format!("{line} --endpoint {endpoint}")), b"p\n")
}

#[test]
fn a_change_sends_only_what_was_given_and_names_unreachable_nodes() {
    let grants = json!([{"prefix": "", "allow": ["read"]}, {"allow": ["auth", "metrics"]}]);
    let read = json!({"prefix_b64": "/wo=", "allow": ["read"]});
    for (line, body) in [
        ("enable --password-file /dev/stdin", json!({"password": "p"})),
        (
            "user add new --role r,s --new-password-file /dev/stdin",
            json!({"password": "p", "roles": ["r", "s"]}),
        ),
        ("user add jwt:new", json!({})),
        ("user set a --no-roles --token-file /dev/stdin", json!({"roles": []})),
        ("user set a --no-password", json!({"password": null})),
        (
            "role set r --read= --all-keys --allow auth,metrics",
            json!({"grants": grants, "if_grants": [read]}),
        ),
        ("role set r --allow auth --replace", json!({"grants": [{"allow": ["auth"]}]})),
        (
            "role set r --allow auth --keep-others",
            json!({"grants": [{"allow": ["auth"]}, read], "if_grants": [read]}),
        ),
        ("user remove jwt:new --yes", Value::Null),
    ] {
        let (ran, changes) = auth(line);
        ran.exits(0).says("not reached: c. Within 10s");
        assert_eq!(changes, [body], "{line}");
    }
    assert_eq!(
        auth("role remove new --yes -o json").0.exits(1).json()["unreachable"],
        json!(["c"])
    );
}

#[test]
fn nothing_is_changed_by_mistake() {
    let unchanged = |line: &str, code| {
        let (ran, changes) = auth(line);
        assert_eq!((ran.code, changes.len()), (code, 0), "{line}: {ran:?}");
    };
    for line in ["disable", "user remove a", "role remove r", "key remove 7"] {
        unchanged(line, 2);
        unchanged(&format!("{line} --dry-run --yes"), 0);
    }
    for line in ["user add a", "user set new --no-roles", "role add r --no-grants", "key remove 8"]
    {
        unchanged(line, 1);
    }
    for line in ["enable", "user add new", "user set a", "role set r", "role set r --allow auth"] {
        unchanged(line, 2);
    }
}

#[test]
fn tables_show_any_name_as_text() {
    for (line, expected) in [
        ("user list", "USER       PASSWORD  ROLES\na\\n\\u{1b}  yes       r\n\nbarred: jwt:x\n"),
        ("role list", "ROLE  GRANT\nr     read on \"\\xff\\n\"\n"),
        ("key list", "KEY  NODE  SIGNS  EXPIRES\n7    a     yes    1970-01-01T00:01:01Z\n"),
    ] {
        assert_eq!(auth(line).0.exits(0).text(), expected);
    }
}

#[test]
fn a_refusal_comes_with_a_hint() {
    for (status, hint) in [("401 Unauthorized", "--token-file"), ("403 Forbidden", "auth whoami")] {
        let endpoint = scripted(move |_| (status, String::new()));
        run(&endpoint, "kv put k v").exits(3).says(hint);
    }
}

#[test]
fn a_role_is_changed_only_while_it_has_the_grants_that_were_read() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    shell.ok("auth role add r --read a/ --write a/ --allow metrics");
    let read = shell.ok("auth role show r -o json").json()["grants"].take();
    let revoked =
        shell.ok("auth role set r --write a/1 --keep-others -o json").json()["role"].take();
    for (condition, status) in [(&read, 409), (&Value::Null, 400)] {
        let body = json!({"grants": read, "if_grants": condition}).to_string();
        let (target, headers) = ("/v1/auth/roles/r", &[("Content-Type", "application/json")]);
        let request = Request { method: "PUT", target, headers, body: body.as_bytes() };
        assert_eq!(shell.http().send(&request).unwrap().status, status);
    }
    assert_eq!(shell.ok("auth role show r -o json").json(), revoked);
}
