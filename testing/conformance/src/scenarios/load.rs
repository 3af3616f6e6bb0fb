//! Increments and transfers end exact while a tenth of the answers are lost and a node is killed, and a watch misses nothing.

use std::collections::VecDeque;
use std::sync::PoisonError;

use anyhow::{Context, Result};
use ringfort_testkit::proxy::{Fault, Proxy};
use ringfort_testkit::{Random, fixed_seed, seed_from_environment};
use serde_json::{Value, json};

use crate::scene::{Client, Scene, increment};

const COUNTERS: u64 = 10;
const ACCOUNTS: u64 = 50;
/// No transfer fails for want of money.
const BALANCE: u64 = 1_000_000;
const CONCURRENT: usize = 64;

pub(super) fn exact_under_faults(scene: &Scene<'_>) -> Result<()> {
    let seed = if scene.is_full { seed_from_environment()? } else { fixed_seed()? };
    run(scene, Random::new(seed)).with_context(|| format!("seed {seed}"))
}

fn run(scene: &Scene<'_>, mut random: Random) -> Result<()> {
    let increments: u64 = if scene.is_full { 10_000 } else { 1000 };
    let proxies =
        scene.ports.iter().map(|port| Proxy::start(*port)).collect::<Result<Vec<_>, _>>()?;
    let client = scene.behind(&proxies.iter().map(Proxy::port).collect::<Vec<_>>(), "50s")?;
    let account = |number: u64| scene.key(format!("account/{number}"));
    let counter = |number: u64| scene.key(format!("counter/{}", number % COUNTERS));
    client.all(
        (0..ACCOUNTS)
            .map(|it| json!({"op": "put", "key": account(it), "value": BALANCE.to_string()})),
    )?;
    let (watch, _) = client.open(json!({"do": "watch", "prefix": scene.key("counter/")}))?;
    for proxy in &proxies {
        let mut random = Random::new(random.next());
        proxy.set(move |_| if random.percent(10) { Fault::LoseAnswer } else { Fault::None });
    }
    let mut cluster = scene.cluster.lock().unwrap_or_else(PoisonError::into_inner);
    cluster.start_all()?;
    let (mut running, mut balances) = (VecDeque::new(), vec![BALANCE; usize::try_from(ACCOUNTS)?]);
    for call in 0..increments {
        running.push_back(client.send(increment(&counter(call)))?);
        if call % 10 == 0 {
            let (from, amount) = (random.below(ACCOUNTS), 1 + random.below(100));
            let to = (from + 1 + random.below(ACCOUNTS - 1)) % ACCOUNTS;
            balances[usize::try_from(from)?] -= amount;
            balances[usize::try_from(to)?] += amount;
            running.push_back(client.send(json!({"do": "transfer", "from": account(from), "to": account(to), "amount": amount}))?);
        }
        if call == increments / 3 {
            let node = cluster.leads_most()?;
            cluster.kill(node)?;
        }
        if call % (increments / 4) == increments / 8 {
            proxies.iter().for_each(Proxy::cut_watches);
        }
        finish(&client, &mut running, CONCURRENT)?;
    }
    finish(&client, &mut running, 0)?;
    assert!(proxies.iter().map(Proxy::faults).sum::<u64>() > 0);
    let values =
        |keys: Vec<String>| keys.iter().map(|key| client.value(key)).collect::<Result<Vec<_>>>();
    assert_eq!(
        values((0..COUNTERS).map(counter).collect())?,
        vec![(increments / COUNTERS).to_string(); 10]
    );
    assert_eq!(
        values((0..ACCOUNTS).map(account).collect())?,
        balances.iter().map(u64::to_string).collect::<Vec<_>>()
    );
    let mut seen = std::collections::HashMap::<Value, u64>::new();
    for _ in 0..increments {
        let mut event = scene.driver.event(&watch)?;
        let count = seen.entry(event["key"].take()).or_default();
        *count += 1;
        assert_eq!(
            event["value"],
            count.to_string(),
            "the watch has missed or repeated a change: {event}"
        );
    }
    client.stop(&watch)?;
    cluster.start_all()?;
    cluster.await_agreement().map(drop)
}

/// Waits for the oldest commands until only so many are left. None may fail.
fn finish(client: &Client<'_>, running: &mut VecDeque<u64>, left: usize) -> Result<()> {
    for id in running.drain(..running.len().saturating_sub(left)) {
        assert_ne!(client.result(id)?, false, "a transfer has found too little money");
    }
    Ok(())
}
