//! Eight consumers work off jobs. They are dropped with their connections at random moments, and nodes are killed.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use ringfort_check::{Ack, Delivery, check_deliveries};
use ringfort_testkit::{Random, ServerOptions, fixed_seed, seed_from_environment, wait_until};
use serde_json::json;

use crate::server::auth::support::send;
use crate::server::mixed_cluster_with;
use crate::server::routers::number_from_environment;
use crate::server::txn::{block_on, key, library};

const LEASE: Duration = Duration::from_secs(2);

struct Group {
    began: Instant,
    deliveries: Mutex<Vec<Delivery>>,
    has_ended: AtomicBool,
}

impl Group {
    fn now_us(&self) -> u64 {
        self.began.elapsed().as_micros().try_into().unwrap()
    }

    fn len(&self) -> u64 {
        self.deliveries.lock().unwrap().len() as u64
    }

    async fn consume(&self, ports: &[u16]) -> Result<()> {
        let client = library(ports)?;
        let stream = client.stream(&key("jobs"));
        loop {
            let leased_until_us = self.now_us() + u64::try_from(LEASE.as_micros())?;
            let Some(job) = stream.claim("g", 1, LEASE, LEASE).await?.items.pop() else { continue };
            ensure!(job.message.value == job.message.id.to_string());
            let delivery = Delivery {
                id: job.message.id,
                number: job.deliveries,
                leased_until_us,
                returned_us: self.now_us(),
                ack: Ack::Sent,
            };
            let place = {
                let mut all = self.deliveries.lock().unwrap();
                all.push(delivery);
                all.len() - 1
            };
            if stream.ack("g", &[&job.receipt]).await? == [true] {
                self.deliveries.lock().unwrap()[place].ack = Ack::Accepted;
            }
        }
    }

    /// Returns how often the consumer was dropped.
    async fn consume_in_spells(&self, ports: &[u16], mut random: Random) -> Result<u64> {
        let mut spells = 0;
        while !self.has_ended.load(Relaxed) {
            tokio::time::timeout(Duration::from_millis(random.below(1000)), self.consume(ports))
                .await
                .ok()
                .transpose()?;
            spells += 1;
        }
        Ok(spells)
    }
}

#[test]
fn each_job_is_done_and_is_repeated_only_after_its_lease() -> Result<()> {
    run(fixed_seed()?, 200)
}

#[test]
#[ignore = "slow: a campaign with a new seed"]
fn slow_each_job_is_done_and_is_repeated_only_after_its_lease() -> Result<()> {
    run(seed_from_environment()?, number_from_environment("RINGFORT_JOBS", 1000)?)
}

fn run(seed: u64, jobs: u64) -> Result<()> {
    println!("RINGFORT_SEED={seed}");
    let mut cluster = mixed_cluster_with(ServerOptions::for_failover)?;
    for ids in Vec::from_iter(1..=jobs).chunks(1000) {
        let ops: Vec<_> = ids
            .iter()
            .map(|id| json!({"op": "append", "key": "jobs", "value": id.to_string()}))
            .collect();
        ensure!(
            send(
                &mut cluster.node(0).client(),
                "POST",
                "/v1/batch",
                &json!({"ops": ops, "atomic": true})
            )?
            .status
                == 200
        );
    }
    let (group, ports) = (
        &Group { began: Instant::now(), deliveries: Mutex::default(), has_ended: false.into() },
        &cluster.ports(),
    );
    let timeout = Duration::from_secs(120 + jobs / 200);
    let mut disturb = || {
        for node in 0..3 {
            let done = |sevenths: u64| {
                wait_until("jobs", timeout, || {
                    Ok((group.len() >= jobs * sevenths / 7).then_some(()))
                })
            };
            done(2 * node + 1)?;
            cluster.kill(node.try_into()?)?;
            done(2 * node + 2)?;
            cluster.start_node(node.try_into()?)?;
        }
        let idle = json!([{"name": "g", "pending": 0, "backlog": 0}]);
        wait_until("the last job", timeout, || {
            Ok((super::basic_members(
                &cluster.node(0).client().get("/v1/streams/jobs/info")?.json(),
            )["groups"]
                == idle)
                .then_some(()))
        })
    };
    let spells = std::thread::scope(|scope| {
        let consumers: Vec<_> = (0..8)
            .map(|own| {
                scope.spawn(move || {
                    block_on(group.consume_in_spells(ports, Random::new(seed ^ own)))
                })
            })
            .collect();
        let disturbed = disturb();
        group.has_ended.store(true, Relaxed);
        let spells =
            consumers.into_iter().map(|consumer| consumer.join().unwrap()).sum::<Result<u64>>()?;
        disturbed.map(|()| spells)
    })?;
    eprintln!(
        "{jobs} jobs, {} deliveries, {spells} consumers dropped, {:?}",
        group.len(),
        group.began.elapsed()
    );
    check_deliveries(jobs, &group.deliveries.lock().unwrap())
        .map_err(|breach| anyhow!("{breach:?}"))
}
