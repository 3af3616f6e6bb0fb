//! The long Redis programs of the shards that this worker leads (`docs/rfd/0046-long-redis-programs.md`).
//!
//! A program does not own its request's attempts. They wait in the shard's queue like all other requests, and find their answer when the
//! program has ended: a write finds it in its session, and a read in [`Replies`]. A program therefore outlives the timeouts of its client.
//!
//! One program works in each turn of the worker, for one slice or one piece.

mod listings;
mod program;
mod replies;
mod status;
mod turn;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ringfort_redis::long::{Outcome, Run, failure_after, shared_bytes};
use ringfort_redis::{Error, ProgramLimits};
use ringfort_replica::command::ProgramOwner;
use ringfort_replica::{MachineError, Replica};
use ringfort_request::redis::{RedisAnswer, RedisRequest, keys};
use ringfort_types::{GroupId, Monotonic, Term};

use super::bounds::ABANDONED_AFTER;
use super::queue::{Pause, Waiting};
use super::room::Shortage;
use crate::worker::Replicas;
use listings::{Listings, Memory};
pub(super) use program::owner_of;
use program::{Need, Phase, Program, inline_bytes_max};
use replies::Replies;
pub use status::LongProgram;
pub(super) use turn::poll;

/// The same for a flush. Its steps are tiny, and a million keys would take a thousand round trips without several of them under way.
const FLUSH_STEPS_MAX: usize = 8;
/// The whole answers of a shard may take this fraction of the memory for replies. An answer up to this size is always whole.
const ANSWER_SHARE: usize = 4;
const WHOLE_ANSWER_BYTES: usize = 16 << 10;

fn killed(victim: &RedisRequest) -> Error {
    Error::of(match victim.programs.first().is_some_and(|it| it.is_block && !victim.has_script) {
        true => {
            "EXECABORT Transaction killed by user with SCRIPT KILL. The block has changed nothing."
        }
        false => "ERR Script killed by user with SCRIPT KILL. The program has changed nothing.",
    })
}

/// A shard that has long programs, in memory or in its applied state.
#[derive(Debug, Default)]
struct Shard {
    /// The databases that were locked in the last turn.
    locked: BTreeSet<u32>,
    /// Raft has refused a step. The next tick tries again.
    is_refused: bool,
    /// The database whose program has worked last.
    last_served: u32,
}

#[derive(Default)]
pub(super) struct LongPrograms {
    /// By database.
    programs: BTreeMap<u32, Program>,
    groups: BTreeMap<GroupId, Shard>,
    pub(super) replies: Replies,
    pub(super) listings: Listings,
    /// Runs that were interrupted, and still free their memory. No program works until they have ended.
    stopping: Vec<Run>,
    /// The memory that the worker could use without any long program or reply. `None`: there has been no measurement.
    free_bytes: Option<u64>,
    /// The part of the node's reserve that the programs may take.
    pub(super) reserve_bytes: u64,
    /// The group whose program has worked last, and whether that was in this turn.
    last_served: Option<GroupId>,
    has_worked: bool,
    /// Whether another turn has work to do.
    pub(super) is_due: bool,
}

impl LongPrograms {
    pub(super) fn new(reply_idle_max: Duration) -> Self {
        let mut long = Self::default();
        long.replies.idle_max = reply_idle_max;
        long
    }

    /// Takes a measurement of the worker's free memory, which is its share of what the programs have left to all `workers`.
    pub(super) fn set_free_bytes(&mut self, bytes: u64, workers: u64) {
        self.free_bytes = Some(
            bytes.saturating_add((self.bytes() + self.replies.bytes()) as u64 / workers.max(1)),
        );
    }

    /// The memory for the replies that clients have not read yet.
    #[inline]
    fn reply_bytes_max(&self) -> usize {
        shared_bytes(self.free_bytes.unwrap_or(u64::MAX), self.reserve_bytes)
    }

    /// The largest answer to a write that a shard should remember whole. A program with a larger reply becomes long, so that its
    /// connection holds only one piece at a time.
    #[inline]
    pub(super) fn answer_bytes_max(&self, replica: &Replica) -> usize {
        let limit = self.reply_bytes_max() / ANSWER_SHARE;
        limit.saturating_sub(replica.state().large_answer_bytes()).max(WHOLE_ANSWER_BYTES)
    }

