//! Changes of single settings, deleted groups, and positions that a stream no longer has.

use std::time::Duration;

use anyhow::Result;
use ringfort_testkit::{Router, ServerOptions, wait_until};
use serde_json::{Value, json};

use crate::server::auth::support::{TIMEOUT, send};
use crate::server::eviction::metric;
use crate::server::mixed_cluster;
use crate::server::txn::{block_on, key, library};
use crate::server::watch::post;

const GROUP: &str = "/v1/streams/s/groups/g";

#[test]
fn a_patch_keeps_the_other_settings_also_while_an_upgrade_is_held() -> Result<()> {
    let (node, held) =
        (ServerOptions::new().start()?, ServerOptions::new().holding_upgrade().start()?);
    let router = Router::start(&[node.port()], |options| options)?;
    for server in [&*router, &held] {
        let mut client = server.client().with_timeout(TIMEOUT);
        for (change, created, max_deliveries, backoff_ms) in [
            (json!({"max_deliveries": 3}), true, json!(3), 0),
            (json!({"max_deliveries": null, "backoff": "5s"}), false, json!(3), 5000),
            (json!({"max_deliveries": "none"}), false, Value::Null, 5000),
            (json!({"backoff": "0s", "jitter": false}), false, Value::Null, 0),
        ] {
            assert_eq!(
                send(&mut client, "PATCH", GROUP, &change)?.json(),
                json!({"created": created, "max_deliveries": max_deliveries, "backoff_ms": backoff_ms, "jitter": false})
            );
        }
    }
    let claim = |query| held.client().call("POST", &format!("{GROUP}/claim{query}"));
    assert_eq!(claim("")?.json(), json!({"items": []}));
    assert_eq!(claim("?create=false")?.status, 503);
    Ok(())
}

#[test]
fn a_claim_that_has_seen_its_group_fails_after_a_delete() -> Result<()> {
    let cluster = mixed_cluster()?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    let (node, claim) = (cluster.node(1), format!("{GROUP}/claim"));
    let mut client = router.client().with_timeout(TIMEOUT);
    for deleted in [GROUP, "/v1/streams/s"] {
        post(&mut client, "/v1/streams/s", b"job")?;
        assert_eq!(
            post(&mut client, &format!("{claim}?limit=9&lease=1h"), b"")?["group_exists"],
            true
        );
        let mut patient = node.client().with_timeout(TIMEOUT);
        let target = format!("{claim}?wait=60s&create=false");
        let waiting = std::thread::spawn(move || patient.call("POST", &target));
        wait_until("the claim", TIMEOUT, || {
            Ok((metric(node, "ringfort_watchers")? == 1).then_some(()))
        })?;
        client.call("DELETE", deleted)?;
        let later = client.call("POST", &format!("{claim}?wait=60s&create=false"))?;
        for answer in [waiting.join().unwrap()?, later] {
            let problem = answer.json();
            assert_eq!(answer.status, 409);
            assert_eq!([&problem["cause"], &problem["outcome"]], ["group_deleted", "not_applied"]);
        }
        assert_eq!(client.get("/v1/streams/s/info")?.json()["groups"][0], Value::Null);
    }
    Ok(())
}

#[test]
fn a_plain_reader_fails_beyond_the_end_and_in_a_new_stream() -> Result<()> {
    let server = ServerOptions::new().start()?;
    block_on(async {
        let (client, name, no_wait) = (library(&[server.port()])?, key("s"), Duration::ZERO);
        let stream = client.stream(&name);
        assert!(stream.read(1, 9, TIMEOUT).await.unwrap_err().is_history_gone());
        stream.append("old", None, None).await?;
        assert!(stream.read(2, 9, TIMEOUT).await.unwrap_err().is_history_gone());
        assert_eq!(stream.read(0, 9, no_wait).await?.items.len(), 1);
        stream.delete().await?;
        for value in ["old", "new"] {
            stream.append(value, None, None).await?;
        }
        for _ in 0..2 {
            assert!(client.stream(&name).read(1, 9, no_wait).await.unwrap_err().is_history_gone());
        }
        let generation = client.stream(&name).read(0, 1, no_wait).await?.generation;
        assert_eq!(client.stream(&name).read(1, 9, no_wait).await?.items.len(), 1);
        // The read of another object does not change what this object has seen.
        assert!(stream.read(1, 9, no_wait).await.unwrap_err().is_history_gone());
        assert_eq!(stream.read_generation(generation, 1, 9, no_wait).await?.items.len(), 1);
        assert_eq!(stream.read(2, 9, no_wait).await?.items.len(), 0);
        Ok(())
    })
}

#[test]
fn neither_a_look_up_nor_new_messages_let_a_refused_reader_go_on() -> Result<()> {
    let server = ServerOptions::new().start()?;
    block_on(async {
        let (client, name, no_wait) = (library(&[server.port()])?, key("s"), Duration::ZERO);
        let is_gone = async |stream: &ringfort_client::MessageStream<'_>, after| {
            stream.read(after, 9, no_wait).await.is_err_and(|error| error.is_history_gone())
        };
        let stream = client.stream(&name);
        stream.append("a", None, None).await?;
        assert!(is_gone(&stream, 2).await);
        for value in ["b", "c"] {
            stream.append(value, None, None).await?;
        }
        assert!(is_gone(&stream, 2).await && is_gone(&client.stream(&name), 2).await);

        assert_eq!(stream.read(0, 1, no_wait).await?.items.len(), 1);
        stream.delete().await?;
        for value in ["a", "d", "e"] {
            stream.append(value, None, None).await?;
        }
        assert_eq!(stream.read_generation(0, 2, 1, no_wait).await?.items.len(), 1);
        let outdated = client.stream(&name);
        assert!(is_gone(&outdated, 1).await && is_gone(&stream, 1).await);

        // A reader that begins again neither frees an outdated reader nor is failed by it.
        assert_eq!(client.stream(&name).read(0, 2, no_wait).await?.items.len(), 2);
        assert!(is_gone(&outdated, 2).await);
        assert_eq!(client.stream(&name).read(2, 9, no_wait).await?.items.len(), 1);
        Ok(())
    })
}
