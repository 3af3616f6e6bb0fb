//! Streams and their groups through nodes and routers.

mod groups;
mod jobs;
mod listing;
mod queues;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Result, ensure};
use ringfort_testkit::{Router, ServerOptions, wait_until};
use serde_json::{Value, json};

use crate::server::auth::support::{TIMEOUT, send};
use crate::server::eviction::metric;
use crate::server::mixed_cluster;
use crate::server::txn::{block_on, key, library};
use crate::server::watch::post;

/// The members of a stream's description that do not concern job queues.
pub(crate) fn basic_members(info: &Value) -> Value {
    let only = |all: &Value, names: &[&str]| {
        Value::from_iter(names.iter().filter_map(|name| Some((*name, all.get(name)?.clone()))))
    };
    let mut basic = only(info, &["name", "first_id", "last_id", "messages", "bytes"]);
    let groups = info["groups"].as_array().into_iter().flatten();
    basic["groups"] = groups.map(|group| only(group, &["name", "pending", "backlog"])).collect();
    basic
}

#[test]
fn messages_are_read_claimed_acknowledged_and_deleted() -> Result<()> {
    let cluster = mixed_cluster()?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    for server in [cluster.node(1), &*router] {
        let (mut client, stream, large) =
            (server.client().with_timeout(TIMEOUT), "/v1/streams/a%2Fb", "x".repeat(1 << 20));
        assert_eq!(
            client.get(stream)?.json(),
            json!({"items": [], "first_id": 1, "last_id": 0, "generation": 0})
        );
        let mut keyed = server.client().with_header("Idempotency-Key", &server.port().to_string());
        assert_eq!(
            [post(&mut keyed, stream, b"one")?, post(&mut keyed, stream, b"one")?],
            [json!({"id": 1}), json!({"id": 1})]
        );
        let ops = json!([{"op": "append", "key": "a/b", "value": large}, {"op": "put", "key": "a/b", "value": "key"}, {"op": "put", "key": "z", "value": ""}]);
        assert_eq!(
            send(&mut client, "POST", "/v1/txn", &json!({"ops": ops}))?.json()["results"][0]["id"],
            2
        );
        post(&mut client, stream, b"\xff")?;
        ensure!(
            client.get(stream)?.json()["items"]
                == json!([{"id": 1, "value": "one"}, {"id": 2, "value": large}])
        );
        assert_eq!(
            client.get(&format!("{stream}?after=2"))?.json()["items"],
            json!([{"id": 3, "value_b64": "/w=="}])
        );
        assert_eq!(
            send(&mut client, "POST", "/v1/delete", &json!({"all": true}))?.json()["deleted"],
            2
        );
        let mut claim = |group, query| {
            post(&mut client, &format!("{stream}/groups/{group}/claim?{query}"), b"")
                .map(|answer| answer["items"].clone())
        };
        let (late, held) = (claim("g", "lease=1ms")?, claim("other", "lease=1h")?);
        let again = wait_until("the end of the lease", TIMEOUT, || {
            Ok(Some(claim("g", "lease=1h")?).filter(|items| items[0]["id"] == 1))
        })?;
        assert_eq!(
            (&again[0]["deliveries"], &held[0]["id"], &claim("other", "")?[0]["id"]),
            (&json!(2), &json!(1), &json!(2))
        );
        let receipts = [&late, &again, &again].map(|items| items[0]["receipt"].clone());
        let results = send(
            &mut client,
            "POST",
            &format!("{stream}/groups/g/ack"),
            &json!({"receipts": receipts}),
        )?
        .json();
        assert_eq!(
            [0, 1, 2].map(|at| results["results"][at]["status"].clone()),
            [412, 200, 412].map(Value::from)
        );
        assert_eq!(
            client.call("DELETE", &format!("{stream}/groups/g"))?.json(),
            json!({"deleted": true})
        );
        let info = json!({"first_id": 1, "last_id": 3, "messages": 3, "bytes": (1 << 20) + 4, "groups": [{"name": "other", "pending": 2, "backlog": 1}]});
        assert_eq!(basic_members(&client.get(&format!("{stream}/info"))?.json()), info);
        assert_eq!(client.call("DELETE", stream)?.json(), json!({"deleted": true}));
        assert_eq!(client.get(&format!("{stream}/info"))?.status, 404);
    }
    Ok(())
}

#[test]
fn reads_and_claims_wait_for_an_append_and_not_for_a_stop() -> Result<()> {
    let mut server = ServerOptions::new().start()?;
    let router = Router::start(&[server.port()], |options| options)?;
    let await_waiting = |server: &_, count| {
        wait_until("the requests", TIMEOUT, || {
            Ok((metric(server, "ringfort_watchers")? == count).then_some(()))
        })
    };
    let ask = |method: &'static str, target: &'static str| {
        let mut client = router.client().with_timeout(TIMEOUT);
        std::thread::spawn(move || {
            client.call(method, target).unwrap().json()["items"].as_array().map(Vec::len)
        })
    };
    let claim = "/v1/streams/s/groups/g/claim?wait=50s";
    let waiting = [ask("GET", "/v1/streams/s?wait=50s"), ask("POST", claim), ask("POST", claim)];
    await_waiting(&server, 3)?;
    post(&mut server.client(), "/v1/streams/s", b"")?;
    await_waiting(&server, 1)?;
    // The wait for the stop is shorter than that of the claim.
    ensure!(server.terminate()?.success());
    let [read, one, other] = waiting.map(|thread| thread.join().unwrap().unwrap());
    assert_eq!((read, one + other), (1, 1));
    Ok(())
}