    /// Gives a group turns until it has no long programs. Returns whether the group is new.
    pub(super) fn add_group(&mut self, group: GroupId) -> bool {
        !self.groups.contains_key(&group) && self.groups.insert(group, Shard::default()).is_none()
    }

    /// Whether this worker has something of a group in memory that another leader would lack.
    pub(super) fn pins(&self, group: GroupId) -> bool {
        self.of_group(group).next().is_some() || self.replies.has_held(group)
    }

    /// The requests whose programs hold a database or are about to.
    #[inline]
    pub(super) fn owners(
        &self,
        replica: &Replica,
        database: u32,
    ) -> impl Iterator<Item = ProgramOwner> + use<> {
        let own = self.programs.get(&database).map(|program| owner_of(&program.request));
        own.into_iter()
            .chain(replica.state().locked_databases().get(&database).map(|lock| lock.owner))
    }

    /// Begins a run with an id in a term, for a request that has not been executed. Returns false if the database has another program.
    pub(super) fn begin(
        &mut self,
        now: Monotonic,
        shards: u32,
        waiting: &Waiting,
        run: (u64, Term),
    ) -> bool {
        let request = &waiting.request;
        let Entry::Vacant(entry) = self.programs.entry(request.database) else { return false };
        let group = GroupId::of_shard(keys::shard_of(request.database, shards));
        let program = entry.insert(Program::new(now, group, Arc::clone(request), run));
        program.has_fitted_round = waiting.has_large_answer;
        self.add_group(group);
        self.is_due = true;
        true
    }

    /// Executes `SCRIPT KILL` in a database that has a long program. Returns the request of that program, and its answer.
    pub(super) fn kill(
        &mut self,
        request: &RedisRequest,
    ) -> Result<(Arc<RedisRequest>, RedisAnswer), Error> {
        let all = keys::key(request.database, b"");
        if request
            .grants
            .as_ref()
            .is_some_and(|it| !it.write.iter().any(|prefix| all.starts_with(prefix)))
        {
            return Err(Error::of(
                "NOPERM SCRIPT KILL needs the permission write on the whole database",
            ));
        }
        let program =
            self.programs.get(&request.database).filter(|it| !matches!(it.phase, Phase::Ending));
        let program = program.ok_or(Error::of(
            "UNKILLABLE the program has already ended, and the database is about to be unlocked",
        ))?;
        let victim = Arc::clone(&program.request);
        let answer = failure_after(killed(&victim), program.run_time);
        self.fail(request.database, killed(&victim));
        Ok((victim, answer))
    }

    /// Ends the program of a database without effects.
    pub(super) fn fail(&mut self, database: u32, error: Error) {
        self.interrupt(database, Phase::Failing(error));
    }

    pub(super) fn handle_shortage(
        &mut self,
        now: Monotonic,
        database: u32,
        shortage: Shortage,
        growth: u64,
    ) {
        self.programs
            .entry(database)
            .and_modify(|program| program.handle_shortage(now, shortage, growth));
    }

    /// Returns whether a turn may have work to do.
    pub(super) fn handle_tick(&mut self, now: Monotonic) -> bool {
        self.replies.expire(now, Duration::MAX);
        self.groups.values_mut().for_each(|shard| shard.is_refused = false);
        !self.groups.is_empty() || !self.listings.is_empty()
    }

    /// Whether a request's listing may take its snapshot now.
    pub(super) fn may_list(&self, request: &RedisRequest) -> bool {
        self.listings.may_begin(request, self.memory())
    }

    /// The result of a request's listing, or what the request waits for. `None`: no listing runs for the request.
    #[inline]
    pub(super) fn take_listing(
        &mut self,
        now: Monotonic,
        request: &RedisRequest,
        (replica, is_round): (&Replica, bool),
        piece_bytes: usize,
    ) -> Option<Result<Result<Outcome, Error>, Pause>> {
        let (limit, replies) = (self.reply_bytes_max(), &mut self.replies);
        self.listings.take(now, request, (replica, is_round), |bytes| {
            let has_room = bytes <= inline_bytes_max(request, piece_bytes, limit)
                || replies.has_room(request.database, bytes, limit);
            if !has_room {
                replies.expire(now, ABANDONED_AFTER);
            }
            has_room
        })
    }

