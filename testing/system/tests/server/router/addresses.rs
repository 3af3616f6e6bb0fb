//! A router in another network than that of the addresses in the map.

use std::time::Duration;

use anyhow::{Result, ensure};
use ringfort_testkit::{Router, ServerOptions, free_ports, wait_until};

#[test]
fn nodes_are_dialled_at_the_address_that_is_made_from_their_id() -> Result<()> {
    let advertised = format!("127.0.0.1:{}", free_ports(1)?[0]);
    let node = ServerOptions::new().set("node.id", "localhost");
    let node = node.set("listen.advertise_client", &advertised).start()?;
    let pattern = format!("{{id}}:{}", node.port());
    let router =
        Router::start(&[node.port()], |options| options.set("router.node_address", &pattern))?;
    let mut client = router.client();
    let up = format!("ringfort_router_node_up{{address=\"localhost:{}\"}} 1", node.port());
    wait_until(&up, Duration::from_secs(60), || Ok(client.get("/metrics")?.text().find(&up)))?;
    ensure!(client.put("k", b"v")?.status == 200);
    ensure!(!client.get("/metrics")?.text().contains(&advertised));
    // Clients still get the advertised address.
    ensure!(client.get("/v1/cluster/map")?.text().contains(&advertised));
    Ok(())
}
