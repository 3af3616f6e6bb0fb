//! A router holds the answers of nodes within its limits.

use anyhow::{Result, ensure};
use ringfort_testkit::{Router, ServerOptions};

use super::{MIB, expect_below};

#[test]
fn a_router_stays_near_its_limit_while_many_large_answers_arrive() -> Result<()> {
    let node = ServerOptions::new().with_production_sizes().set("cluster.shards", "1").start()?;
    let router = Router::start(&[node.port()], |options| {
        options.set("server.workers", "1").set("limits.inflight_bytes", "16MiB")
    })?;
    // As text, each of these bytes takes six.
    ensure!(node.client().put("zeros", &vec![0; 2 << 20])?.status == 200);
    let list = || -> Result<u16> {
        let mut client = router.client().with_header("Ringfort-Timeout-Ms", "60000");
        Ok(client.get("/v1/kv?encoding=base64")?.status)
    };
    let statuses = std::thread::scope(|scope| {
        let calls: Vec<_> = (0..24).map(|_| scope.spawn(list)).collect();
        calls.into_iter().map(|call| call.join().unwrap()).collect::<Result<Vec<_>>>()
    })?;
    let is_valid = statuses.iter().all(|status| [200, 429].contains(status));
    ensure!(is_valid && statuses.contains(&200), "{statuses:?}");
    expect_below(&router, 100 * MIB)
}
