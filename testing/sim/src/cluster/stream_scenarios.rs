//! Scripted streams over all shards, while the nodes of their producers and readers fail.

use ringfort_node::ScanStats;

use super::Run;
use super::calls;
use super::clients::{Call, Wake};
use super::listings::Listing;
use super::mix::SECOND;
use super::queue::Event;
use super::report::Count;
use super::script::usual_cluster;

/// Three nodes with 60 large values. The first has begun a stream of them, and has received items from the others.
fn with_stream() -> Run {
    let mut run = usual_cluster(1, 3, 6, |formed| formed);
    run.until(Run::is_upgraded);
    run.fill_shards(10);
    run.clients.script_only = true;
    run.await_calls();
    run.pass(10 * SECOND);
    let listing = Listing {
        era: None,
        after: None,
        limit: 100,
        bytes_max: 200,
        stream: Some(run.now),
        reverse: false,
    };
    run.clients.script.push_back(Call { node: Some(0), ..calls::list(listing, true) });
    run.queue.push(run.now + 1, Event::Client { client: 0, wake: Wake::Think });
    let before = stats(&run, 0).items_received;
    while stats(&run, 0).items_received < before + 10 {
        run.must_step();
    }
    run
}

fn stats(run: &Run, node: usize) -> ScanStats {
    run.machines[node].process.as_ref().unwrap().scan_stats().next().unwrap()
}

#[test]
fn a_stream_continues_when_the_node_of_a_producer_loses_power() {
    let mut run = with_stream();
    let (listings, taken_over) = (run.totals.of(Count::Listings), stats(&run, 0).taken_over);
    let producer = (1..3).find(|node| stats(&run, *node).producers > 0).unwrap();
    run.power_off(producer);
    run.await_calls();
    assert_eq!(run.totals.of(Count::Listings), listings + 1);
    let after = stats(&run, 0);
    assert!(after.taken_over > taken_over && after.bytes == 0, "{after:?}");
    run.power_on(producer);
    run.check();
}

#[test]
fn producers_end_when_the_node_of_their_reader_loses_power() {
    let mut run = with_stream();
    let producers = |run: &Run| stats(run, 1).producers + stats(run, 2).producers;
    assert!(producers(&run) > 0);
    run.power_off(0);
    run.pass(11 * SECOND);
    assert_eq!(producers(&run), 0);
    run.power_on(0);
    run.await_calls();
    run.check();
}
