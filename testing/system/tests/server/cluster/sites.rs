//! Three sites of one node each, with 40 ms of round trip between them. Routers and the client library are in the third.
//!
//! The times are printed. The test only counts round trips, and repeats a measurement until the machine is quiet enough for
//! that. The simulator's scenarios have the exact limits.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ringfort_testkit::client::{Client, ListQuery};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Cluster, Router, StretchedCluster, wait_until};
use ringfort_types::{Code, Key};

use super::membership::change;

const ROUND_TRIP: Duration = Duration::from_millis(40);
const TIMEOUT: Duration = Duration::from_secs(60);
const LIMIT: Duration = Duration::from_secs(2);
const LIMITED: [&str; 2] = ["/v1/kv/key?max_staleness=2s", "/v1/kv?max_staleness=2s"];

fn stretched() -> Result<StretchedCluster> {
    StretchedCluster::start(ROUND_TRIP, |options| options)
}

fn set(cluster: &Cluster, body: &str) -> Result<u16> {
    wait_until("the setting to be decided", TIMEOUT, || {
        let (status, _) = change(cluster, 0, "PATCH", "/v1/cluster/settings", body)?;
        Ok((!matches!(status, 503 | 504)).then_some(status))
    })
}

/// Waits until the median time of a request is below a limit, and returns it. The request says whether it was served.
fn await_median(
    what: &str,
    limit: Duration,
    mut request: impl FnMut() -> Result<bool>,
) -> Result<Duration> {
    let median = wait_until(&format!("{what} to take less than {limit:?}"), TIMEOUT, || {
        let mut times = [Duration::MAX; 21];
        for time in &mut times {
            let began = Instant::now();
            if request()? {
                *time = began.elapsed();
            }
        }
        times.sort_unstable();
        Ok(Some(times[10]).filter(|median| *median < limit))
    })?;
    println!("{what}: {median:?}");
    Ok(median)
}

fn put(http: &mut HttpClient, key: &str) -> Result<()> {
    wait_until("a write to be acknowledged", TIMEOUT, || {
        Ok((http.put(key, b"1")?.status == 200).then_some(()))
    })
}

#[test]
fn a_put_takes_one_round_trip_and_stale_reads_stay_in_their_site() -> Result<()> {
    let mut sites = stretched()?;
    let cluster = &mut sites.cluster;
    let mut first = cluster.node(0).client();
    let took = await_median("a put", ROUND_TRIP * 2, || Ok(first.put("key", b"1")?.status == 200))?;
    ensure!(took >= ROUND_TRIP);
    let router = Router::start(&[cluster.node(2).port()], |options| options)?;
    for (name, mut http) in [("node", cluster.node(2).client()), ("router", router.client())] {
        for target in LIMITED {
            await_median(&format!("{target} at a {name}"), ROUND_TRIP, || {
                Ok(http.get(target)?.status == 200)
            })?;
        }
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let client =
        Client::builder(&[format!("127.0.0.1:{}", cluster.node(2).port()).parse()?]).build()?;
    let key = Key::new("key")?;
    await_median("a get of the client library", ROUND_TRIP, || {
        Ok(runtime.block_on(client.get_within(&key, LIMIT)).is_ok_and(|got| got.found.is_some()))
    })?;

    [0, 1].into_iter().try_for_each(|node| cluster.node_mut(node).pause())?;
    for mut http in [cluster.node(2).client(), router.client()] {
        for target in LIMITED {
            wait_until("the limit to be exceeded", TIMEOUT, || {
                let response = http.get(target)?;
                Ok((response.status == 503 && response.text().contains("max_staleness"))
                    .then_some(()))
            })?;
        }
        ensure!(http.get("/v1/kv/key?consistency=stale")?.text() == "1");
    }
    wait_until("the client library to be refused", TIMEOUT, || {
        let refused = runtime.block_on(client.list_within(&ListQuery::default(), LIMIT)).err();
        Ok(refused.filter(|error| error.code() == Some(Code::Unavailable)))
    })?;
    Ok(())
}

#[test]
fn the_second_site_takes_over_and_the_first_leads_again() -> Result<()> {
    let mut sites = stretched()?;
    let keys: Vec<_> = (0..32).map(|number| format!("key/{number}")).collect();
    let mut second = sites.cluster.node(1).client();
    keys.iter().try_for_each(|key| put(&mut second, key))?;
    put(&mut second, "probe")?;
    // To the others, a paused node is like one behind links that drop everything.
    sites.cluster.node_mut(0).pause()?;
    let cut = Instant::now();
    put(&mut second, "probe")?;
    println!("writes resume after {:?}", cut.elapsed());
    sites.await_leader(1)?;
    wait_until("the other two sites to be needed", TIMEOUT, || {
        let zone = sites.cluster.document(1, "/v1/cluster")?["zones"][2].take();
        Ok((zone["loss_stops_shards"] == 8 && zone["loss_stops_catalog"] == true).then_some(()))
    })?;
    sites.cluster.node_mut(0).resume()?;
    sites.await_leader(0)?;
    for key in &keys {
        wait_until(key, TIMEOUT, || {
            Ok((second.get(&format!("/v1/kv/{key}"))?.text() == "1").then_some(()))
        })?;
    }
    Ok(())
}

#[test]
fn status_has_the_round_trips_and_its_warning_ends_with_the_remedy() -> Result<()> {
    let sites = stretched()?;
    let cluster = &sites.cluster;
    ensure!(set(cluster, r#"{"leader_zones":["x"]}"#)? == 400);
    let await_status = |what, holds: &dyn Fn(&serde_json::Value) -> bool| {
        wait_until(what, TIMEOUT, || Ok(Some(cluster.document(0, "/v1/cluster")?).filter(holds)))
    };
    await_status("the round trip between the other sites", &|status| {
        let zone = &status["zones"][1];
        let time = zone["round_trips_us"]["c"].as_u64();
        time.is_some_and(|time| (40_000..60_000).contains(&time)) && zone["loss_stops_shards"] == 0
    })?;
    ensure!(set(cluster, r#"{"heartbeat_ms":10,"election_timeout_ms":50}"#)? == 400);
    let remedy = "`ringfort cluster set election_timeout=1s`";
    ensure!(set(cluster, r#"{"heartbeat_ms":50,"election_timeout_ms":390}"#)? == 200);
    await_status("the warning", &|status| status["warnings"].to_string().contains(remedy))?;
    ensure!(set(cluster, r#"{"election_timeout_ms":1000}"#)? == 200);
    let status =
        await_status("its end", &|status| !status["warnings"].to_string().contains("timeout"))?;
    let settings = &status["settings"];
    ensure!(settings["heartbeat_ms"] == 50 && settings["leader_zones"][1] == "b", "{settings}");
    Ok(())
}
