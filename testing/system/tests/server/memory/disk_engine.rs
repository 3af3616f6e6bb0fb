//! An engine on disk takes more data than the process has memory: its caches and the page cache refuse nothing.

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Server, ServerOptions, wait_until};

use super::{MIB, TIMEOUT, expect_below, expect_value, key, value};

const LIMIT: u64 = 160 * MIB;
/// More than the limit.
const PUTS: u32 = 170;

fn run(server: &mut Server) -> Result<()> {
    let mut client = server.client();
    for number in 0..PUTS {
        // Changes may arrive faster than a slow disk takes them.
        wait_until("a put to be accepted", TIMEOUT, || {
            let response = client.put(&key(number), &value(number))?;
            ensure!([200, 429].contains(&response.status), "put {number}: {}", response.text());
            Ok((response.status == 200).then_some(()))
        })?;
    }
    for number in (0..PUTS).step_by(7) {
        expect_value(&mut client, number)?;
    }
    expect_below(server, LIMIT)?;
    server.kill()?;
    server.restart()?;
    let mut client = server.client();
    (0..PUTS).step_by(11).try_for_each(|number| expect_value(&mut client, number))?;
    expect_below(server, LIMIT)
}

#[test]
#[ignore = "slow: writes more than fits into the memory"]
fn slow_an_engine_on_disk_stores_more_than_fits_into_the_memory() -> Result<()> {
    let options = ServerOptions::new()
        .set("storage.engine", crate::server::disk_engine())
        .set("storage.cache_bytes", "1GiB")
        .set("limits.memory_bytes", "160MiB");
    let mut server = options.start()?;
    let result = run(&mut server);
    result.with_context(|| format!("the server's log:\n{}", server.log_text()))
}
