//! The client library with real nodes.

mod counters;
mod nginx;
mod pipes;
mod store;
mod streams;

use std::error::Error;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ringfort_client::request::{
    Batch, Condition, Consistency, Get, Identity, List, Operation, Write,
};
use ringfort_client::{Builder, Client, Endpoint, Envelope, ListQuery, PutOptions};
use ringfort_testkit::{Cluster, ServerOptions, node_id};
use ringfort_types::{Code, Key, Version};

const TIMEOUT: Duration = Duration::from_secs(60);

fn builder(port: u16) -> Builder {
    Client::builder(&[Endpoint::new("127.0.0.1", port)]).timeout(TIMEOUT)
}

fn put(key: &Key, condition: Condition) -> Write {
    let ttl = Some(Duration::from_millis(600_001));
    let operation = Operation::Put { key: key.clone(), value: key.to_bytes(), ttl, condition };
    Write { operation, identity: Identity::None }
}

#[tokio::test]
async fn any_key_passes_through_a_gateway() -> Result<(), Box<dyn Error>> {
    let server = ServerOptions::new().start()?;
    let (gateway, envelope) = (builder(server.port()).build_gateway()?, Envelope::new(TIMEOUT));
    let short = [".", "..", "/", "//a/../b/", "%2F", "a", "a\0", "a+ ?#"]
        .map(|key| key.as_bytes().to_vec());
    let long = [(0..=255).collect(), vec![254; 4096], vec![255; 4096]];
    let mut keys = short.into_iter().chain(long).map(Key::new).collect::<Result<Vec<_>, _>>()?;
    keys.sort();
    let consistency = Consistency::Stale;
    for key in &keys {
        gateway.write(envelope, &put(key, Condition::Absent)).await?;
        let got = gateway
            .get(envelope, &Get { key: key.clone(), consistency, max_staleness: None })
            .await?;
        let found = got.found.ok_or("the key is absent")?;
        assert_eq!(found.value, key.as_bytes());
        assert!(got.staleness_ms.is_some() && found.ttl_ms > Some(500_000));
    }
    let mut list = List {
        prefix: Bytes::new(),
        start: Bytes::new(),
        end: None,
        after: None,
        limit: 2,
        bytes_max: 1,
        keys_only: true,
        reverse: false,
        of_streams: false,
        max_staleness: None,
        consistency,
    };
    let mut scan = gateway.client().scan(ListQuery { limit: Some(3), ..ListQuery::default() });
    for key in keys.iter().cloned().map(Some).chain([None]) {
        let mut page = gateway.list(envelope, &list).await?;
        list.after = page.items.pop().map(|item| item.key);
        assert_eq!((&list.after, page.staleness_ms.is_some()), (&key, true));
        assert_eq!(scan.next().await.transpose()?.map(|item| item.key), key);
    }
    Ok(())
}

#[tokio::test]
async fn any_condition_and_identity_passes_through_a_gateway() -> Result<(), Box<dyn Error>> {
    let server = ServerOptions::new().with_production_sizes().start()?;
    let (gateway, envelope) = (builder(server.port()).build_gateway()?, Envelope::new(TIMEOUT));
    for case in 0..20 {
        let (key, mut current) = (Key::new(case.to_string())?, Version::ABSENT);
        if case >= 10 {
            current = gateway.client().put(&key, "v".into(), &PutOptions::default()).await?.version;
        }
        let lists = [vec![], vec![Version(0)], vec![Version(999)], vec![Version(999), current]];
        let mut conditions = vec![Condition::Exists, Condition::Absent];
        for list in lists {
            conditions.extend([
                Condition::VersionIn(list.clone().into()),
                Condition::VersionNotIn(list.into()),
            ]);
        }
        let condition = &conditions[case % 10];
        let refusal = gateway.write(envelope, &put(&key, condition.clone())).await.err();
        let expected = match condition {
            // This condition would always hold.
            Condition::VersionNotIn(list) if list.is_empty() => Some((Code::InvalidArgument, None)),
            _ => (!condition.holds(current)).then_some((Code::PreconditionFailed, Some(current))),
        };
        assert_eq!(
            refusal.map(|refusal| (refusal.code, refusal.current_version)),
            expected,
            "{condition:?}"
        );
    }
    // As JSON text, this value would exceed the limit of a request.
    let value = Bytes::from(vec![0; 3 << 20]);
    let operations = vec![Operation::Put {
        key: Key::new("k")?,
        value,
        ttl: None,
        condition: Condition::Absent,
    }];
    let session = gateway.open_session(envelope).await?;
    let batch = Batch {
        operations,
        atomic: false,
        identity: Identity::Session { session, sequence: 1, lowest_open: 1 },
    };
    for replayed in [false, true] {
        assert_eq!(gateway.batch(envelope, &batch).await?.remove(0)?.replayed, replayed);
    }
    Ok(())
}

#[tokio::test]
async fn writes_are_applied_once_while_the_only_given_node_is_paused_and_killed()
-> Result<(), Box<dyn Error>> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    cluster.await_agreement()?;
    let route = cluster.document(0, "/v1/cluster/route?key=k")?;
    let leader =
        (0..3).find(|node| route["leader"] == node_id(*node).as_str()).ok_or("no leader")?;
    let gateway = builder(cluster.node(leader).port()).build_gateway()?;
    let begun = Instant::now();
    while !gateway.health().is_ready()
        || gateway.open_session(Envelope::new(TIMEOUT)).await.is_err()
    {
        assert!(begun.elapsed() < TIMEOUT, "{:?}", gateway.health());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let client = builder(cluster.node(leader).port()).build()?;
    let (key, mut version, mut step) = (Key::new("k")?, Version::ABSENT, 0);
    while step < 20 {
        match step {
            5 => cluster.node_mut(leader).pause()?,
            10 => cluster.node_mut(leader).resume()?,
            15 => cluster.kill(leader)?,
            _ => {}
        }
        // A second execution of a write would fail its condition.
        let options =
            PutOptions { condition: Condition::version(version), ..PutOptions::default() };
        version = client.put(&key, "v".into(), &options).await?.version;
        assert!(begun.elapsed() < TIMEOUT * 2, "the client has no map at step {step}");
        step += usize::from(client.health().epoch.is_some());
    }
    Ok(())
}