    /// Gives a listing a slice, and returns whether there was one that could work. Listings give way before programs do.
    pub(super) fn poll_listings(
        &mut self,
        now: Monotonic,
        replicas: &mut Replicas,
        limits: ProgramLimits,
    ) -> Result<bool, (GroupId, MachineError)> {
        if self.listings.is_empty() {
            return Ok(false);
        }
        let memory = self.memory();
        self.listings.share_memory(memory);
        self.listings.poll(now, replicas, (limits, memory.shared))
    }

    /// The answer with the reply of a listing. The pieces of a large reply stay here under the random number `id`.
    pub(super) fn answer_of_listing(
        &mut self,
        now: Monotonic,
        (request, group, id): (&RedisRequest, GroupId, u64),
        (mut outcome, piece_bytes): (Outcome, usize),
    ) -> RedisAnswer {
        outcome.place_reply(id, inline_bytes_max(request, piece_bytes, self.reply_bytes_max()));
        if !outcome.reply.is_empty() {
            // No retry finds this answer, because the round that confirms it may fail.
            let pieces = std::mem::take(&mut outcome.reply);
            let owner =
                RedisRequest { database: request.database, session: id, ..RedisRequest::default() };
            self.replies.hold(now, group, id, &owner, RedisAnswer::default(), pieces);
        }
        std::mem::take(&mut outcome.answer)
    }

    /// Returns the groups to [poll], beginning after the group whose program has worked last.
    pub(super) fn begin_turn(&mut self) -> Vec<GroupId> {
        self.has_worked = !self.stopping.is_empty();
        self.is_due = self.has_worked;
        self.stopping.pop_if(Run::wind_down);
        if self.groups.is_empty() {
            return Vec::new();
        }
        self.share_memory();
        let mut groups = Vec::from_iter(self.groups.keys().copied());
        groups.sort_by_key(|group| Some(*group) <= self.last_served);
        groups
    }

    /// Undoes the youngest program if all together need too much memory, and lets the oldest such program run again when it may fit.
    fn share_memory(&mut self) {
        let Memory { used, shared } = self.memory();
        let tiny = shared / keys::DATABASES as usize;
        let waiting = self.programs.values_mut().filter_map(|program| match program.phase {
            Phase::Waiting(Need::Memory(bytes)) => Some((program, bytes)),
            _ => None,
        });
        // The shared memory may have shrunk since the program gave way.
        if let Some((oldest, bytes)) = waiting.min_by_key(|(program, _)| program.since)
            && used + bytes.min(shared - tiny) <= shared
        {
            oldest.phase = Phase::Waiting(Need::Nothing);
        }
        // A program that is almost alone fails at its own limit instead, and a tiny program would free nothing.
        let large = self.programs.values().filter(|it| {
            used > shared
                && matches!(it.phase, Phase::Running { .. })
                && it.bytes().min(used - it.bytes()) > tiny
        });
        if let Some(youngest) = large.max_by_key(|program| program.since) {
            let need = Need::Memory((2 * youngest.bytes()).max(shared / 2));
            self.interrupt(youngest.request.database, Phase::Waiting(need));
        }
    }

    /// Gives up the results of a database's program.
    fn interrupt(&mut self, database: u32, next: Phase) {
        let before =
            self.programs.get_mut(&database).map(|it| std::mem::replace(&mut it.phase, next));
        if let Some(Phase::Running { run, .. }) = before {
            self.stopping.push(*run);
        }
        self.is_due = true;
    }

    fn of_group(&self, group: GroupId) -> impl Iterator<Item = &Program> {
        self.programs.values().filter(move |program| program.group == group)
    }

    fn memory(&self) -> Memory {
        Memory {
            used: self.bytes(),
            shared: shared_bytes(self.free_for_programs(), self.reserve_bytes),
        }
    }

    /// The memory that the worker could use without any long program. No program waits for a reply to be read in order to get more.
    fn free_for_programs(&self) -> u64 {
        self.free_bytes.map_or(u64::MAX, |free| free.saturating_sub(self.replies.bytes() as u64))
    }

    fn bytes(&self) -> usize {
        let programs = self.programs.values().map(Program::bytes).sum::<usize>();
        programs + self.listings.bytes()
    }
}
