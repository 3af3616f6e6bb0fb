//! Consumers and readers against a mock with the answers of version 0.2.0.

use std::sync::mpsc;

use ringfort_testkit::command_line::{Ran, run, scripted};

const INFO: &str = r#"{"bytes":2,"first_id":1,"groups":[{"backlog":2,"name":"default","pending":0}],"last_id":2,"messages":2}"#;
const NO_ROUTE: &str = r#"{"status":404,"code":"route_not_found","detail":"no such route"}"#;
const NO_PARAMETER: &str = r#"{"status":400,"code":"invalid_argument","detail":"no parameter"}"#;

/// Consumes a job that fails and one that succeeds. Both outlast their lease and their timeout. Returns the last segments of the paths.
fn consume(claim_members: &'static str) -> (Ran, Vec<String>) {
    let ((sender, routes), mut id) = (mpsc::channel(), 0);
    let endpoint = scripted(move |line| {
        let route = line.split([' ', '?']).nth(1).unwrap().rsplit('/').next().unwrap();
        sender.send(route.to_owned()).unwrap();
        match route {
            "info" => ("200 OK", INFO.into()),
            "claim" => {
                id += 1;
                let item = format!(r#"{{"id":{id},"value":"","receipt":"{id}-1","deliveries":1}}"#);
                ("200 OK", format!(r#"{{"items":[{item}]{claim_members}}}"#))
            }
            "ack" => ("200 OK", r#"{"results":[{"status":200}]}"#.into()),
            _ => ("404 Not Found", NO_ROUTE.into()),
        }
    });
    let line = format!(
        "stream consume s --endpoint {endpoint} --lease 100ms --job-timeout 1s --count 2 -- sh -c"
    );
    let script = "sleep 1.2; echo $RINGFORT_MESSAGE_ID; test $RINGFORT_MESSAGE_ID = 2";
    let ran = run(&Vec::from_iter(line.split(' ').chain([script]))).exits(0);
    (ran, routes.try_iter().collect())
}

#[test]
fn a_consumer_neither_extends_nor_cancels_nor_releases() {
    let (ran, routes) = consume("");
    assert_eq!(ran.text(), "1\n2\n");
    assert_eq!(routes, ["info", "claim", "claim", "ack"]);
}

#[test]
fn an_old_router_in_front_of_new_nodes_has_the_same_effect() {
    let (ran, routes) = consume(r#","backoff_ms":0"#);
    assert_eq!(ran.text(), "1\n2\n");
    assert_eq!(routes, ["info", "claim", "extend", "claim", "extend", "ack"]);
}

#[test]
fn a_reader_compares_generations_itself_and_info_needs_no_new_member() {
    let endpoint = scripted(|line| {
        let items = match line {
            _ if line.contains("/info") => return ("200 OK", INFO.into()),
            _ if line.contains("generation=") => return ("400 Bad Request", NO_PARAMETER.into()),
            _ if line.contains("after=0") => r#"{"id":1,"value":"new"}"#,
            _ => "",
        };
        ("200 OK", format!(r#"{{"items":[{items}],"first_id":1,"last_id":1,"generation":8}}"#))
    });
    let stream = |line: &str| {
        run(&Vec::from_iter(format!("stream {line} --endpoint {endpoint}").split(' '))).exits(0)
    };
    assert_eq!(stream("read s --after 1 --generation 7").says("replaced").text(), "1\tnew\n");
    assert_eq!(stream("read s --after 1 --generation 8").text(), "");
    assert!(stream("info s").text().ends_with("group default: 0 pending, 2 not claimed\n"));
}

#[test]
fn a_new_command_asks_for_an_upgrade() {
    let refusal = r#"{"status":405,"code":"method_not_allowed","detail":"only DELETE"}"#;
    let endpoint = scripted(move |_| ("405 Method Not Allowed", refusal.into()));
    run(&["stream", "group", "s", "--endpoint", &endpoint]).exits(3).says("upgrade it");
}
