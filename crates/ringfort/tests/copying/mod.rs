//! The recipe "Copying data" of `docs/develop/recipes.md` copies all keys, or fails.

use std::process::Command;

use ringfort_testkit::binary::workspace_dir;
use ringfort_testkit::free_ports;

use crate::support::{Ran, Target, executable, finish};

/// Runs the recipe between the nodes with these client ports.
fn copy(source: u16, target: u16) -> Ran {
    let page =
        std::fs::read_to_string(workspace_dir().unwrap().join("docs/develop/recipes.md")).unwrap();
    let recipe = page.split_once("## Copying data").unwrap().1.split("```").nth(1).unwrap();
    let recipe =
        recipe.strip_prefix("sh").unwrap().replace(":7400", ":$1").replace(":8400", ":$TARGET");
    let script = format!("ringfort() {{ \"$0\" \"$@\"; }}{recipe}");
    let mut shell = Command::new("bash");
    shell.args(["-c", &script]).arg(executable()).arg(source.to_string());
    shell.env("TARGET", target.to_string()).env("XDG_CONFIG_HOME", "/dev/null");
    finish(shell, b"")
}

#[test]
fn the_recipe_copies_all_keys_or_fails() {
    if Command::new("jq").arg("--version").output().is_err() {
        eprintln!("\n*** SKIPPED: there is no jq ***\n");
        return assert!(std::env::var_os("RINGFORT_TEST_REQUIRE_ALL").is_none(), "there is no jq");
    }
    let source = Target::start();
    let target = Target::with(|options| options.set("limits.max_value_bytes", "1KiB"));
    let (from, to, unused) =
        (source.server.port(), target.server.port(), free_ports(1).unwrap()[0]);
    copy(from, to).exits(0);
    assert_ne!(copy(from, unused).code, 0, "the target is down, and there is nothing to copy");

    let puts = (0..150)
        .map(|key| serde_json::json!({"op": "put", "key": key.to_string(), "value_b64": "/w=="}));
    let batch = serde_json::json!({"ops": puts.collect::<Vec<_>>()}).to_string();
    let headers = [("Content-Type", "application/json")];
    let request = ringfort_testkit::http::Request {
        method: "POST",
        target: "/v1/batch",
        headers: &headers,
        body: batch.as_bytes(),
    };
    assert_eq!(source.server.client().send(&request).unwrap().status, 200);
    source.run(&["kv", "put", "brief", "1", "--ttl", "1h"]).exits(0);
    assert_ne!(copy(unused, to).code, 0, "the source is down");
    assert_ne!(copy(from, unused).code, 0, "the target is down");
    copy(from, to).exits(0);
    let copied = target.run(&["kv", "scan", "-o", "json"]).exits(0);
    let count = |part: &str| copied.text().lines().filter(|line| line.contains(part)).count();
    assert_eq!((count("/w=="), count("ttl_ms")), (150, 1));

    source.run(&["kv", "put", "large", &"x".repeat(2_000)]).exits(0);
    assert_ne!(copy(from, to).code, 0, "the target refuses a value");
}
