//! One cluster over three sites: where its leaders are, what requests cost, and how much a long link carries.

use std::collections::BTreeSet;
use std::time::Duration;

use ringfort_check::Operation;
use ringfort_types::{GroupId, ShardId};

use super::clients::Clients;
use super::faults::Undo;
use super::formed::Formed;
use super::mix::{MILLI, SECOND};
use super::queue::Event;
use super::script::usual_cluster;
use super::script_calls::put;
use super::sites::{lead_in, set_timing, site_of};
use super::{Run, number};

const LARGE_BYTES: usize = 512 << 10;
const WITHOUT_AND_WITH_ZONES: [fn(Formed) -> Formed; 2] = [|formed| formed, Formed::in_sites];

/// A cluster with 40 ms of round trip between its sites, of which the first two should lead.
fn stretched(seed: u64, nodes: usize, shards: u32) -> Run {
    let mut run = usual_cluster(seed, nodes, shards, Formed::in_sites);
    run.mix.site_delays = [20 * MILLI; 3];
    run.until(Run::is_upgraded);
    run.command(lead_in(&[0, 1])).unwrap();
    run.until_led_in(0);
    run
}

impl Run {
    /// The sites with the leaders of the shards and of the catalog. `None`: a group has no leader.
    fn leading_sites(&self) -> BTreeSet<Option<usize>> {
        let of_catalog = self.running().filter_map(|node| {
            let status = self.machines[node].process.as_ref()?.catalog()?;
            (status.role == ringfort_raft::Role::Leader).then_some((status.term, node))
        });
        let shards = (0..self.mix.shards).map(|shard| self.leader_of(ShardId(shard)));
        shards
            .chain([of_catalog.max().map(|(_, node)| node)])
            .map(|node| node.map(site_of))
            .collect()
    }

    fn until_led_in(&mut self, site: usize) {
        self.until(|run| match run.leading_sites() {
            sites if sites == [Some(site)].into() => Ok(()),
            sites => Err(format!("the leaders are in {sites:?}")),
        });
    }

    /// Drops all messages between a site and the others, and leaves their connections open.
    fn silence_site(&mut self, site: usize, time: u64) {
        let nodes = || 0..self.machines.len();
        let pairs = nodes().flat_map(|from| nodes().map(move |to| (from, to)));
        let pairs = Vec::from_iter(
            pairs.filter(|(from, to)| (site_of(*from) == site) != (site_of(*to) == site)),
        );
        self.network.begin_partition(&pairs);
        self.queue.push(self.now + time, Event::Undo(Undo::EndPartition(pairs)));
    }

    fn stop_random_calls(&mut self) {
        self.until(|run| {
            (run.clients.history.len() > 100).then_some(()).ok_or("the clients did little".into())
        });
        self.clients.script_only = true;
        self.await_calls();
    }

    /// How long the client waited for the last answer.
    fn last_call_time(&self) -> u64 {
        let event = self.clients.history.last().unwrap();
        (event.returned_us - event.invoked_us) * 1_000
    }

    /// How long a stale read at a node takes. `None` if it is refused.
    fn time_stale_read(&mut self, node: usize) -> Option<u64> {
        let known = self.clients.history.len();
        self.send_once(node, "timed".into(), Operation::Get);
        self.clients.script.back_mut().unwrap().stale = true;
        self.await_calls();
        self.clients.history.get(known)?.staleness_us.map(|_| self.last_call_time())
    }

    /// How long writes pause when the site of the only shard's leader becomes silent.
    fn time_failover(&mut self) -> u64 {
        self.time_put(0);
        let site = site_of(self.leader_of(ShardId(0)).unwrap());
        self.silence_site(site, 10 * SECOND);
        self.time_put(site_of(site + 1))
    }

    /// Writes large values through node 0, to so many keys.
    fn write_large(&mut self, writes: usize, keys: usize) {
        for number in 0..writes {
            self.send_once(0, format!("large/{}", number % keys), put(LARGE_BYTES, None));
        }
        self.await_calls();
        assert_eq!(self.written_and_unknown(), (writes, 0));
    }
}

fn median(mut time: impl FnMut() -> u64) -> u64 {
    let mut times = [(); 9].map(|()| time());
    times.sort_unstable();
    times[4]
}

#[test]
fn the_second_site_leads_until_the_first_is_back_and_calm() {
    let mut run = stretched(1, 6, 8);
    run.cut_sites(0, &[1, 2], 10 * SECOND);
    run.until_led_in(1);
    run.pass(8 * SECOND);
    for (cut_ms, breaks_connections) in
        [(4_000, true), (1_000, true), (1_500, true), (800, false), (1_200, false)]
    {
        match breaks_connections {
            true => run.cut_sites(0, &[1, 2], cut_ms * MILLI),
            false => run.silence_site(0, cut_ms * MILLI),
        }
        run.pass((cut_ms + 4_500) * MILLI);
        assert_eq!(run.leading_sites(), [Some(1)].into(), "after a cut of {cut_ms} ms");
    }
    run.until_led_in(0);
    run.pass(5 * SECOND);
    let terms = run.terms();
    run.pass(20 * SECOND);
    assert_eq!(run.terms(), terms, "leaders go on moving");
    run.check();
}

