//! Watches and local copies.

use anyhow::{Context, Result};
use ringfort_testkit::proxy::{Fault, Proxy};
use ringfort_testkit::wait_until;
use serde_json::{Value, json};

use crate::scene::{Scene, TIMEOUT};

/// The next event in words: its type, its key without the scene's prefix, and its value.
pub(super) fn next(scene: &Scene<'_>, watch: &str) -> Result<String> {
    let event = scene.driver.event(watch)?;
    let words = ["type", "key", "value"].map(|name| event[name].as_str().unwrap_or(""));
    Ok(words.join(" ").replace(&scene.prefix, "").trim_end().to_owned())
}

/// Ends the watches of a proxy, and lets no new one through.
pub(super) fn interrupt(proxy: &Proxy) {
    proxy.set(|request| if request.is_watch() { Fault::LoseRequest } else { Fault::None });
    proxy.cut_watches();
}

/// Tells the next watch that its history is gone.
pub(super) fn lose_history(proxy: &Proxy) {
    let mut gone = Some(Fault::refusal(410, "history_gone"));
    proxy.set(move |request| gone.take_if(|_| request.is_watch()).unwrap_or(Fault::None));
}

pub(super) fn changes(scene: &Scene<'_>) -> Result<()> {
    let (client, [a, b]) = (scene.client()?, ["a", "b"].map(|name| scene.key(name)));
    client.put(&a, "old")?;
    let (watch, _) =
        client.open(json!({"do": "watch", "prefix": scene.prefix, "from": "state"}))?;
    assert_eq!([next(scene, &watch)?, next(scene, &watch)?], ["put a old", "current"]);
    let (one, _) = client.open(json!({"do": "watch", "key": a, "keys_only": true}))?;
    client.put(&format!("{a}a"), "longer")?;
    assert_eq!(next(scene, &watch)?, "put aa longer");
    let version = client.put(&a, "new")?;
    let event = scene.driver.event(&watch)?;
    assert_eq!([&event["value"], &event["version"]], [&json!("new"), &version]);
    client.ok(json!({"op": "delete", "key": a}))?;
    assert_eq!(
        [next(scene, &watch)?, next(scene, &one)?, next(scene, &one)?],
        ["delete a", "put a", "delete a"]
    );
    client.ok(json!({"op": "put", "key": b, "value": "brief", "ttl_ms": 50}))?;
    assert_eq!([next(scene, &watch)?, next(scene, &watch)?], ["put b brief", "expire b"]);
    client.stop(&watch)?;
    client.stop(&one)?;
    client.put(&a, "unseen")?;
    let token = event["token"].as_str().context("an event has no token")?;
    let (later, _) = client.open(json!({"do": "watch", "prefix": scene.prefix, "from": token}))?;
    while next(scene, &later)? != "put a unseen" {}
    client.stop(&later)?;
    assert_eq!(
        client.fails(json!({"do": "watch", "handle": "bad", "key": a, "from": "no-token"}))?,
        "invalid_argument"
    );
    Ok(())
}

pub(super) fn resuming(scene: &Scene<'_>) -> Result<()> {
    let (writer, (proxy, client), key) = (scene.client()?, scene.proxied("30s")?, scene.key("a"));
    let (watch, _) = client.open(json!({"do": "watch", "prefix": scene.prefix}))?;
    for round in 0..4 {
        interrupt(&proxy);
        let values = [format!("{round}a"), format!("{round}b")];
        values.iter().try_for_each(|value| writer.put(&key, value).map(drop))?;
        proxy.set(|_| Fault::None);
        assert_eq!(
            [next(scene, &watch)?, next(scene, &watch)?],
            values.map(|value| format!("put a {value}"))
        );
    }
    interrupt(&proxy);
    lose_history(&proxy);
    assert_eq!(
        [next(scene, &watch)?, next(scene, &watch)?, next(scene, &watch)?],
        ["reset", "put a 3b", "current"]
    );
    client.stop(&watch)
}

pub(super) fn local_copy(scene: &Scene<'_>) -> Result<()> {
    let (writer, (proxy, client)) = (scene.client()?, scene.proxied("30s")?);
    let [a, b, c] = ["a", "b\u{ff}", "c"].map(|name| scene.key(name));
    writer.put(&a, "1")?;
    let (copy, _) = client.open(json!({"do": "copy", "prefix": scene.prefix}))?;
    let items = || client.ok(json!({"do": "copied", "handle": copy}));
    let becomes = |wanted: Value| {
        wait_until("the copy to follow", TIMEOUT, || Ok((items()? == wanted).then_some(())))
    };
    assert_eq!(items()?, json!([{"key": a, "value": "1"}]));
    writer.put(&b, "2")?;
    writer.ok(json!({"op": "delete", "key": a}))?;
    becomes(json!([{"key": b, "value": "2"}]))?;
    interrupt(&proxy);
    writer.ok(json!({"op": "delete", "key": b}))?;
    writer.put(&c, "3")?;
    assert_eq!(items()?, json!([{"key": b, "value": "2"}]));
    lose_history(&proxy);
    becomes(json!([{"key": c, "value": "3"}]))?;
    client.stop(&copy)
}
