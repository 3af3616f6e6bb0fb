//! The list of streams.

use anyhow::{Result, ensure};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Router, ServerOptions};
use serde_json::{Value, json};

use crate::server::auth::routed::Routed;
use crate::server::auth::support::{TIMEOUT, add_user, basic, client};
use crate::server::mixed_cluster;
use crate::server::watch::post;

/// The names on all pages.
fn names(client: &mut HttpClient, query: &str) -> Result<Vec<String>> {
    let (mut names, mut cursor) = (Vec::new(), Some(String::new()));
    while let Some(after) = cursor {
        let page = client.get(&format!("/v1/streams?{query}&cursor={after}"))?;
        ensure!(page.status == 200, "{}", page.text());
        let page = page.json();
        let name = |stream: &Value| {
            stream["name"].as_str().or(stream["name_b64"].as_str()).unwrap().to_owned()
        };
        names.extend(page["streams"].as_array().unwrap().iter().map(name));
        cursor = page["next_cursor"].as_str().map(str::to_owned);
    }
    Ok(names)
}

#[test]
fn streams_of_all_shards_are_listed_in_order_and_apart_from_keys() -> Result<()> {
    let cluster = mixed_cluster()?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    let mut writer = cluster.node(0).client().with_timeout(TIMEOUT);
    let mut expected: Vec<_> = (10..40).map(|number| format!("s{number}")).collect();
    for name in expected.iter().map(String::as_str).chain(["gone", "%FF%FF"]) {
        post(&mut writer, &format!("/v1/streams/{name}"), b"message")?;
    }
    post(&mut writer, "/v1/streams/s10/groups/g/claim?lease=1h", b"")?;
    assert_eq!(
        [writer.put("s1", b"")?.status, writer.call("DELETE", "/v1/streams/gone")?.status],
        [200; 2]
    );
    expected.push("//8=".into());
    for server in [cluster.node(0), cluster.node(1), &*router] {
        let mut client = server.client().with_timeout(TIMEOUT);
        assert_eq!(names(&mut client, "limit=7")?, expected);
        assert_eq!(names(&mut client, "prefix=s1")?, expected[..10]);
        assert_eq!(names(&mut client, "prefix=%FF")?, ["//8="]);
        let groups = json!([{"name": "g", "pending": 1, "backlog": 0}]);
        assert_eq!(
            super::basic_members(&client.get("/v1/streams?limit=1")?.json()["streams"][0]),
            json!({"name": "s10", "first_id": 1, "last_id": 1, "messages": 1, "bytes": 7, "groups": groups})
        );
        assert_eq!(client.get("/v1/streams?limit=101")?.status, 400);
    }
    Ok(())
}

#[test]
fn the_stream_with_the_marks_of_watches_is_not_listed() -> Result<()> {
    let server = ServerOptions::new().set("cluster.shards", "300").start()?;
    let lines = server.client().with_timeout(TIMEOUT).lines("/v1/watch")?;
    assert!(lines.map_while(Result::ok).any(|line| line.contains("token")));
    assert_eq!(names(&mut server.client(), "limit=10")?, [""; 0]);
    Ok(())
}

#[test]
fn a_user_gets_only_the_streams_that_it_may_read() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    let router = routed.router()?;
    add_user(&routed.node, "app")?;
    for name in ["a", "app1", "app2", "b"] {
        post(&mut client(&routed.node, &basic("root")), &format!("/v1/streams/{name}"), b"")?;
    }
    for server in [&routed.node, &*router] {
        let mut app = client(server, &basic("app"));
        assert_eq!(names(&mut app, "limit=1")?, ["app1", "app2"]);
        assert_eq!(app.get("/v1/streams?prefix=b")?.status, 403);
    }
    Ok(())
}
