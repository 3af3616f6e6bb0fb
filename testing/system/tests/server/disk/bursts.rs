//! A disk is not full just because puts arrive quickly.

use anyhow::{Result, ensure};
use ringfort_testkit::{Cluster, Tmpfs};

use crate::server::with_small_segments;

static VALUE: [u8; 250_000] = [0; 250_000];

/// The puts write 128 MB to each disk of 512 MiB, and all of them overwrite one key.
#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn a_burst_of_overwrites_fills_no_disk() -> Result<()> {
    for nodes in [1, 3] {
        let homes = (0..nodes).map(|_| tempfile::tempdir()).collect::<Result<Vec<_>, _>>()?;
        let disks = homes.iter().map(|home| Tmpfs::mount(home.path(), 512 << 20));
        let disks = disks.collect::<Result<Vec<_>>>()?;
        let cluster = Cluster::start(nodes, nodes, |node, options| {
            // Each worker gets an eighth of the free space.
            let options = with_small_segments(options).set("server.workers", "8");
            options.data_dir(&disks[node].path().join("data"))
        })?;
        cluster.await_feature_level()?;
        let mut client = cluster.node(0).client();
        for number in 0..512 {
            let response = client.put("key", &VALUE)?;
            ensure!(response.status == 200, "put {number} on {nodes} nodes: {}", response.text());
        }
    }
    Ok(())
}
