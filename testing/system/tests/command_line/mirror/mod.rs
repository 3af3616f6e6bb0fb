//! `ringfort mirror` against real clusters.

mod clients;
mod disasters;
mod full_speed;
mod histories;
mod pairing;
mod queues;
mod recoveries;
mod refusals;
mod revocations;
mod secured;
mod slow_nodes;
pub(crate) mod support;

use ringfort_testkit::Router;
use serde_json::{Value, json};

use crate::command_line::backup::support::{Bank, Shell, cluster, single, until};
use ringfort_testkit::command_line::executable;
use support::{Pair, url};

const ONCE: (&str, &str) = ("Idempotency-Key", "once");

#[test]
fn a_mirror_has_everything_with_other_engines_through_routers() {
    let home = tempfile::tempdir().unwrap();
    let source =
        cluster(1, |_, options| options.with_production_sizes().set("server.workers", "2"));
    let mirror = cluster(3, |node, options| {
        options.with_production_sizes().set("storage.engine", ["lsm", "lsm", "memory"][node])
    });
    let routers = [&source, &mirror].map(|nodes| {
        Router::start(&nodes.ports(), |options| options.binary(executable())).unwrap()
    });
    let [east, west] = [0, 1].map(|router| Shell::new(home.path(), vec![routers[router].port()]));
    east.fill("small/", 3000, 32);
    east.fill("large/", 4, 1 << 20);
    let early = east.put_with("early", &[ONCE]).json();
    east.ok("stream add jobs a");
    west.ok(&format!("mirror start --from {}", url(east.ports[0])));
    west.becomes("following");
    assert_eq!(east.post("/v1/delete", &json!({ "prefix": "small/001" })).json()["deleted"], 1000);
    for (key, value) in
        [("%FF%00{", &b"\xfe\0"[..]), ("lease?ttl=1h", b"held"), ("largest", &vec![b'x'; 8 << 20])]
    {
        assert_eq!(east.http().put(key, value).unwrap().status, 200);
    }
    for line in ["jobs b", "jobs c --ttl 1h", "gone x"] {
        east.ok(&format!("stream add {line}"));
    }
    east.ok("stream delete gone");
    let claimed = east.post("/v1/streams/jobs/groups/g/claim?limit=2&lease=1h", &json!({})).json();
    east.post(
        "/v1/streams/jobs/groups/g/ack",
        &json!({ "receipts": [claimed["items"][0]["receipt"]] }),
    );
    let absent = [("Idempotency-Key", "failed"), ("If-None-Match", "*")];
    assert_eq!(east.put_with("early", &absent).status, 412);
    east.ok("kv del early");
    west.catches_up();
    assert_eq!(west.stale("lease").header("etag"), east.stale("lease").header("etag"));
    refuses_all_but_stale_reads(&west, &url(east.ports[0]));
    west.ok("backup create of-mirror.rfb").says("backed up 2,007 keys");

    let mut watch = east
        .http()
        .lines("/v1/watch?prefix=lease")
        .unwrap()
        .map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap_or_default());
    let token = watch.find_map(|line| line["token"].as_str().map(str::to_owned)).unwrap();
    let without_ttl = |shell: &Shell<'_>| {
        Vec::from_iter(
            shell
                .items("")
                .into_iter()
                .map(|(key, item)| (key, item["version"].clone(), item["value"].clone())),
        )
    };
    let resumed =
        || west.http().get(&format!("/v1/watch?prefix=lease&from={token}")).unwrap().status;
    assert_eq!(resumed(), 409);
    let before = without_ttl(&east);
    west.ok("mirror switchover --yes").says("is now the primary");
    assert!(watch.any(|line| line["code"] == "not_primary"));
    until("the refusal of the token", || resumed() == 410);
    assert!(without_ttl(&west) == before);
    assert!((3_000_000..=3_610_000).contains(&west.items("lease")[""]["ttl_ms"].as_u64().unwrap()));
    let replayed = west.put_with("early", &[ONCE]);
    assert_eq!((replayed.json(), replayed.header("ringfort-replayed")), (early, Some("true")));
    assert_eq!(west.put_with("early", &absent).status, 412);
    let again = west.post("/v1/streams/jobs/groups/g/claim?limit=9", &json!({})).json();
    let jobs =
        again["items"].as_array().unwrap().iter().map(|job| json!([job["id"], job["deliveries"]]));
    assert_eq!(Vec::from_iter(jobs), [json!([2, 2]), json!([3, 1])]);
    assert_eq!(west.http().get("/v1/streams/gone/info").unwrap().status, 404);
    refuses_all_but_stale_reads(&east, &url(west.ports[0]));
}

