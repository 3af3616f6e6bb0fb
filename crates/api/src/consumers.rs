//! The reads and changes of streams on a node, for a caller of any protocol.
//!
//! A request waits in short steps, and its permission is checked before and after each. A claim is written only when its group has something
//! to claim, so consumers that wait cost no entries of the log.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::future::join_all;
use ringfort_auth::Verb;
use ringfort_request::{
    Cause, Claim, Claimable, Claimed, Code, Configured, Consume, ConsumeStep, Context, DeadSettled,
    GroupInfo, GroupListing, GroupSettings, GroupUpdate, Identity, List, Located, MESSAGES_BYTES,
    Matched, MessagesRead, Operation, Refusal, RetryOf, SHORT_ERROR_BYTES, SettleDead,
    StreamAnswer, StreamDeleted, StreamInfo, StreamPart, StreamRead, StreamState, Trim, Trimmed,
    Write,
};
use ringfort_types::{Key, Monotonic, Outcome};

use crate::Keys;
use crate::access::Access;
use crate::budget::{COUNTED_BYTES_MIN, Reservation};
use crate::http::connection::link::Link;
use crate::notes::Subject;
use crate::rules::listing;

const STEP: Duration = Duration::from_secs(3);
/// The pause before a read is repeated whose shard has lost its leader, or has woken too many readers at once.
const PAUSE: Duration = Duration::from_millis(50);

/// One request for a stream.
pub(crate) struct Consumer<'a, B> {
    pub(crate) backend: &'a B,
    pub(crate) access: &'a Access<'a>,
    pub(crate) link: &'a Link,
    /// Its deadline is that without the wait.
    pub(crate) context: Context,
    pub(crate) name: Key,
    pub(crate) wait: Duration,
}

