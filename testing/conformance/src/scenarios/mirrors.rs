//! A client with the endpoints of a primary and of its mirror.

use anyhow::Result;
use ringfort_testkit::{MirroredPair, wait_until};
use serde_json::json;

use crate::scene::{Client, Scene, TIMEOUT, increment, url};

pub(super) fn switchover(scene: &Scene<'_>) -> Result<()> {
    let pair = MirroredPair::start(1, std::time::Duration::ZERO, |options| options)?;
    let [east, west] = pair.clusters.each_ref().map(|cluster| cluster.ports()[0]);
    let connect = |ports: &[u16]| Client::connect(scene.driver, &json!({"url": url(ports, "30s")}));
    let (client, mut count) = (connect(&[west, east])?, 0);
    assert_eq!(connect(&[west])?.fails(increment("n"))?, "not_primary not_applied");
    for primary in [0, 1] {
        client.put("watched", "before")?;
        let (watch, _) = client.open(json!({"do": "watch", "key": "watched"}))?;
        pair.await_following(1 - primary)?;
        pair.command(primary, &json!({"action": "switchover"}))?;
        wait_until("the new primary", TIMEOUT, || {
            count += client.all((0..8).map(|_| increment("n")))?.len();
            Ok((pair.status(primary)?["state"] == "following").then_some(()))
        })?;
        assert_eq!(client.value("n")?, count.to_string());
        assert_eq!(scene.driver.event(&watch)?["type"], "reset");
        client.stop(&watch)?;
    }
    Ok(())
}
