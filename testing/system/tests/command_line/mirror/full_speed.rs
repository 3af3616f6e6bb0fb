//! A mirror with little memory, whose primary gets `SETBIT`, `ZADD` and `APPEND` at full speed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringfort_testkit::{Cluster, RedisClient, free_ports};

use super::histories::{roll_back, take_images};
use super::support::Pair;
use crate::command_line::backup::support::{Bank, Shell, cluster, until};

const MEMORY_MIB: u64 = 512;
const BITMAP_BYTES: u64 = 8_000_000;
const MEMBERS: u64 = 50_000;
/// The number of steps after which the appended string begins again.
const LINES: u64 = 250_000;
/// The number of steps that are sent together.
const PIPELINE: u64 = 32;

/// One node, and its port for Redis.
struct Site {
    nodes: Cluster,
    redis_port: u16,
    history_mib: u64,
}

impl Site {
    fn start(history_mib: u64) -> Self {
        let redis_port = free_ports(1).unwrap()[0];
        let nodes = cluster(1, |_, options| {
            options
                .set("listen.redis", &format!("127.0.0.1:{redis_port}"))
                .set("limits.memory_bytes", &format!("{MEMORY_MIB}MiB"))
                .set("history.max_bytes", &format!("{history_mib}MiB"))
        });
        Self { nodes, redis_port, history_mib }
    }

    /// Writes several times the size of the history, spread over all shards.
    fn outrun_history(&self) {
        let (mut client, value) = (self.nodes.node(0).client(), vec![b'x'; 64 << 10]);
        for number in 0..3 * 16 * self.history_mib {
            // Beside writers at full speed, a node may ask for a retry.
            until("a put of filler", || {
                let status = client.put(&format!("filler/{}", number % 96), &value).unwrap().status;
                assert!(matches!(status, 200 | 429), "{status}");
                status == 200
            });
        }
    }

    fn connect(&self, database: usize) -> RedisClient {
        let mut client = RedisClient::connect(self.redis_port, None).unwrap();
        assert_eq!(client.call(&format!("SELECT {database}")).unwrap(), "+OK");
        client
    }

    fn peak_mib(&self) -> u64 {
        let info = self.connect(0).call("INFO memory").unwrap();
        let peak = info.lines().find_map(|line| line.strip_prefix("used_memory_peak:"));
        peak.unwrap().parse::<u64>().unwrap() >> 20
    }

    /// Checks that each database has the state after some of its commands. Returns the number of steps that each database has begun.
    #[track_caller]
    fn audit(&self) -> [u64; 2] {
        [0, 1].map(|database| {
            let mut client = self.connect(database);
            let [ranks, bits, lines] = ["ZRANGE ranks 0 -1 WITHSCORES", "GET bits", "GET lines"]
                .map(|command| client.call(command).unwrap());
            let steps = ranks.rsplit(' ').next().unwrap().parse::<u64>().unwrap() + 1;
            assert!(ranks == ranks_after(steps), "the sorted set after {steps} steps");
            // The state may lie between the commands of a step.
            let is_state = [(steps, steps), (steps + 1, steps), (steps, steps - 1)]
                .into_iter()
                .any(|(set, appended)| lines == lines_after(appended) && bits == bits_after(set));
            assert!(is_state, "the strings do not belong to the sorted set of {steps} steps");
            steps
        })
    }
}

/// The byte and the bit that a step writes, and the bit's value. The highest bit stays 0, so that the bitmap is text.
fn bit_of(step: u64) -> (u64, u64, u8) {
    let pass = step / BITMAP_BYTES;
    (step * 7919 % BITMAP_BYTES, 1 + pass % 7, u8::from((pass / 7).is_multiple_of(2)))
}

fn commands_of(step: u64) -> [String; 3] {
    let (byte, bit, value) = bit_of(step);
    [
        format!("SETBIT bits {} {value}", 8 * byte + bit),
        format!("ZADD ranks {step} m{}", step % MEMBERS),
        format!("{} lines {step:015},", if step.is_multiple_of(LINES) { "SET" } else { "APPEND" }),
    ]
}

fn bulk(text: &str) -> String {
    format!("${} {text}", text.len())
}

fn bits_after(steps: u64) -> String {
    let mut bits = vec![0_u8; BITMAP_BYTES.try_into().unwrap()];
    for (byte, bit, value) in (0..steps).map(bit_of) {
        let byte = &mut bits[usize::try_from(byte).unwrap()];
        *byte = *byte & !(0x80 >> bit) | value << (7 - bit);
    }
    bulk(str::from_utf8(&bits).unwrap())
}