impl<B: Keys> Consumer<'_, B> {
    /// The messages after an id that the stream has reached. Unless `expected` is 0, the stream must have that generation.
    pub(crate) async fn read(
        &self,
        position: u64,
        limit: u32,
        expected: u64,
    ) -> Result<MessagesRead, Refusal> {
        let (mut after, mut generation) = (position, expected);
        loop {
            let read: MessagesRead = self
                .follow(StreamRead {
                    part: Some(StreamPart::After(after)),
                    limit,
                    generation,
                    ..StreamRead::default()
                })
                .await?;
            let is_replaced = generation > 0 && generation != read.stream.generation;
            if is_replaced && (expected > 0 || position > 0) {
                let detail = "the stream was deleted, created again or restored since the earlier read, so its ids mean other messages now: read from 0, or pass the new generation with a position in the new stream";
                return Err(Refusal::new(Code::HistoryGone, detail));
            }
            let last_id = read.stream.last_id;
            if position > last_id {
                let detail = format!(
                    "the position {position} is beyond the stream's last id {last_id}, so the stream was probably deleted or restored: read from 0"
                );
                return Err(Refusal::new(Code::HistoryGone, detail));
            }
            if is_replaced || after > last_id {
                return Ok(read);
            }
            generation = read.stream.generation;
            // It may have passed only expired messages.
            after = after.max(read.through).max(read.stream.first_id.saturating_sub(1));
            if !read.items.is_empty() || after >= read.stream.last_id && self.wait_left().is_zero()
            {
                return Ok(read);
            }
            if self.backend.now() >= self.deadline() {
                return Err(Refusal::new(
                    Code::Timeout,
                    format!("the messages up to {after} have expired: read behind that id"),
                ));
            }
            tokio::task::yield_now().await;
        }
    }

    /// The state of the stream and its groups.
    pub(crate) async fn info(&self) -> Result<StreamInfo, Refusal> {
        let info: StreamInfo = self.follow(StreamRead::default()).await?;
        check_exists(&info.stream).map(|()| info)
    }

    /// One page of the messages that a group has in one state.
    pub(crate) async fn list(&self, part: StreamPart, limit: u32) -> Result<GroupListing, Refusal> {
        self.access.caller()?.check(Verb::Write, self.name.as_bytes())?;
        let listed: GroupListing =
            self.follow(StreamRead { part: Some(part), limit, ..StreamRead::default() }).await?;
        check_exists(&listed.stream)?;
        listed.group.is_some().then_some(listed).ok_or_else(no_group)
    }

    /// The state of a message in each group.
    pub(crate) async fn locate(&self, id: u64) -> Result<Located, Refusal> {
        self.access.caller()?.check(Verb::Write, self.name.as_bytes())?;
        let read = StreamRead { part: Some(StreamPart::Locate(id)), ..StreamRead::default() };
        let located: Located = self.follow(read).await?;
        check_exists(&located.stream)?;
        let last = located.stream.last_id;
        let detail = || format!("the stream has no message {id}: its last id is {last}");
        (1..=last)
            .contains(&id)
            .then_some(located)
            .ok_or_else(|| Refusal::new(Code::KeyNotFound, detail()))
    }

    /// Creates a missing group only if `may_create` is true, and only until the claim has seen the group.
    pub(crate) async fn claim(
        &self,
        group: Bytes,
        claim: Claim,
        may_create: bool,
    ) -> Result<Claimed, Refusal> {
        self.wait_and_claim(group, claim, may_create).await.map_err(|refusal| {
            // The shard's leader may learn of a finished upgrade before this node does. A conflict would end the consumer.
            if refusal.has_cause(&Cause::NeedsUpgrade) {
                return Refusal::not_applied(Code::Unavailable, refusal.detail);
            }
            refusal
        })
    }

    async fn wait_and_claim(
        &self,
        group: Bytes,
        claim: Claim,
        mut may_create: bool,
    ) -> Result<Claimed, Refusal> {
        self.access.caller()?.check(Verb::Write, self.name.as_bytes())?;
        let (mut expired, mut has_tried) = (Vec::new(), false);
        // A claim learns whether its group exists before it waits, so that it notices a delete during the wait.
        let mut step = if may_create { Duration::ZERO } else { STEP };
        loop {
            let part =
                if may_create { StreamPart::Claimable } else { StreamPart::ClaimableExisting };
            let read = StreamRead { part: Some(part(group.clone())), ..StreamRead::default() };
            let state = self.follow_for(std::mem::replace(&mut step, STEP), read).await;
            let Claimable { stream, group: counts, has_work, group_exists } =
                state.map_err(|refusal| refusal.with_outcome(Outcome::NotApplied))?;
            note_group(&mut may_create, group_exists)?;
            // Other consumers may be faster again and again, or the claim may have many expired messages to pass.
            let is_late =
                self.backend.now() >= self.context.arrived + self.wait + self.timeout() / 2;
            if !has_work && self.wait_left().is_zero() {
                return Ok(Claimed {
                    stream,
                    group: counts,
                    expired,
                    group_exists,
                    ..Claimed::default()
                });
            }
            if has_work && is_late && has_tried {
                let detail = "the group may have messages, but the claim has run out of time before it got one: repeat the claim";
                return Err(Refusal::not_applied(Code::Timeout, detail));
            }
            if has_work {
                let _reservation = self.reserve_for(&stream, claim).await?;
                let take = if may_create { ConsumeStep::Claim } else { ConsumeStep::ClaimExisting };
                let mut claimed: Claimed =
                    self.step(group.clone(), take(claim), Identity::None).await?;
                note_group(&mut may_create, claimed.group_exists)?;
                expired.append(&mut claimed.expired);
                if !claimed.items.is_empty() {
                    return Ok(Claimed { expired, ..claimed });
                }
                has_tried = true;
            }
        }
    }

    /// Reserves memory for the answer to a claim before the claim takes any message, by the average size of the stream's messages.
    async fn reserve_for(
        &self,
        stream: &StreamState,
        claim: Claim,
    ) -> Result<Reservation, Refusal> {
        let average = stream.bytes / stream.count.max(1);
        let bytes = average.saturating_mul(claim.limit.into()).min(average + MESSAGES_BYTES as u64);
        let (budget, bytes) = (self.backend.budget(), usize::try_from(bytes).unwrap_or(usize::MAX));
        if bytes < COUNTED_BYTES_MIN {
            return Ok(Reservation::default());
        }
        // The claim itself needs the rest of the time.
        let patience =
            (self.context.arrived + self.wait + self.timeout() / 2).since(self.backend.now());
        tokio::select! {
            biased;
            () = budget.until_free(bytes) => {}
            () = tokio::time::sleep(patience) => {}
        }
        budget.admit(bytes)
    }

    /// Deletes a group, or without one the stream. Returns whether it existed. Each step requires `generation`, if that is given.
    pub(crate) async fn delete(
        &self,
        group: Bytes,
        generation: Option<u64>,
    ) -> Result<bool, Refusal> {
        let consume = Consume::new(group, generation.map(ConsumeStep::DeleteIf));
        let mut deleted: StreamDeleted = self.write(consume.clone(), Identity::None).await?.0;
        if deleted.is_replaced {
            return Err(replaced());
        }
        let existed = deleted.existed;
        while deleted.is_unfinished {
            deleted = self.write(consume.clone(), Identity::None).await.map_err(partly)?.0;
        }
        if deleted.is_replaced {
            let detail = "after this delete began, the stream was created again or restored, so the delete has stopped: look at the stream again";
            return Err(Refusal::new(Code::Conflict, detail));
        }
        // The group may have been the last one that had not finished some messages. A caller who may only write leaves that to the consumers.
        if self.access.caller()?.check(Verb::Read, self.name.as_bytes()).is_ok() {
            self.sweep(deleted.is_sweeping).await?;
        }
        Ok(existed)
    }

    /// Replaces all settings of a group. Returns whether the group was created.
    pub(crate) async fn configure(
        &self,
        group: Bytes,
        settings: GroupSettings,
    ) -> Result<bool, Refusal> {
        let configured = self.creating(group, ConsumeStep::Configure(settings)).await?;
        Ok(Configured::from(configured).is_created)
    }

    /// Changes some settings of a group. Returns whether the group was created, and all its settings.
    pub(crate) async fn update(
        &self,
        group: Bytes,
        update: GroupUpdate,
    ) -> Result<(bool, GroupSettings), Refusal> {
        match self.creating(group.clone(), ConsumeStep::Update(update)).await.map(Configured::from)
        {
            // Until the upgrade is finished, the shard cannot merge the settings itself.
            Err(refusal) if refusal.has_cause(&Cause::NeedsUpgrade) => {
                let info: Result<StreamInfo, _> = self.follow(StreamRead::default()).await;
                let info = info.map_err(|refusal| refusal.with_outcome(Outcome::NotApplied))?;
                let old = info.groups.iter().find(|known| known.name == group);
                let settings = update.applied_to(old.map_or_default(GroupInfo::settings));
                Ok((self.configure(group, settings).await?, settings))
            }
            result => result.map(|done| (done.is_created, done.settings.unwrap_or_default())),
        }
    }

    pub(crate) async fn set_retention(&self, removes_finished: bool) -> Result<(), Refusal> {
        self.creating(Bytes::new(), ConsumeStep::RemoveFinished(removes_finished)).await.map(drop)
    }

    /// The answer counts the messages that all steps have removed. With an identity, every step is remembered, so a repetition gets the same sum.
    pub(crate) async fn trim(
        &self,
        mut trim: Trim,
        identity: Identity,
    ) -> Result<Trimmed, Refusal> {
        let is_remembered = identity != Identity::None;
        let first = Consume::new(Bytes::new(), Some(ConsumeStep::Trim(trim)));
        let (mut all, is_repeated) = self.write::<Trimmed>(first, identity).await?;
        check_exists(&all.stream)?;
        // Later steps must spare the messages that were appended after the first step.
        trim.before = trim.before.min(all.stream.last_id + 1);
        if is_repeated && all.is_unfinished {
            let now: StreamInfo = self.follow(StreamRead::default()).await.map_err(partly)?;
            if now.stream.generation != all.stream.generation {
                return Err(Refusal::new(
                    Code::Conflict,
                    "after this trim began, the stream was deleted or restored, or the cluster was promoted or recovered: trim with a new idempotency key",
                ));
            }
        }
        while all.is_unfinished {
            // The previous step has moved the start of the stream to this id, so no other trim has this key.
            let key =
                format!("ringfort-trim-{:x}-{:x}", all.stream.generation, all.stream.first_id);
            let identity =
                if is_remembered { Identity::IdempotencyKey(key.into()) } else { Identity::None };
            let next: Trimmed =
                self.step(Bytes::new(), ConsumeStep::Trim(trim), identity).await.map_err(partly)?;
            all = Trimmed { count: all.count + next.count, ..next };
        }
        Ok(all)
    }

    /// Executes a step for some receipts or ids. Also returns whether the answer was remembered from an earlier request.
    pub(crate) async fn change(
        &self,
        group: Bytes,
        step: ConsumeStep,
        identity: Identity,
    ) -> Result<(Matched, bool), Refusal> {
        let mut consume = Consume::new(group, Some(step));
        if consume.error_bytes() > 0 {
            match self.write(consume.clone(), identity.clone()).await {
                // A job must be given back even if its error finds no room. An earlier request with this key may have done that.
                Err(refusal)
                    if matches!(
                        refusal.code,
                        Code::StorageFull | Code::Overloaded | Code::IdempotencyMismatch
                    ) && refusal.outcome != Some(Outcome::Unknown) => {}
                result => return result,
            }
        }
        if let Some(ConsumeStep::Release(release)) = &mut consume.step {
            release.cut_error(SHORT_ERROR_BYTES);
        }
        let (answer, replayed) = self.write::<Matched>(consume, identity).await?;
        if answer.is_replaced { Err(replaced()) } else { Ok((answer, replayed)) }
    }

    /// Retries or discards all dead messages, and returns their number. With an identity, every step is remembered, as in a trim.
    ///
    /// The steps go through the ids once, so the request ends even if the retried messages die again at once.
    pub(crate) async fn settle_dead(
        &self,
        group: Bytes,
        all: SettleDead,
        identity: Identity,
    ) -> Result<u64, Refusal> {
        let is_remembered = identity != Identity::None;
        let DeadSettled { stream, number, mut count, mut next } =
            self.step(group.clone(), ConsumeStep::SettleDead(all), identity).await?;
        if ![0, stream.generation].contains(&all.generation) {
            return Err(replaced());
        }
        check_exists(&stream)?;
        let (number, generation) = (number.ok_or_else(no_group)?, stream.generation);
        while let Some(after) = next {
            let key = format!("ringfort-dead-{generation:x}-{number:x}-{after:x}");
            let identity =
                if is_remembered { Identity::IdempotencyKey(key.into()) } else { Identity::None };
            let step = ConsumeStep::SettleDead(SettleDead {
                is_retry: all.is_retry,
                after,
                last: stream.last_id,
                generation,
            });
            let settled: DeadSettled = self.step(group.clone(), step, identity).await.map_err(|refusal| {
                let detail = format!("at least {count} dead messages are done; repeat the request with one idempotency key to reach the others: {}", refusal.detail);
                Refusal::unknown(refusal.code, detail)
            })?;
            if settled.number.is_none() {
                let detail = format!(
                    "after {count} dead messages, the group was deleted or restored, or the cluster was promoted or recovered"
                );
                return Err(Refusal::new(Code::Conflict, detail));
            }
            (count, next) = (count + settled.count, settled.next);
        }
        Ok(count)
    }

    /// Executes a step, after the creation of the stream if that is necessary. So a full node refuses the step only for a new stream.
    async fn creating(&self, group: Bytes, step: ConsumeStep) -> Result<StreamAnswer, Refusal> {
        let mut answer: StreamAnswer =
            self.step(group.clone(), step.clone(), Identity::None).await?;
        if !answer.stream().exists() {
            self.step::<StreamState>(Bytes::new(), ConsumeStep::Create(()), Identity::None).await?;
            answer = self.step(group, step, Identity::None).await?;
        }
        if !answer.stream().exists() {
            return Err(Refusal::not_applied(
                Code::Conflict,
                "another client has deleted the stream meanwhile",
            ));
        }
        self.sweep(answer.stream().is_sweeping).await.map(|()| answer)
    }

    /// Removes the messages that a change has left finished by all groups.
    async fn sweep(&self, mut is_sweeping: bool) -> Result<(), Refusal> {
        while is_sweeping {
            is_sweeping = self
                .step::<StreamState>(Bytes::new(), ConsumeStep::Sweep(()), Identity::None)
                .await
                .map_err(partly)?
                .is_sweeping;
        }
        Ok(())
    }

    async fn step<T: From<StreamAnswer>>(
        &self,
        group: Bytes,
        step: ConsumeStep,
        identity: Identity,
    ) -> Result<T, Refusal> {
        Ok(self.write(Consume::new(group, Some(step)), identity).await?.0)
    }

    /// Executes one command. Returns its answer, and whether that was remembered from an earlier request.
    async fn write<T: From<StreamAnswer>>(
        &self,
        mut consume: Consume,
        identity: Identity,
    ) -> Result<(T, bool), Refusal> {
        // The repetition of a remembered command must have the same bytes. Such a release gets its time from the clock of the last claim.
        let may_fail = matches!(
            consume.step,
            Some(
                ConsumeStep::Claim(_)
                    | ConsumeStep::ClaimExisting(_)
                    | ConsumeStep::Extend(_)
                    | ConsumeStep::Release(_)
            )
        );
        if may_fail && identity == Identity::None {
            let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            consume.unix_ms = since.as_millis().try_into().unwrap_or(0);
        }
        let operation = Operation::Consume { key: self.name.clone(), consume: consume.into() };
        let context = self.confirm(Duration::ZERO).await?;
        let result =
            self.access.write(self.backend, &context, Write { operation, identity }).await?;
        let replayed = result.replayed;
        Ok((result.into_consumed()?.into(), replayed))
    }

    fn timeout(&self) -> Duration {
        self.context.deadline.since(self.context.arrived)
    }

    fn deadline(&self) -> Monotonic {
        self.context.deadline + self.wait
    }

    /// A server that stops lets no request wait.
    fn wait_left(&self) -> Duration {
        if self.link.closing.get().is_some() {
            Duration::ZERO
        } else {
            (self.context.arrived + self.wait).since(self.backend.now())
        }
    }

    /// The context of a step that waits for so long.
    async fn confirm(&self, wait: Duration) -> Result<Context, Refusal> {
        let arrived = self.backend.now();
        let deadline = self.deadline().min(arrived + wait + self.timeout());
        let principal = self.access.confirm(self.backend, deadline).await?;
        Ok(Context { arrived, deadline, principal, trace: self.context.trace.clone() })
    }

    async fn confirm_reader(&self, wait: Duration) -> Result<Context, Refusal> {
        let context = self.confirm(wait).await?;
        self.access.caller()?.check(Verb::Read, self.name.as_bytes())?;
        Ok(context)
    }

    /// One step of a wait.
    async fn follow<T: From<StreamAnswer>>(&self, read: StreamRead) -> Result<T, Refusal> {
        self.follow_for(STEP, read).await
    }

    /// A read that waits for at most `step`.
    async fn follow_for<T: From<StreamAnswer>>(
        &self,
        step: Duration,
        read: StreamRead,
    ) -> Result<T, Refusal> {
        self.access.note_subject(Subject::Key(self.name.clone()));
        let read = StreamRead { name: self.name.to_bytes(), ..read };
        let mut gives_up = None;
        loop {
            let wait = self.wait_left().min(step);
            let context = self.confirm_reader(wait).await?;
            let result = tokio::select! {
                result = self.backend.read_stream(&context, &self.name, read.clone(), wait) => result,
                () = self.link.until_closing(), if !wait.is_zero() => continue,
            };
            let now = self.backend.now();
            match result.map(T::from) {
                Ok(read) if wait.is_zero() => return Ok(read),
                Ok(read) => return self.confirm_reader(Duration::ZERO).await.map(|_| read),
                // Only a reader who has asked to wait waits for the end of a restore.
                Err(refusal)
                    if RetryOf::MessageRead.is_transient(refusal.code.status())
                        && !(refusal.has_cause(&Cause::Restoring)
                            && self.wait_left().is_zero())
                        && now + 2 * PAUSE
                            < *gives_up
                                .get_or_insert(self.deadline().min(now + self.timeout())) =>
                {
                    tokio::time::sleep(PAUSE).await;
                }
                Err(refusal) => return Err(refusal),
            }
        }
    }
}