fn refuses_all_but_stale_reads(mirror: &Shell<'_>, primary: &str) {
    let ops = json!({ "ops": [{ "op": "put", "key": "a", "value": "1" }, { "op": "put", "key": "b", "value": "1" }] });
    let mut refusals = vec![
        mirror.put_with("a", &[]).json(),
        mirror.post("/v1/txn", &ops).json(),
        mirror.post("/v1/batch", &ops).json()["results"][0].clone(),
    ];
    refusals.extend(
        ["/v1/streams/jobs", "/v1/channels/news"]
            .map(|target| mirror.post(target, &json!(1)).json()),
    );
    refusals.push(mirror.post("/v1/delete", &json!({ "prefix": "small/" })).json());
    assert!(refusals.iter().all(|refusal| refusal["outcome"] == "not_applied"), "{refusals:?}");
    for target in ["/v1/kv/lease", "/v1/kv", "/v1/count", "/v1/watch?prefix=a", "/v1/streams/jobs"]
    {
        refusals.push(mirror.http().get(target).unwrap().json());
    }
    for refusal in refusals {
        assert_eq!(
            json!([refusal["status"], refusal["code"], refusal["primary"]]),
            json!([409, "not_primary", primary]),
            "{refusal}"
        );
    }
    mirror.run("kv put a 1").exits(3).says("not_primary").says(primary);
    assert_eq!(mirror.stale("lease").text(), "held");
}

#[test]
fn switchovers_there_and_back_lose_nothing_under_load() {
    let (home, east, west) =
        (tempfile::tempdir().unwrap(), cluster(3, |_, options| options), single());
    let pair = Pair::start(home.path(), &east, &west);
    let bank = Bank::open(east.ports()[1]);
    for generation in [2, 4] {
        bank.await_more(40);
        pair.east.ok(&format!("mirror switchover --yes --to {}", pair.to_west.url()));
        pair.east
            .ok(&format!("mirror switchover --yes --to {}", pair.to_west.url()))
            .says("already");
        let (acknowledged, status) = (bank.transfers(), pair.west.mirror());
        assert!(pair.west.audit("bank/") >= acknowledged);
        assert_eq!(
            (&status["role"], &status["generation"]),
            (&json!("primary"), &json!(generation))
        );
        pair.west.ok(&format!("kv put written/in-the-west {generation}"));
        pair.east.ok("mirror switchover --yes");
        assert_eq!(pair.east.ok("kv get written/in-the-west").text(), generation.to_string());
    }
    bank.await_more(10);
    let acknowledged = bank.transfers();
    drop(bank);
    assert!(pair.east.audit("bank/") >= acknowledged);
}

