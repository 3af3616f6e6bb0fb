//! Latencies over three sites, and the loss of the one that leads.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use ringfort_testkit::http::{HttpClient, Response};
use ringfort_testkit::{Router, ServerOptions, StretchedCluster};

use crate::print_times;

const ROUND_TRIP: Duration = Duration::from_millis(40);
const ROUNDS: usize = 5;
const WRITERS: usize = 16;
/// How long the writers run before the loss, and after it.
const PHASES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(6)];

pub(crate) fn measure() -> Result<()> {
    let mut sites = StretchedCluster::start(ROUND_TRIP, ServerOptions::with_production_defaults)?;
    let [mut first, mut third] = [0, 2].map(|node| sites.cluster.node(node).client());
    let router = Router::start(&[sites.cluster.node(2).port()], |options| options)?;
    let mut near = router.client();
    let stale = |key: &str| format!("/v1/kv/{key}?max_staleness=2s");
    time("a put in the leaders' site", |key| Ok(first.put(key, &[b'v'; 256])?))?;
    time("a linearizable get there", |key| Ok(first.get(&format!("/v1/kv/{key}"))?))?;
    time("a stale get in another site", |key| Ok(third.get(&stale(key))?))?;
    time("the same through a router", |key| Ok(near.get(&stale(key))?))?;
    let outages = (0..ROUNDS).map(|round| lose_first_site(&mut sites, round));
    print_times(
        "the longest wait of a write when that site is lost",
        outages.collect::<Result<_>>()?,
    );
    Ok(())
}

fn time(what: &str, mut request: impl FnMut(&str) -> Result<Response>) -> Result<()> {
    let timed = |number| {
        let (key, began) = (format!("timed/{number}"), Instant::now());
        let answer = request(&key)?;
        ensure!(answer.status == 200, "{what}: {}", answer.text());
        Ok(began.elapsed())
    };
    print_times(what, (0..300).map(timed).collect::<Result<_>>()?);
    Ok(())
}

/// Returns the longest time that a write took with its retries. All of them have to exist afterwards.
fn lose_first_site(sites: &mut StretchedCluster, round: usize) -> Result<Duration> {
    let (port, began) = (sites.cluster.node(1).port(), Instant::now());
    let write = |writer: usize, until: Duration| -> Result<Vec<Duration>> {
        let (mut http, mut waits) = (HttpClient::new(port), Vec::new());
        while began.elapsed() < until {
            let (key, sent) = (format!("{round}/{writer}/{}", waits.len()), Instant::now());
            while http.put(&key, b"v")?.status != 200 {
                ensure!(sent.elapsed() < Duration::from_secs(60), "writes do not resume");
            }
            waits.push(sent.elapsed());
        }
        Ok(waits)
    };
    let waits = thread::scope(|scope| -> Result<Vec<_>> {
        let others = Vec::from_iter(
            (1..WRITERS).map(|writer| scope.spawn(move || write(writer, PHASES[0] + PHASES[1]))),
        );
        let mut waits = write(0, PHASES[0])?;
        // To the others, a paused node is like one behind links that drop everything.
        sites.cluster.node_mut(0).pause()?;
        for writer in others {
            waits.extend(writer.join().map_err(|_| anyhow!("a writer has panicked"))??);
        }
        Ok(waits)
    })?;
    sites.cluster.node_mut(0).resume()?;
    sites.await_leader(0)?;
    let found = sites.cluster.document(0, &format!("/v1/count?prefix={round}/"))?;
    ensure!(found["count"] == waits.len(), "{} writes were acknowledged: {found}", waits.len());
    waits.into_iter().max().context("nothing was written")
}