/// One page of the streams that the caller may read, each with its state. `list` is the listing of their names.
///
/// Also returns the name after which the next page begins.
pub(crate) async fn list_streams<B: Keys>(
    backend: &B,
    access: &Access<'_>,
    link: &Link,
    context: &Context,
    list: List,
) -> Result<(Vec<(Key, StreamInfo)>, Option<Key>), Refusal> {
    let page = access.list(backend, context, list).await?;
    let infos = join_all(page.items.iter().map(async |item| {
        let (context, name, wait) = (context.clone(), item.key.clone(), Duration::ZERO);
        Consumer { backend, access, link, context, name, wait }.info().await
    }));
    let mut streams = Vec::new();
    for (item, info) in page.items.iter().zip(infos.await) {
        match info {
            // It was deleted meanwhile.
            Err(refusal) if refusal.code == Code::KeyNotFound => {}
            info => streams.push((item.key.clone(), info?)),
        }
    }
    Ok((streams, listing::continues_after(&page)?.cloned()))
}

/// Handles what an answer says about the group of a claim. Once the group was seen, its absence means that it has been deleted.
fn note_group(may_create: &mut bool, group_exists: bool) -> Result<(), Refusal> {
    if !*may_create && !group_exists {
        return Err(Refusal::of(Cause::GroupDeleted).with_outcome(Outcome::NotApplied));
    }
    *may_create = !group_exists;
    Ok(())
}

fn replaced() -> Refusal {
    let detail = "the stream was deleted, created again or restored since it was read, so nothing was changed: look at its messages again";
    Refusal::not_applied(Code::PreconditionFailed, detail)
}

fn no_group() -> Refusal {
    Refusal::new(Code::KeyNotFound, "the stream has no such group")
}

fn check_exists(stream: &StreamState) -> Result<(), Refusal> {
    let absent = || Refusal::new(Code::KeyNotFound, "the stream does not exist");
    stream.exists().then_some(()).ok_or_else(absent)
}

/// The refusal of a request that has failed after some of its steps.
#[expect(clippy::needless_pass_by_value, reason = "it is used with `map_err`")]
fn partly(refusal: Refusal) -> Refusal {
    let detail =
        format!("a part of the messages is removed; repeat the request: {}", refusal.detail);
    Refusal::unknown(refusal.code, detail)
}
