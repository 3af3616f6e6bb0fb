//! What the key API may do to large collections.

use ringfort_testkit::Router;
use ringfort_testkit::command_line::executable;
use serde_json::json;

use super::database::{Database, STEPS};
use crate::command_line::backup::support::{Shell, cluster};

#[test]
fn a_collection_is_deleted_or_replaced_only_as_a_whole() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), cluster(1, |_, options| options));
    let router = Router::start(&nodes.ports(), |options| options.binary(executable())).unwrap();
    for port in [nodes.ports()[0], router.port()] {
        let shell = Shell::new(home.path(), vec![port]);
        let database = Database::of(&shell, 3);
        database.grow(STEPS);
        let first = |prefix: &str| {
            let target = format!("/v1/kv?prefix=%7Bredis3%7D{prefix}&limit=1");
            shell.http().get(&target).unwrap().json()["items"][0].take()
        };
        let (head, page) = (&first("/list")["value_b64"], &first("~p")["key"]);
        for op in [
            json!({"op": "put", "key": "{redis3}/moved", "value_b64": head}),
            json!({"op": "put", "key": "archive", "value_b64": head}),
            json!({"op": "put", "key": page, "value": "v"}),
            json!({"op": "delete", "key": page}),
            json!({"op": "expire", "key": page, "ttl": "1ms"}),
            json!({"op": "increment", "key": page}),
        ] {
            let body = json!({"ops": [{"op": "delete", "key": "{redis3}/list"}, op]});
            for route in ["/v1/batch", "/v1/txn"] {
                let refused = shell.post(route, &body).json();
                assert_eq!([&refused["status"], &refused["failed_op"]], [400, 1], "{op}");
            }
        }
        shell.run(&format!("kv del {}", page.as_str().unwrap())).says("is a page");
        for range in ["--prefix {redis3}~", "--start {redis3}/m"] {
            shell.run(&format!("kv del {range} --yes")).says("destroy large collections");
        }
        let row = json!({"key": "{redis3}/list", "value_b64": head});
        std::fs::write(home.path().join("rows.jsonl"), format!("{row}\n")).unwrap();
        shell.run("kv import rows.jsonl").exits(2).says("RENAME");
        assert_eq!(database.audit(), STEPS);

        shell.ok("kv put {redis3}/hash text");
        shell.ok("kv del {redis3}/set");
        // With these keys, the delete takes several parts.
        shell.fill("{redis3}/many", 10_000, 1);
        shell.ok("kv del --prefix {redis3} --yes");
        assert_eq!(shell.ok("kv count --prefix {redis3}").text().trim(), "0");
    }
}
