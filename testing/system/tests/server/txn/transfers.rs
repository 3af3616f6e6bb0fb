//! Clients transfer between accounts while nodes are killed and paused. Jepsen found that blind retries in TiDB changed such sums.
//!
//! Transfers stay within banks of 100 accounts, so that one snapshot has all of a bank. Each also counts itself in a key of its client.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use ringfort_testkit::client::{Client, Error, Increment, Op, Txn};
use ringfort_testkit::{Cluster, Random, seed_from_environment, wait_until};
use ringfort_types::{Code, Key, Outcome};

use super::{block_on, key, library, library_with};
use crate::server::routers::number_from_environment;

const CLIENTS: usize = 32;
const BALANCE: i64 = 100;
const TIMEOUT: Duration = Duration::from_secs(5);
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Default)]
struct Tally {
    committed: AtomicU64,
    unknown: AtomicU64,
}

#[derive(Default)]
struct Banks {
    accounts: Vec<Vec<Key>>,
    /// For each client. The last one takes snapshots.
    tallies: Vec<Tally>,
    has_ended: AtomicBool,
}

fn number(value: Option<&Bytes>) -> i64 {
    value.map_or(0, |value| str::from_utf8(value).unwrap().parse().unwrap())
}

/// Returns whether the money was there.
async fn transfer(
    client: &Client,
    [from, to, count]: [&Key; 3],
    amount: i64,
    reads: bool,
) -> Result<bool, Error> {
    if reads {
        return client
            .transact(|txn| async move {
                let values = txn.get_many(&[from, to, count].map(Key::clone)).await?;
                if number(values[0].as_ref()) < amount {
                    return Ok(false);
                }
                for ((key, by), old) in
                    [(from, -amount), (to, amount), (count, 1)].into_iter().zip(values)
                {
                    txn.put(key, (number(old.as_ref()) + by).to_string(), None);
                }
                Ok(true)
            })
            .await;
    }
    let add = |(key, by): (&Key, _)| Op::increment(key.clone(), Increment::by(by).min(0));
    let txn =
        [(from, -amount), (to, amount), (count, 1)].into_iter().map(add).fold(Txn::new(), Txn::op);
    client.txn(&txn).await.map(|_| true)
}

async fn check_sum(client: &Client, bank: &[Key]) -> Result<(), Error> {
    let values = client.begin().get_many(bank).await?;
    let balances: Vec<_> = values.iter().map(|value| number(value.as_ref())).collect();
    assert_eq!(balances.iter().map(|it| it - BALANCE).sum::<i64>(), 0, "{balances:?}");
    assert!(balances.iter().all(|balance| *balance >= 0), "{balances:?}");
    Ok(())
}

impl Banks {
    async fn work(&self, ports: &[u16], own: usize, mut random: Random) -> Result<()> {
        let (client, count, tally) =
            (library_with(ports, TIMEOUT)?, key(&format!("count/{own}")), &self.tallies[own]);
        let mut below = |end: usize| usize::try_from(random.below(end as u64)).unwrap();
        while !self.has_ended.load(Relaxed) {
            let bank = &self.accounts[below(self.accounts.len())];
            let from = below(bank.len());
            let keys =
                [&bank[from], &bank[(from + 1 + below(bank.len() - 1)) % bank.len()], &count];
            let result = match own {
                CLIENTS => check_sum(&client, bank).await.map(|()| true),
                _ => transfer(&client, keys, i64::try_from(1 + below(30))?, below(2) == 0).await,
            };
            match result {
                Ok(is_done) => _ = tally.committed.fetch_add(is_done.into(), Relaxed),
                Err(error) => {
                    ensure!(
                        !matches!(
                            error.code(),
                            Some(
                                Code::Internal | Code::InvalidArgument | Code::IdempotencyMismatch
                            )
                        ),
                        "{error}"
                    );
                    tally
                        .unknown
                        .fetch_add((error.outcome == Some(Outcome::Unknown)).into(), Relaxed);
                }
            }
        }
        Ok(())
    }

    fn committed(&self) -> Vec<u64> {
        self.tallies.iter().map(|tally| tally.committed.load(Relaxed)).collect()
    }

