//! Many large writes at once, over connections on which one value takes longer than an election timeout.

use super::Run;
use super::clients::Clients;
use super::mix::SECOND;
use super::script::usual_cluster;
use super::script_calls::put;

const WRITERS: usize = 18;
const WRITES: usize = 2 * WRITERS;
/// Twice the size from which a write is large.
const VALUE_BYTES: usize = 512 << 10;

/// Writes through all nodes, and returns whether every replica has kept its term.
fn write_large_values(run: &mut Run) -> bool {
    (run.mix.clients, run.mix.timeout) = (WRITERS, 600 * SECOND);
    run.mix.unapplied_bytes_max = WRITES * VALUE_BYTES;
    run.clients = Clients::new(&run.mix, &mut run.random);
    run.clients.script_only = true;
    run.until(Run::is_upgraded);
    run.pass(15 * SECOND);
    let terms = run.terms();
    run.network.byte_time = 3 * run.mix.election() / VALUE_BYTES as u64;
    for number in 0..WRITES {
        run.send_once(number % 3, format!("upload/{}", number % WRITERS), put(VALUE_BYTES, None));
    }
    run.await_calls();
    run.terms() == terms
}

#[test]
fn large_writes_change_no_term_and_are_all_acknowledged() {
    // In the second run, an entry is longer than a segment.
    for (seed, segment_bytes) in [(1, 4 << 20), (2, 256 << 10)] {
        let mut run = usual_cluster(seed, 3, 6, |formed| formed);
        run.mix.log.segment_bytes = segment_bytes;
        assert!(write_large_values(&mut run), "seed {seed}: {:?}", run.terms());
        assert_eq!(run.written_and_unknown(), (WRITES, 0), "seed {seed}");
    }
}

#[test]
fn heartbeats_that_wait_behind_large_appends_cause_elections() {
    let mut run = usual_cluster(1, 3, 6, |formed| formed);
    run.mix.limits.along_bytes_max = usize::MAX;
    assert!(!write_large_values(&mut run));
}