#[test]
fn a_witness_hands_leadership_to_the_more_distant_site_under_load() {
    let mut run = stretched(2, 3, 1);
    run.command(lead_in(&[2])).unwrap();
    run.until_led_in(2);
    // Site 0 never has the latest commit of site 2.
    (run.mix.site_delays, run.mix.rate) = ([40 * MILLI, 40 * MILLI, MILLI], 400);
    run.command(lead_in(&[0])).unwrap();
    let began = run.now;
    run.until_led_in(0);
    assert!(run.now - began < 2 * SECOND, "{} ms", (run.now - began) / MILLI);
    assert!(run.command(lead_in(&[0, 0])).unwrap_err().contains("names the zone a twice"));
}

#[test]
fn writes_resume_within_two_timeouts_when_the_leading_site_is_cut_off() {
    for seed in 0..6 {
        let mut run = stretched(seed, 3, 1);
        run.stop_random_calls();
        if seed % 2 == 1 {
            run.command(lead_in(&[0])).unwrap();
            run.pass(SECOND);
        }
        let pause = run.time_failover();
        assert!(pause < 2_300 * MILLI, "seed {seed}: {} ms", pause / MILLI);
        run.check();
    }
}

#[test]
fn a_put_takes_one_round_trip_and_a_stale_read_none() {
    let mut run = stretched(3, 6, 1);
    run.stop_random_calls();
    run.sites.max_staleness = Some(Duration::from_secs(2));
    run.pass(20 * SECOND);
    let measured = run.machines[0].process.as_ref().unwrap().member();
    let trips = measured.round_trips().between_zones(measured.map(), number(0));
    assert!(
        trips.len() == 3 && trips.values().all(|time| (40..44).contains(&time.as_millis())),
        "{trips:?}"
    );
    let leader = run.leader_of(ShardId(0)).unwrap();
    let took = median(|| {
        run.time_put(leader);
        run.last_call_time()
    });
    assert!((40 * MILLI..50 * MILLI).contains(&took), "{took} ns");
    // One node of the last site has a replica, and the other asks that one.
    for node in [2, 5] {
        let took = median(|| run.time_stale_read(node).unwrap());
        assert!(took < 2 * MILLI, "node {node}: {took} ns");
    }
    run.cut_sites(2, &[0, 1], 20 * SECOND);
    assert!(run.time_stale_read(2).is_some());
    run.pass(2 * SECOND);
    assert_eq!([2, 5].map(|node| run.time_stale_read(node)), [None; 2]);
    run.sites.max_staleness = None;
    assert!([2, 5].into_iter().all(|node| run.time_stale_read(node).is_some()));
    run.check();
}

#[test]
fn a_failover_takes_the_timeout_that_was_set_last() {
    let mut run = stretched(4, 3, 1);
    run.stop_random_calls();
    for (heartbeat_ms, timeout_ms, why) in
        [(100, 499, "five heartbeats"), (400, 4_000, "at most 333ms")]
    {
        assert!(run.command(set_timing(heartbeat_ms, timeout_ms)).unwrap_err().contains(why));
    }
    for (heartbeat_ms, timeout_ms) in [(300, 3_000), (40, 400)] {
        run.command(set_timing(heartbeat_ms, timeout_ms)).unwrap();
        run.power_off(1);
        run.power_on(1);
        run.pass(5 * SECOND);
        let pause_ms = run.time_failover() / MILLI;
        let expected = timeout_ms - heartbeat_ms..2 * timeout_ms + 300;
        assert!(expected.contains(&pause_ms), "{pause_ms} ms with a timeout of {timeout_ms} ms");
        run.pass(10 * SECOND);
        run.until_led_in(0);
    }
    run.check();
}

/// One shard behind links of 50 MB/s with a round trip of 80 ms. Without zones, nodes take them for short ones.
fn behind_long_links(form: fn(Formed) -> Formed) -> Run {
    let mut run = usual_cluster(5, 3, 1, form);
    (run.mix.site_delays, run.network.byte_time) = ([40 * MILLI; 3], 20);
    (run.mix.clients, run.mix.timeout, run.mix.rate) = (24, 600 * SECOND, 100_000);
    run.mix.unapplied_bytes_max = 64 << 20;
    run.clients = Clients::new(&run.mix, &mut run.random);
    run.clients.script_only = true;
    run.pass(15 * SECOND);
    run
}

#[test]
fn large_values_fill_a_long_link() {
    let [unaware, aware] = WITHOUT_AND_WITH_ZONES.map(|form| {
        let mut run = behind_long_links(form);
        let began = run.now;
        run.write_large(120, 24);
        (run.now - began) / MILLI
    });
    // The link alone needs 1,260 ms.
    assert!(aware < 2_500 && unaware > 5_000, "{aware} and {unaware} ms");
}

#[test]
fn a_snapshot_fills_a_long_link() {
    let [unaware, aware] = WITHOUT_AND_WITH_ZONES.map(|form| {
        let mut run = behind_long_links(form);
        let absent = if run.leader_of(ShardId(0)) == Some(2) { 1 } else { 2 };
        run.power_off(absent);
        run.write_large(160, 160);
        let (began, group) = (run.now, GroupId::of_shard(ShardId(0)));
        let applied = |run: &Run, node: usize| run.machines[node].process.as_ref()?.applied(group);
        let written = applied(&run, 0);
        run.power_on(absent);
        run.until(|run| {
            (applied(run, absent) >= written).then_some(()).ok_or("it is behind".into())
        });
        let shards = run.machines[absent].process.as_ref().unwrap().shards();
        assert_eq!(shards[0].status.as_ref().unwrap().raft.counters.snapshots_installed, 1);
        (run.now - began) / MILLI
    });
    // The link alone needs 1,680 ms.
    assert!(aware < 4_000 && unaware > 20_000, "{aware} and {unaware} ms");
}