    fn await_progress(&self) -> Result<()> {
        let before = self.committed();
        let progress = wait_until("progress of every client", WAIT_TIMEOUT, || {
            Ok(self.committed().iter().zip(&before).all(|(now, before)| now > before).then_some(()))
        });
        progress.with_context(|| format!("from {before:?} to {:?}", self.committed()))
    }

    /// Returns the number of faults.
    fn disturb(&self, cluster: &mut Cluster, seconds: u64, mut random: Random) -> Result<u64> {
        let (began, mut faults) = (Instant::now(), 0);
        while faults < 3 || began.elapsed().as_secs() < seconds {
            self.await_progress()?;
            let node = usize::try_from(random.below(3))?;
            match faults % 3 {
                0 => cluster.kill(node).and_then(|()| self.await_progress())?,
                1 => {
                    cluster.node_mut(node).pause()?;
                    self.await_progress()?;
                    cluster.node_mut(node).resume()?;
                }
                _ => cluster.kill_all()?,
            }
            cluster.start_all()?;
            faults += 1;
        }
        self.await_progress().map(|()| faults)
    }
}

#[test]
#[ignore = "slow: a campaign with a new seed"]
fn slow_transfers_keep_their_sum_and_happen_once() -> Result<()> {
    run(seed_from_environment()?, number_from_environment("RINGFORT_TRANSFER_SECONDS", 0)?)
}

fn run(seed: u64, seconds: u64) -> Result<()> {
    println!("RINGFORT_SEED={seed}");
    let all = std::env::var("RINGFORT_TRANSFER_ENGINE").ok();
    let mut cluster = Cluster::start(3, 3, |node, options| {
        let own = if node == 0 { crate::server::disk_engine() } else { "memory" };
        crate::server::with_small_segments(options.for_failover())
            .set("storage.engine", all.as_deref().unwrap_or(own))
    })?;
    cluster.await_feature_level()?;
    let accounts = 0..number_from_environment("RINGFORT_ACCOUNTS", 100)?;
    let accounts: Vec<_> = accounts.map(|n| key(&format!("account/{n}"))).collect();
    let tallies = (0..=CLIENTS).map(|_| Tally::default()).collect();
    let banks = &Banks {
        accounts: accounts.chunks(100).map(Vec::from).collect(),
        tallies,
        ..Banks::default()
    };
    let (ports, random) = (&cluster.ports(), Random::new(seed));
    for bank in &banks.accounts {
        let open = bank.iter().map(|key| Op::put(key.clone(), BALANCE.to_string(), None));
        block_on(async { Ok(library(ports)?.txn(&open.fold(Txn::new(), Txn::op)).await?) })?;
    }
    let faults = std::thread::scope(|scope| {
        let start = |own| {
            let random = random.fork(own as u64);
            scope.spawn(move || block_on(banks.work(ports, own, random)))
        };
        let clients: Vec<_> = (0..=CLIENTS).map(start).collect();
        let faults = banks.disturb(&mut cluster, seconds, random.fork(99));
        banks.has_ended.store(true, Relaxed);
        clients.into_iter().try_for_each(|client| client.join().unwrap()).and(faults)
    })?;
    let committed = banks.committed();
    let unknown: Vec<_> = banks.tallies.iter().map(|tally| tally.unknown.load(Relaxed)).collect();
    println!("{faults} faults; committed, and snapshots last: {committed:?}; unknown: {unknown:?}");
    block_on(async {
        let client = library(ports)?;
        for bank in &banks.accounts {
            check_sum(&client, bank).await?;
        }
        for own in 0..CLIENTS {
            let count = client.begin().get(&key(&format!("count/{own}"))).await?;
            let (count, least) = (u64::try_from(number(count.as_ref()))?, committed[own]);
            ensure!((least..=least + unknown[own]).contains(&count), "client {own} has {count}");
        }
        Ok(())
    })?;
    wait_until("the end of all locks", WAIT_TIMEOUT, || {
        let locks = |node| Ok(cluster.document(node, "/v1/diagnostics")?["locks"]["count"] == 0);
        Ok((0..3).map(locks).collect::<Result<Vec<_>>>()?.iter().all(|it| *it).then_some(()))
    })
}