fn ranks_after(steps: u64) -> String {
    let words = (steps.saturating_sub(MEMBERS)..steps)
        .flat_map(|step| [format!("m{}", step % MEMBERS), step.to_string()]);
    let words = Vec::from_iter(words.map(|word| bulk(&word)));
    format!("*{} {}", words.len(), words.join(" "))
}

fn lines_after(steps: u64) -> String {
    let first = steps.saturating_sub(1) / LINES * LINES;
    bulk(&String::from_iter((first..steps).map(|step| format!("{step:015},"))))
}

/// One client for each of two databases. No command may be refused.
struct Writers {
    stops: Arc<AtomicBool>,
    steps: Arc<[AtomicU64; 2]>,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    fn start(site: &Site) -> Self {
        let (stops, steps) = (Arc::<AtomicBool>::default(), Arc::<[AtomicU64; 2]>::default());
        let write = |database| {
            let (mut client, stops, steps) =
                (site.connect(database), Arc::clone(&stops), Arc::clone(&steps));
            let allocate = format!("SETBIT bits {} 0", 8 * BITMAP_BYTES - 1);
            assert!(client.call(&allocate).unwrap().starts_with(':'));
            std::thread::spawn(move || {
                while !stops.load(Relaxed) {
                    let first = steps[database].load(Relaxed);
                    let commands = (first..first + PIPELINE).flat_map(commands_of);
                    let text = String::from_iter(commands.map(|it| RedisClient::encode(&it)));
                    client.send(&text).unwrap();
                    for _ in 0..3 * PIPELINE {
                        let reply = client.reply().unwrap();
                        assert!(!reply.starts_with('-'), "{reply}");
                    }
                    steps[database].store(first + PIPELINE, Relaxed);
                }
            })
        };
        Self { threads: (0..2).map(write).collect(), stops, steps }
    }

    /// The steps of each database that were acknowledged.
    fn steps(&self) -> [u64; 2] {
        assert!(!self.threads.iter().any(JoinHandle::is_finished), "a writer has failed");
        self.steps.each_ref().map(|steps| steps.load(Relaxed))
    }

    fn await_more(&self, count: u64) {
        let wanted = self.steps().map(|steps| steps + count);
        until("steps", || self.steps().iter().zip(&wanted).all(|(steps, wanted)| steps >= wanted));
    }

    fn stop(self) -> [u64; 2] {
        self.stops.store(true, Relaxed);
        self.threads.into_iter().for_each(|thread| thread.join().unwrap());
        self.steps.each_ref().map(|steps| steps.load(Relaxed))
    }
}

fn delayed_writes(primary: &Shell<'_>) -> u64 {
    let (metrics, name) =
        (primary.http().get("/metrics").unwrap().text(), "ringfort_mirror_delayed_writes_total ");
    metrics.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()).unwrap()
}

#[test]
#[ignore = "slow: writes at full speed for `RINGFORT_MIRROR_SECONDS`"]
fn slow_a_mirror_follows_at_full_speed_and_again_after_a_pause_that_outlasts_the_history() {
    let seconds = std::env::var("RINGFORT_MIRROR_SECONDS").map_or(30, |it| it.parse().unwrap());
    let (home, [east, west]) = (tempfile::tempdir().unwrap(), [MEMORY_MIB / 8; 2].map(Site::start));
    let pair = Pair::start(home.path(), &east.nodes, &west.nodes);
    let (writers, began, mut lag_ms_max) = (Writers::start(&east), Instant::now(), 0);
    while began.elapsed().as_secs() < seconds {
        writers.await_more(PIPELINE * 8);
        let status = pair.west.mirror();
        assert_eq!(status["state"], "following", "after {:?}: {status}", began.elapsed());
        lag_ms_max = lag_ms_max.max(status["lag_ms"].as_u64().unwrap());
    }
    println!(
        "{} commands a second, a lag of at most {lag_ms_max} ms, {} delayed writes",
        3 * writers.steps().iter().sum::<u64>() / seconds,
        delayed_writes(&pair.east)
    );

    pair.cut();
    east.outrun_history();
    pair.mend();
    pair.west.becomes("recopying");
    let began = Instant::now();
    pair.west.becomes("following");
    println!("a new copy in {:?}", began.elapsed());
    pair.west.catches_up();

    let steps = writers.stop();
    pair.west.catches_up();
    let peaks = [&east, &west].map(Site::peak_mib);
    println!("peaks of {peaks:?} MiB");
    pair.east.ok("mirror switchover --yes");
    assert_eq!(west.audit(), steps);
    assert!(peaks.iter().all(|peak| *peak <= MEMORY_MIB), "{peaks:?}");
}

