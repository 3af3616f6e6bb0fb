//! Forged messages in every state of a replica.
//!
//! None of them may cause a panic, replace committed entries, or be dropped without being counted.
//! `RINGFORT_CAMPAIGN=full` runs many seeds (in a release build), `RINGFORT_SEED=n` a single one.

mod attacker;
mod cases;
mod forger;
mod scene;

use std::time::Duration;

use ringfort_raft::{Body, Counters, Group, Message};
use ringfort_sim_random::Random;
use ringfort_types::Term;

use crate::campaign::size;
use forger::Forger;
use scene::{Scene, Victim};

/// Messages of one run.
const MESSAGES: usize = 300;

/// The seeds of a test: a few, those of a campaign, or the requested one.
fn seeds(few: u64) -> std::ops::Range<u64> {
    match std::env::var("RINGFORT_SEED") {
        Ok(seed) => {
            let seed = seed.parse().unwrap();
            seed..seed + 1
        }
        Err(_) => 0..size(few, 100 * few),
    }
}

/// Prints how to run a failing seed again.
struct Replay(&'static str, u64);

impl Drop for Replay {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let Self(test, seed) = self;
            eprintln!(
                "RINGFORT_SEED={seed} cargo test -p ringfort-raft --test main {test} -- --nocapture"
            );
        }
    }
}

/// Counts events in the attacked replicas, to show that the messages have effects.
#[derive(Debug, Default)]
struct Reached {
    answers: usize,
    dropped: u64,
    truncations: u64,
    snapshots_installed: u64,
    terms_led: u64,
    wakes: u64,
}

impl Reached {
    fn add(&mut self, counters: &Counters) {
        self.dropped += dropped(counters);
        self.truncations += counters.truncations;
        self.snapshots_installed += counters.snapshots_installed;
        self.terms_led += counters.terms_led;
        self.wakes += counters.woken;
    }
}

#[test]
fn no_message_causes_a_panic_or_replaces_committed_entries() {
    let mut reached = Reached::default();
    for seed in seeds(30) {
        let _replay = Replay("no_message_makes", seed);
        for scene in Scene::ALL {
            attack(scene, seed, &mut reached);
        }
    }
    println!("{reached:?}");
    let Reached { answers, dropped, truncations, snapshots_installed, terms_led, wakes } = reached;
    assert!(answers > 0 && dropped > 0 && wakes > 0, "{answers} {dropped} {wakes}");
    assert!(truncations > 0 && snapshots_installed > 0, "{truncations} {snapshots_installed}");
    assert!(terms_led > 0, "forged messages never elected a leader");
}

/// Sends arbitrary messages for a while.
fn attack(scene: Scene, seed: u64, reached: &mut Reached) {
    let mut random = Random::new(seed);
    let mut victim = Victim::new(scene);
    victim.lazy = [0, 30, 90][random.index(3)];
    for number in 0..MESSAGES {
        let message = Forger::new(&mut random, victim.group()).message();
        let context = format!("{scene:?}, message {number}: {message:?}");
        let caught = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            victim.receive(message.clone());
            if random.one_in(20) {
                victim.receive(message);
            }
            step(&mut victim, &mut random, reached);
        }));
        if let Err(panic) = caught {
            eprintln!("{context}");
            std::panic::resume_unwind(panic);
        }
    }
    reached.add(victim.group().counters());
}

/// The host executes effects, lets time pass, makes requests, and restarts the process.
fn step(victim: &mut Victim, random: &mut Random, reached: &mut Reached) {
    let said = victim.host(random);
    reached.answers += said.len();
    // A message has a limited effect: one message to each peer, and one for each entry in flight.
    assert!(said.len() < 2000, "{} messages at once", said.len());
    if random.one_in(4) {
        victim.now = victim.now + Duration::from_millis(random.below(400));
        let now = victim.now;
        victim.group_mut().handle_tick(now);
    }
    match random.below(150) {
        0..=15 => {
            let now = victim.now;
            let _refused = victim.group_mut().propose(now, bytes::Bytes::from_static(b"p"));
        }
        16..=25 => _ = victim.node.compact(),
        26..=40 => victim.ask(random),
        41 => {
            reached.add(victim.group().counters());
            victim.restart();
        }
        _ => {}
    }
}

/// The state of the group without its counters, as text for comparisons.
fn without_counters(group: &Group) -> String {
    let text = format!("{group:?}");
    let from = text.find("counters: Counters {").unwrap();
    let end = from + text[from..].find('}').unwrap();
    text[..from].to_owned() + &text[end..]
}

fn dropped(counters: &Counters) -> u64 {
    counters.dropped_misaddressed
        + counters.dropped_stale
        + counters.dropped_unknown
        + counters.dropped_impossible
}

#[test]
fn impossible_messages_change_nothing_and_are_counted() {
    for seed in seeds(30) {
        let _replay = Replay("what_cannot_be", seed);
        for scene in Scene::ALL {
            if scene == Scene::Silent {
                continue;
            }
            let mut random = Random::new(seed);
            let mut victim = Victim::new(scene);
            for _ in 0..20 {
                let mut forger = Forger::new(&mut random, victim.group());
                let misaddressed = forger.random.one_in(2);
                let message =
                    if misaddressed { forger.misaddressed() } else { forger.impossible() };
                let (before, counters) =
                    (without_counters(victim.group()), *victim.group().counters());
                let context = format!("{scene:?}: {message:?}");
                victim.receive(message);
                let after = victim.group().counters();
                assert_eq!(without_counters(victim.group()), before, "{context}");
                let (counted, was) = if misaddressed {
                    (after.dropped_misaddressed, counters.dropped_misaddressed)
                } else {
                    (after.dropped_impossible, counters.dropped_impossible)
                };
                assert_eq!(counted, was + 1, "{context}");
                assert_eq!(dropped(after), dropped(&counters) + 1, "{context}");
            }
        }
    }
}

#[test]
fn messages_of_old_terms_change_nothing_and_are_answered() {
    for seed in seeds(30) {
        let _replay = Replay("an_old_term", seed);
        for scene in Scene::ALL {
            let mut random = Random::new(seed);
            let mut victim = Victim::new(scene);
            victim.host(&mut random);
            let newest = victim.group().leader().term;
            if scene == Scene::Silent || newest < Term(2) {
                continue;
            }
            for _ in 0..20 {
                let mut message = Forger::new(&mut random, victim.group()).message();
                message.term = Term(random.between(1, newest.0 - 1));
                (message.to, message.from) =
                    (victim.group().id(), ringfort_types::ReplicaId(random.between(70, 79)));
                if matches!(message.body, Body::PreVote { .. }) {
                    continue;
                }
                let (before, counters) =
                    (without_counters(victim.group()), dropped(victim.group().counters()));
                let (from, context) = (message.from, format!("{scene:?}: {message:?}"));
                victim.receive(message);
                assert_eq!(dropped(victim.group().counters()), counters + 1, "{context}");
                let said = victim.host(&mut random);
                assert!(said.iter().all(|answer| tells_of(answer, newest)), "{context}: {said:?}");
                assert!(said.iter().all(|answer| answer.to == from), "{context}: {said:?}");
                assert_eq!(without_counters(victim.group()), before, "{context}");
            }
        }
    }
}

fn tells_of(answer: &Message, term: Term) -> bool {
    let tells = matches!(answer.body, Body::OldTerm | Body::VoteAnswer { granted: false });
    tells && answer.term == term
}
