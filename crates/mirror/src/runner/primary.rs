//! The runner's work in a cluster that is, becomes or has just been the primary.

use std::cell::Cell;
use std::time::Duration;

use prost::Message;
use ringfort_request::floor::check_mirror;
use ringfort_request::{Cause, Code, Origin, Promotion, QuotaChange, Refusal, ShardRole};
use ringfort_types::Monotonic;

use super::{CANCELLED, QUICK, Runner, SLOW, another_history};
use crate::calls::{self, Host, meet};
use crate::record::{Halt, Peer, Record, State};
use crate::status::LAG_MS_MAX;
use crate::{recovery, rollback};

/// A primary serves again if its mirror lacks the final cut after this time.
const HANDOVER_MAX: Duration = Duration::from_secs(10);
/// The pause after the old primary has not accepted a promotion. Each attempt enters that cluster's audit log.
const PRESENT_EVERY: Duration = Duration::from_secs(5);
/// A displaced mirror that does not answer for this long is forgotten, because the new mirror has probably replaced it.
const DISPLACED_SILENCE_MAX: Duration = Duration::from_secs(30);

impl<H: Host> Runner<'_, H> {
    pub(super) async fn open(&mut self) -> Result<(), Refusal> {
        // Only a forced promotion has a floor. The old primary may have removed a cache that this cluster still has.
        if self.record.floor > 0 {
            self.shards.host.change_quotas(QuotaChange::Pause).await?;
        }
        self.claim().await?;
        let (shards, record, diverges) = (&self.shards, &self.record, Cell::new(false));
        // The last cut may be applied only now, and a new role makes a shard forget its divergence.
        let open = async |shard| {
            shards.catch_up(shard, record.complete).await?;
            if shards.state(shard).await?.has_diverged && !record.has_diverged {
                diverges.set(true);
                return Ok(());
            }
            shards.set_role(shard, record, ShardRole::Primary, None).await
        };
        let opened = shards.each(&open).await;
        if diverges.get() {
            return self.write(Record { has_diverged: true, ..self.record.clone() }).await;
        }
        opened?;
        self.write(self.record.entering(State::Serving)).await
    }

    /// Asks the other cluster whether a recovered cluster is still the primary.
    pub(super) async fn confirm(&mut self, own: &Origin) -> Result<(), Refusal> {
        let (host, record) = (self.shards.host, self.record.clone());
        let met = meet(host, &record.peer()?.urls).await;
        match met.and_then(|met| recovery::confirmed(&record, &met, own, host.unix_ms())) {
            Ok(next) => self.write(next).await,
            Err(refusal) if record.is_fenced => Err(refusal),
            Err(refusal) => {
                self.claim().await?;
                // Refusals must not name the other cluster as the primary.
                self.shards.fence(&Record { peer: None, ..record.clone() }).await?;
                self.write(Record { is_fenced: true, ..record }).await?;
                Err(refusal)
            }
        }
    }

    pub(super) async fn serve(&mut self, own: &Origin) -> Result<Duration, Refusal> {
        // A shard that does not answer must not keep the cluster from fencing itself.
        let opened = self.open_outdated_shards(own).await;
        let pause = self.watch_mirror(own).await;
        let displaced = self.watch_displaced(own).await;
        opened.and(pause).and_then(|pause| displaced.map(|()| pause))
    }

    /// Opens the shards that a recovery has taken from before this cluster became the primary.
    async fn open_outdated_shards(&mut self, own: &Origin) -> Result<(), Refusal> {
        if self.record.recovery == own.recovery {
            return Ok(());
        }
        self.claim().await?;
        let (shards, record) = (&self.shards, &self.record);
        let open = async |shard| match shards.state(shard).await?.role() {
            ShardRole::Primary => Ok(()),
            _ => shards.set_role(shard, record, ShardRole::Primary, None).await,
        };
        shards.each(&open).await?;
        self.write(Record { recovery: own.recovery, ..self.record.clone() }).await
    }

    /// A primary fences itself when it finds that the other cluster was promoted.
    async fn watch_mirror(&mut self, own: &Origin) -> Result<Duration, Refusal> {
        let Some(known) = &self.record.peer else { return Ok(SLOW) };
        let met = meet(self.shards.host, &known.urls).await.map_err(|refusal| Refusal {
            detail: format!("{}. {IF_LOST}", refusal.detail).into(),
            ..refusal
        })?;
        let (record, theirs) = (self.record.informed_by(&met, own), &met.record);
        if !record.knows(&met.peer.origin.cluster_id) {
            return Err(Refusal::of(Cause::MirrorReplaced));
        }
        // A mirror that is too old is only reported, because its promotion must still fence this cluster.
        let floor = calls::check_floor(&met.description);
        let record = record.facing(theirs, floor.is_ok() && theirs.knows(&own.cluster_id));
        if record != self.record {
            self.write(record.clone()).await?;
        }
        let levels = self.refresh_level().await;
        let levels = levels.and(check_mirror(met.description.feature_level, self.shards.level));
        let problem = match (theirs.state(), theirs.halt()) {
            _ if record.state() == State::Superseded => return Ok(Duration::ZERO),
            (State::Serving | State::HandingOver, _) if !theirs.knows(&own.cluster_id) => {
                let remedy = match record.supersedes(theirs) {
                    true => "rejoin --from URL --save-lost FILE",
                    false => "start --from URL",
                };
                format!(
                    "the other cluster accepts writes too, and is not paired with this cluster. If you are ending the mirror, run `ringfort mirror stop` here. Otherwise keep clients away from that cluster, and run `ringfort mirror {remedy}` there"
                )
            }
            (State::Serving | State::HandingOver, _) => {
                let why = match self.present(&met.peer, own).await {
                    Ok(()) if record.supersedes(theirs) => return Ok(SLOW),
                    Ok(()) => String::new(),
                    Err(refusal) if refusal.has_cause(&Cause::PeerDenied) => NEEDS_RIGHTS.into(),
                    Err(refusal) => {
                        format!(". It could not be fenced from here ({})", refusal.detail)
                    }
                };
                format!(
                    "the other cluster accepts writes too: run `ringfort mirror rejoin` there, and keep clients away from it until then{why}"
                )
            }
            (_, Halt::Broken) if theirs.has_rolled_back_source() => format!(
                "the mirror is broken, because this cluster was recovered or put back to an earlier state. The mirror may have the only copy of the lost writes: {SEE_THERE}"
            ),
            (_, Halt::Broken) => format!("the mirror is broken: {SEE_THERE}"),
            _ if floor.is_err() => return floor.map(|()| SLOW),
            (State::Copying | State::Following, _) if let Err(refusal) = levels => {
                return Err(refusal);
            }
            (State::Following, Halt::None) if theirs.recopying_shards > 0 => format!(
                "the mirror has outlasted the history of this cluster, and copies shards again{}: {SEE_THERE}",
                if theirs.slows_source { ". Writes here are delayed for it" } else { "" }
            ),
            (State::Following | State::Copying, Halt::None)
                if theirs.slows_source && theirs.problem.is_empty() =>
            {
                SLOWED.into()
            }
            (State::Following, _) if met.age_ms > LAG_MS_MAX => {
                format!("the mirror is more than 10 s behind: {SEE_THERE}")
            }
            (State::Copying, Halt::None) if !theirs.problem.is_empty() => {
                format!("the mirror's copy is held up: {SEE_THERE}")
            }
            _ => return Ok(SLOW),
        };
        Err(Refusal::new(Code::Conflict, problem))
    }

    /// Shows this cluster's record to an old primary, which may be unable to read the record itself.
    async fn present(&mut self, old: &Peer, own: &Origin) -> Result<(), Refusal> {
        let host = self.shards.host;
        if let Some((at, refusal)) = &self.timers.refused
            && host.now().since(*at) < PRESENT_EVERY
        {
            return Err(refusal.clone());
        }
        let promotion =
            Promotion { origin: own.clone(), record: self.record.encode_to_vec().into() };
        let result = old.call(host, 0, promotion).await;
        self.timers.refused = result.clone().err().map(|refusal| (host.now(), refusal));
        result
    }

    /// Reports a displaced mirror for as long as it follows this cluster, or serves in its place.
    async fn watch_displaced(&mut self, own: &Origin) -> Result<(), Refusal> {
        let (host, serves) = (self.shards.host, self.record.state() == State::Serving);
        let Some(mirror) = self.record.displaced.as_ref().filter(|_| serves) else { return Ok(()) };
        let silent_since = self.timers.displaced_silent.take().unwrap_or(host.now());
        let is_active =
            |it: &Record| it.knows(&own.cluster_id) && !it.is_drill && it.halt() == Halt::None;
        match mirror.record(host).await {
            Ok(theirs) if is_active(&theirs) => {
                let url = mirror.urls.first().map_or("", String::as_str);
                let problem = match theirs.role_name() {
                    "mirror" => format!(
                        "the mirror {url} was displaced by another mirror, so its promotion would not fence this cluster: {SEE_THERE}"
                    ),
                    _ => format!(
                        "the displaced mirror {url} was promoted, and accepts writes too: {SEE_THERE}"
                    ),
                };
                Err(Refusal::new(Code::Conflict, problem))
            }
            Err(_) if host.now().since(silent_since) < DISPLACED_SILENCE_MAX => {
                self.timers.displaced_silent = Some(silent_since);
                Ok(())
            }
            _ => self.write(Record { displaced: None, ..self.record.clone() }).await,
        }
    }

    /// Fences a former primary, and then gives its shards the age of their data. Neither the refusal of writes nor a rejoin depends on
    /// that age, so the age stays unknown if the comparison fails.
    pub(super) async fn step_down(&mut self, own: &Origin) -> Result<(), Refusal> {
        self.claim().await?;
        let mut record = Record { is_fenced: true, ..self.record.clone() };
        self.shards.fence(&record).await?;
        let asked_unix_ms = self.shards.host.unix_ms();
        let compared = rollback::age_of_takeover(&self.shards, &record, own).await;
        if let Ok(Some(age_ms)) = compared {
            record.complete.as_of_unix_ms = asked_unix_ms.saturating_sub(age_ms);
            self.shards.date_fence(&record, age_ms).await?;
        }
        self.write(record).await.and(compared.map(drop))
    }

    /// When the present switchover is cancelled. The age of the fence tells a new runner how much of the time is spent.
    async fn handover_deadline(&mut self) -> Result<Monotonic, Refusal> {
        let (host, number) = (self.shards.host, self.record.handover);
        if let Some((_, deadline)) = self.timers.handover.filter(|(known, _)| *known == number) {
            return Ok(deadline);
        }
        let first = calls::read_shard(host, 0).await?;
        let spent_ms = if first.shard.role() == ShardRole::Fenced { first.age_ms } else { 0 };
        let deadline = host.now() + HANDOVER_MAX.saturating_sub(Duration::from_millis(spent_ms));
        self.timers.handover = Some((number, deadline));
        Ok(deadline)
    }

    pub(super) async fn hand_over(&mut self) -> Result<Duration, Refusal> {
        let (host, record) = (self.shards.host, self.record.clone());
        if self.handover_deadline().await? <= host.now() {
            let why = if record.problem.is_empty() { "see its status" } else { &record.problem };
            let failure =
                format!("{CANCELLED} the mirror did not get the final cut within 10 s: {why}");
            self.write(record.reopening(failure)).await?;
        } else if !record.is_fenced {
            self.fence().await?;
        } else {
            let theirs = record.peer()?.record(host).await?;
            let is_halted = theirs.halt() != Halt::None;
            let next = if theirs.final_of == record.handover && !is_halted {
                Record { generation: record.generation + 1, ..record.entering(State::HandedOver) }
            } else if theirs.generation > record.generation {
                record.superseded_by(&theirs)
            } else if is_halted {
                record
                    .reopening(format!("{CANCELLED} the mirror is broken or stopped: {SEE_THERE}"))
            } else {
                return Ok(QUICK);
            };
            self.write(next).await?;
        }
        Ok(Duration::ZERO)
    }

    /// Both clusters have the same state, so this one continues where the other's shards were promoted.
    pub(super) async fn await_successor(&mut self) -> Result<Duration, Refusal> {
        let (host, record) = (self.shards.host, self.record.clone());
        let (peer, theirs) = (record.peer()?, record.peer()?.record(host).await?);
        if theirs.final_of != record.handover || theirs.generation > record.generation {
            return Err(another_history());
        }
        if theirs.state() != State::Serving {
            return Ok(4 * QUICK);
        }
        self.claim().await?;
        let (shards, record) = (&self.shards, &record);
        let turn = async |shard| {
            let position = peer.shard(host, shard).await?.shard.opened();
            shards.set_role(shard, record, ShardRole::Mirror, Some(position)).await
        };
        shards.each_with_pages(&turn).await?;
        self.write(Record { final_of: 0, ..record.entering(State::Following) }).await?;
        Ok(Duration::ZERO)
    }
}

const SEE_THERE: &str = "run `ringfort mirror status` there";
const SLOWED: &str = "writes are delayed by up to 0.5 s each, because the mirror cannot keep up with them: check the link and the load of the mirror. A larger history.max_bytes absorbs longer bursts";
const IF_LOST: &str = "If the other cluster is permanently lost, run `ringfort mirror stop` here. Do not run it if that cluster may return, because its lost writes could then no longer be identified";
const NEEDS_RIGHTS: &str = ". If it cannot reach this cluster, allow `cluster` and `auth` for mirror.user there, and this cluster will fence it";