/// Promotes a mirror as soon as `is_due`, which gets the time since its new copy began. Returns that time, and whether the promoted
/// mirror has the data of the new copy.
fn promote_during_new_copy(is_due: impl Fn(&Shell<'_>, Duration) -> bool) -> (Duration, bool) {
    let (home, [east, west]) = (tempfile::tempdir().unwrap(), [4; 2].map(Site::start));
    Shell::new(home.path(), east.nodes.ports()).fill("ballast/", 2000, 4096);
    let pair = Pair::start(home.path(), &east.nodes, &west.nodes);
    let (writers, bank) = (Writers::start(&east), Bank::open(east.nodes.ports()[0]));
    writers.await_more(2000);
    let (before, transfers) = (writers.steps(), bank.transfers());
    pair.west.catches_up();
    pair.cut();
    east.outrun_history();
    let outrun = writers.steps();
    pair.mend();
    pair.west.becomes("recopying");
    let began = Instant::now();
    until("the moment", || is_due(&pair.west, began.elapsed()));
    let (moment, state) = (began.elapsed(), pair.west.mirror()["state"].take());
    // The old primary must not fence itself, because its writers expect no refusal.
    pair.cut();
    pair.west.ok("mirror promote --accept-loss");
    writers.stop();
    drop(bank);

    let steps = west.audit();
    let [has_earlier, is_new] = [before, outrun].map(|it| [0, 1].map(|db| steps[db] >= it[db]));
    assert!(has_earlier == [true; 2] && is_new[0] == is_new[1], "{before:?} {outrun:?} {steps:?}");
    assert!(pair.west.audit("bank/") >= transfers);
    assert!(pair.west.values("ballast/") == pair.east.values("ballast/"));
    println!("promoted after {moment:?} in the state {state}, with the new copy: {}", is_new[0]);
    (moment, is_new[0])
}

#[test]
#[ignore = "slow: starts a mirror for each moment"]
fn slow_a_promotion_during_a_new_copy_gives_a_state_that_the_primary_once_had() {
    let has_ended = |mirror: &Shell<'_>| mirror.mirror()["state"] == "following";
    let (time, is_new) = promote_during_new_copy(|mirror, _| has_ended(mirror));
    assert!(is_new);
    let are_new = [0, 1, 2, 3].map(|part| promote_during_new_copy(|_, t| t >= time * part / 4).1);
    assert!(are_new.contains(&false), "each copy has ended before its promotion");
    // A shard refuses stale reads while it applies its copy.
    let switches = |mirror: &Shell<'_>| mirror.stale("%7Bredis0%7D/absent").status == 503;
    assert!(promote_during_new_copy(|mirror, _| switches(mirror) || has_ended(mirror)).1);
}

#[test]
#[ignore = "slow: writes until the whole history is replaced"]
fn slow_a_primary_that_was_put_back_and_has_outrun_its_history_never_overwrites_its_mirror() {
    let (home, [mut east, west]) = (tempfile::tempdir().unwrap(), [4; 2].map(Site::start));
    let pair = Pair::start(home.path(), &east.nodes, &west.nodes);
    // The images get the proofs of an earlier cut.
    pair.east.fill("early/", 100, 16);
    pair.west.catches_up();
    take_images(&mut east.nodes, home.path());
    let writers = Writers::start(&east);
    writers.await_more(2000);
    let lost = writers.stop();
    pair.west.catches_up();
    pair.cut();
    roll_back(&mut east.nodes, home.path());
    let writers = Writers::start(&east);
    // The history passes the positions that the mirror has, so its length does not show the rollback.
    writers.await_more(2 * lost[0].max(lost[1]));
    writers.stop();
    east.outrun_history();

    pair.mend();
    for _ in 0..2 {
        pair.west.becomes("broken");
        let problem = pair.west.mirror()["problem"].to_string();
        assert!(problem.contains("cannot prove that it continues"), "{problem}");
        pair.west.run("mirror resync --yes").exits(3).says("--accept-loss");
        pair.west.ok("mirror start");
    }
    pair.west.becomes("broken");
    pair.west.ok("mirror promote --accept-loss");
    assert_eq!((west.audit(), pair.west.items("filler/").len()), (lost, 0));
}
