//! Compares the figures of streams with a recount of their records.

use ringfort_request::StreamInfo;
use ringfort_types::{GroupId, ShardId};

use crate::cluster::Run;
use crate::cluster::report::{Count, Violation};

impl Run {
    /// What a node's replica shows of each stream, and what the replica has.
    pub(super) fn recounted_streams(
        &self,
        node: usize,
        shard: ShardId,
    ) -> Vec<(StreamInfo, StreamInfo)> {
        let machine = &self.machines[node];
        let all = machine.original().and_then(|process| {
            process.read_store(GroupId::of_shard(shard), |owner| {
                owner.recount_streams(shard, machine.clock.at(self.now))
            })
        });
        all.unwrap_or_default()
    }

    /// Checks all replicas of a shard. In a stream that was restored or that began before job queues, the backlog is an upper bound, and
    /// messages lack the time of their append.
    pub(in crate::cluster) fn check_stream_figures(
        &mut self,
        shard: ShardId,
    ) -> Result<(), Violation> {
        for node in 0..self.machines.len() {
            for (shown, mut found) in self.recounted_streams(node, shard) {
                self.totals.add(Count::StreamRecounts, (found.stream.count > 0).into());
                for (shown, found) in shown.groups.iter().zip(&mut found.groups) {
                    found.backlog = found.backlog.max(shown.backlog);
                    found.oldest_waiting_ms = shown.oldest_waiting_ms;
                }
                if shown != found {
                    let what =
                        format!("node {node} shows {shown:?} in shard {shard}, and has {found:?}");
                    return Err(Violation { name: "stream_figures_equal_a_recount", what });
                }
            }
        }
        Ok(())
    }
}