/// Each cluster is killed at some step. A switchover ends by itself, or is cancelled.
#[test]
fn a_switchover_survives_crashes_and_ends_without_its_mirror() {
    let (home, mut nodes) = (tempfile::tempdir().unwrap(), [single(), single()]);
    let pair = Pair::start(home.path(), &nodes[0], &nodes[1]);
    let (shells, mut primary) = ([&pair.east, &pair.west], 0);
    for (round, state) in
        ["handing_over", "handed_over", "handing_over", "handed_over"].into_iter().enumerate()
    {
        shells[primary].ok(&format!("kv put k{round} v"));
        shells[1 - primary].catches_up();
        assert_eq!(
            shells[primary].post("/v1/mirror", &json!({ "action": "switchover" })).status,
            200
        );
        until(state, || {
            [state, "following"].iter().any(|reached| shells[primary].mirror()["state"] == *reached)
                || state == "handing_over"
        });
        let victim = (primary + round / 2) % 2;
        nodes[victim].kill(0).unwrap();
        nodes[victim].start_node(0).unwrap();
        let serves = |site: usize| {
            shells[site].mirror()["state"] == "serving"
                && shells[1 - site].mirror()["state"] == "following"
        };
        until("one primary", || {
            (0..2).find(|site| serves(*site)).map(|site| primary = site).is_some()
        });
        assert_eq!(shells[primary].items("k").len(), round + 1);
        assert_eq!(shells[1 - primary].put_with("x", &[]).status, 409);
    }
    shells[1 - primary].catches_up();
    [&pair.to_east, &pair.to_west][primary].cut();
    shells[primary].run("mirror switchover --yes").exits(3).says("was cancelled");
    shells[primary].becomes("serving");
    shells[primary].ok("kv put after v");
}

#[test]
fn restarts_of_either_cluster_leave_no_gap_and_delete_nothing() {
    let (home, mut east, mut west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    pair.east.fill("k/", 3000, 16);
    for part in 0..2 {
        pair.east.post("/v1/delete", &json!({ "prefix": format!("k/00{part}") }));
        west.kill(0).unwrap();
        pair.east.ok(&format!("kv del k/00200{part}"));
        west.start_node(0).unwrap();
        east.kill(0).unwrap();
        east.start_node(0).unwrap();
    }
    pair.west.catches_up();
    assert_eq!(pair.west.http().get("/v1/count?consistency=stale").unwrap().json()["count"], 998);
}

#[test]
fn a_further_mirror_does_not_take_over_in_a_switchover() {
    let (home, [east, west, north]) = (tempfile::tempdir().unwrap(), [(); 3].map(|()| single()));
    let further = Shell::new(home.path(), north.ports());
    further.ok(&format!("mirror start --from {}", url(east.ports()[0])));
    further.becomes("following");
    Shell::new(home.path(), east.ports()).ok("mirror stop");
    let pair = Pair::start(home.path(), &east, &west);
    pair.east.ok("mirror switchover --yes");
    further.becomes("broken");
    assert_eq!(
        [further.put_with("k", &[]).status, pair.west.put_with("k", &[]).status],
        [409, 200]
    );
}

#[test]
fn a_switchover_keeps_the_generations_of_streams_and_a_promotion_changes_them() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let both = Shell::new(home.path(), [east.ports(), west.ports()].concat());
    both.fill("k/", 200, 8);
    both.ok("stream add copied a");
    let pair = Pair::start(home.path(), &east, &west);
    both.ok("stream add followed a");
    let generations = |shell: &Shell<'_>| {
        ["copied", "followed"].map(|name| {
            let read = shell.http().get(&format!("/v1/streams/{name}")).unwrap().json();
            read["generation"].as_u64().unwrap()
        })
    };
    let before = generations(&pair.east);
    pair.west.ok("mirror switchover --yes");
    assert_eq!(generations(&pair.west), before);
    both.ok("kv put found primary");
    assert_eq!(pair.west.ok("kv get found").text(), "primary");

    pair.east.catches_up();
    pair.cut();
    pair.east.ok("mirror promote --accept-loss");
    let after = generations(&pair.east);
    assert!(after[0] > before[0] && after[1] > before[1], "{before:?}, and then {after:?}");
}

#[test]
fn a_switchover_to_one_known_address_keeps_the_other_addresses() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    let (from, named, other) = (pair.to_east.url(), pair.to_west.url(), url(west.ports()[0]));
    pair.west.ok(&format!("mirror start --from {from} --advertise {other},{named}"));
    pair.west.catches_up();
    pair.east.ok(&format!("mirror switchover --yes --to {named}"));
    assert_eq!(pair.east.mirror()["peer"], json!([named, other]));
}