#[test]
fn a_claim_reports_and_clears_pending_messages_that_have_expired() -> Result<()> {
    let server =
        ServerOptions::new().set("storage.engine", crate::server::disk_engine()).start()?;
    block_on(async {
        let client = library(&[server.port()])?;
        let (stream, second) = (client.stream(&key("s")), Duration::from_secs(1));
        stream.append("brief", Some(3 * second), None).await?;
        assert_eq!(stream.claim("g", 5, second, Duration::ZERO).await?.items.len(), 1);
        stream.append("lasting", None, None).await?;
        wait_until("the expiry", TIMEOUT, || {
            Ok((server.client().get("/v1/streams/s/info")?.json()["first_id"] == 2).then_some(()))
        })?;
        let claimed = stream.claim("g", 5, TIMEOUT, Duration::ZERO).await?;
        assert_eq!((&claimed.expired[..], claimed.items[0].message.id), (&[1][..], 2));
        assert_eq!(stream.ack("g", &[&claimed.items[0].receipt]).await?, [true]);
        assert_eq!(stream.info().await?.unwrap().groups[0].pending, 0);
        assert_eq!(stream.read(0, 5, Duration::ZERO).await?.first_id, 2);
        Ok(())
    })
}

#[test]
fn pending_messages_and_groups_are_limited_and_a_long_stream_is_deleted() -> Result<()> {
    let server = ServerOptions::new().start()?;
    // In a debug build, the delete of 38,800 pending messages takes about a second of CPU time.
    let mut client = server.client().with_header("Ringfort-Timeout-Ms", "30000");
    for _ in 0..3 {
        send(
            &mut client,
            "POST",
            "/v1/batch",
            &json!({"ops": vec![json!({"op": "append", "key": "s", "value": ""}); 900]}),
        )?;
    }
    let mut claim = |group: u32| {
        client.call("POST", &format!("/v1/streams/s/groups/{group}/claim?limit=600&lease=1h"))
    };
    assert_eq!(
        [(); 3].map(|()| claim(0).unwrap().json()["items"].as_array().unwrap().len()),
        [600, 400, 0]
    );
    ensure!((1..64).all(|group| claim(group).is_ok_and(|answer| answer.status == 200)));
    assert_eq!(claim(64)?.status, 409);
    assert_eq!(client.call("DELETE", "/v1/streams/s")?.status, 200);
    assert_eq!(post(&mut client, "/v1/streams/s", b"")?["id"], 1);
    assert_eq!(client.get("/v1/streams/s/info")?.json()["groups"], json!([]));
    Ok(())
}

#[test]
fn a_stream_whose_messages_have_all_expired_is_read() -> Result<()> {
    let server = ServerOptions::new().start()?;
    let mut client = server.client();
    post(&mut client, "/v1/streams/s?ttl=1ms", b"")?;
    let empty = json!({"items": [], "first_id": 2, "last_id": 1, "generation": 1});
    wait_until("the expiry", TIMEOUT, || {
        Ok((client.get("/v1/streams/s")?.json() == empty).then_some(()))
    })?;
    assert_eq!(client.get("/v1/streams/s?wait=50ms")?.json(), empty);
    Ok(())
}

#[test]
fn the_claim_of_a_client_that_has_gone_waits_no_more_and_a_pipelined_request_is_kept() -> Result<()>
{
    let node = ServerOptions::new().start()?;
    let router = Router::start(&[node.port()], |options| options)?;
    let await_waiting = |count| {
        wait_until("the claim", TIMEOUT / 2, || {
            Ok((metric(&node, "ringfort_watchers")? == count).then_some(()))
        })
    };
    for port in [node.port(), router.port()] {
        let claim = || {
            let mut connection = TcpStream::connect(("127.0.0.1", port))?;
            connection.write_all(
                b"POST /v1/streams/s/groups/g/claim?wait=60s HTTP/1.1\r\nHost: localhost\r\n\r\n",
            )?;
            await_waiting(1).map(|()| connection)
        };
        drop(claim()?);
        await_waiting(0)?;
        let (mut connection, mut answers) = (claim()?, String::new());
        connection
            .write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
        post(&mut node.client(), "/v1/streams/s", b"job")?;
        connection.read_to_string(&mut answers)?;
        ensure!(
            answers.contains(r#""deliveries":1"#) && answers.matches("200 OK").count() == 2,
            "{answers}"
        );
        await_waiting(0)?;
    }
    Ok(())
}

#[test]
fn group_names_messages_and_receipts_are_accepted_up_to_their_limits() -> Result<()> {
    let server = ServerOptions::new().start()?;
    let mut client = server.client().with_timeout(TIMEOUT);
    post(&mut client, "/v1/streams/s", b"m")?;
    let claimed = post(&mut client, "/v1/streams/s/groups/g/claim", b"")?;
    for (excess, status) in [(0_usize, 200), (1, 400)] {
        // Bytes count, not characters or their escapes.
        let group = format!("{}{}", "%C3%BC".repeat(64), "g".repeat(excess));
        let count = 1000 + excess;
        let receipts = vec![&claimed["items"][0]["receipt"]; count];
        for (method, rest, body, limit) in [
            ("POST", format!("/groups/{group}/claim"), Value::Null, "1 to 128 bytes"),
            ("GET", format!("?limit={count}"), Value::Null, "1 to 1000;"),
            ("POST", format!("/groups/g/claim?limit={count}"), Value::Null, "1 to 1000;"),
            ("POST", "/groups/g/ack".to_owned(), json!({"receipts": receipts}), "1000 receipts"),
        ] {
            let answer = send(&mut client, method, &format!("/v1/streams/s{rest}"), &body)?;
            let text = answer.text();
            assert_eq!(
                (answer.status, text.contains(limit)),
                (status, excess > 0),
                "{rest}: {text}"
            );
        }
    }
    Ok(())
}
