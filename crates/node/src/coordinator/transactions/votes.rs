//! The answers of a transaction's shards to one round of reads or prepares.

use ringfort_request::{
    Done, Expected, Prepared, Refusal, RequestResult, ShardRequest, SnapshotResults,
};

/// An answer that has one result for each operation of its shard.
pub(super) trait Vote {
    fn results(&self) -> &[Done];

    /// The size of the values that the shard has read.
    fn read_bytes(&self) -> usize {
        self.results().iter().map(Done::read_bytes).sum()
    }
}

impl Vote for Prepared {
    fn results(&self) -> &[Done] {
        &self.results
    }
}

impl Vote for SnapshotResults {
    fn results(&self) -> &[Done] {
        &self.results
    }
}

/// The state of each part in a round of requests of the type `R`.
#[derive(Debug)]
pub(super) struct Votes<R: ShardRequest<Answer: std::fmt::Debug>> {
    by_part: Vec<Slot<R, R::Answer>>,
}

#[derive(Debug)]
enum Slot<R, A> {
    Unasked,
    Asked(Expected<R>),
    Answered(Result<A, Refusal>),
}

impl<R: ShardRequest<Answer: Vote + std::fmt::Debug>> Votes<R> {
    pub(super) fn new(parts: usize) -> Self {
        Self { by_part: std::iter::repeat_with(|| Slot::Unasked).take(parts).collect() }
    }

    pub(super) fn handle_asked(&mut self, part: usize, expected: Expected<R>) {
        self.by_part[part] = Slot::Asked(expected);
    }

    /// Stores the answer of a part as `admit` returns it. Returns whether the shard has agreed.
    pub(super) fn handle_result(
        &mut self,
        part: usize,
        result: RequestResult,
        admit: impl FnOnce(R::Answer) -> Result<R::Answer, Refusal>,
    ) -> bool {
        let Slot::Asked(expected) = self.by_part[part] else {
            unreachable!("each request has one result, and a round ends only with all of them")
        };
        let vote = expected.answer(result).and_then(admit);
        let agrees = vote.is_ok();
        self.by_part[part] = Slot::Answered(vote);
        agrees
    }

    /// The answer of each part. `None`: it was not asked, or has not answered yet.
    pub(super) fn by_part(&self) -> impl Iterator<Item = Option<&Result<R::Answer, Refusal>>> {
        self.by_part
            .iter()
            .map(|slot| if let Slot::Answered(vote) = slot { Some(vote) } else { None })
    }

    pub(super) fn read_bytes(&self) -> usize {
        self.by_part().flatten().flatten().map(Vote::read_bytes).sum()
    }

    /// Ends the round. Returns the answers of all shards that were asked, or else the refusal with the lowest rank.
    pub(super) fn take<K: Ord>(
        &mut self,
        rank: impl Fn(&Refusal) -> K,
    ) -> Result<Vec<R::Answer>, Refusal> {
        let (mut votes, mut refusals) = (Vec::new(), Vec::new());
        for slot in &mut self.by_part {
            match std::mem::replace(slot, Slot::Unasked) {
                Slot::Answered(Ok(vote)) => votes.push(vote),
                Slot::Answered(Err(refusal)) => refusals.push(refusal),
                Slot::Unasked | Slot::Asked(_) => {}
            }
        }
        refusals.into_iter().min_by_key(rank).map_or(Ok(votes), Err)
    }
}
