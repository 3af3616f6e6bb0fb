//! A backend in memory, with switches for what can go wrong behind an API.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_api::diagnostics::{Inquiry, InquiryAnswers};
use ringfort_api::{
    Administration, Budget, Keys, LocalFuture, MetricsFormat, Observation, Reservation, Serving,
    Watching,
};
use ringfort_auth::{
    Authenticator, Caller, Change, Receipt, SigningKey, Token, Trust, unix_seconds,
};
use ringfort_request::{
    Batch, BatchResults, ChangeOptions, ChangeOutcome, ClusterChange, Code, Condition, Context,
    DeadSettled, DeleteRange, Done, Found, Get, GetResult, Identity, Item, Limits, List, Note,
    Operation, OperationResult, Page, RangeDeleted, ReadyCheck, Refusal, SettingsUpdate,
    StreamAnswer, StreamInfo, StreamPart, StreamRead, StreamState, Watch, WatchBatch, Write,
};
use ringfort_status::{
    CatalogView, ClusterReport, ClusterSettingsView, ConditionView, NodeView, ReplicaView,
    ShardView, TablesView, Warning,
};
use ringfort_types::{
    ClusterId, Key, Monotonic, NamespaceId, SessionId, ShardId, Version, shard_of_token,
    token_range_of_shard,
};
use tokio::time::Instant;

pub(crate) const SHARDS: u32 = 4;

/// What the backend does with the next requests instead of serving them.
#[derive(Clone, Debug, Default)]
pub(crate) enum Mood {
    #[default]
    Serve,
    Refuse(Refusal),
    Panic,
    /// Answers after this long.
    Delay(Duration),
}

#[derive(Clone)]
struct Stored {
    version: Version,
    value: Bytes,
    ttl: Option<Duration>,
}

/// An idempotency key and the data key.
type Identified = (Bytes, Vec<u8>);

/// The backend.
pub(crate) struct Fake {
    origin: Instant,
    pub(crate) authenticator: Authenticator,
    stored: RefCell<BTreeMap<Vec<u8>, Stored>>,
    revision: Cell<u64>,
    remembered: RefCell<BTreeMap<Identified, Result<OperationResult, Refusal>>>,
    pub(crate) mood: RefCell<Mood>,
    pub(crate) limits: Cell<Limits>,
    /// Bytes that may be admitted at once.
    pub(crate) bytes_max: Cell<usize>,
    pub(crate) admitted: Arc<Admitted>,
    pub(crate) admitted_most: Cell<usize>,
    pub(crate) observed: RefCell<Vec<Observation>>,
    pub(crate) last_context: RefCell<Option<Context>>,
    pub(crate) writes_begun: Cell<u64>,
    pub(crate) was_multiplexed: Cell<bool>,
    /// Each of the next single writes gets one of these refusals, the last one first.
    pub(crate) refusals: RefCell<Vec<Refusal>>,
    pub(crate) last_write: RefCell<Option<Operation>>,
    /// What comes alone is admitted whatever the room.
    pub(crate) one_fits: Cell<bool>,
    pub(crate) ready: Cell<bool>,
    pub(crate) clusters_formed: Cell<u32>,
    /// The requested changes of the cluster, and whether each was a dry run.
    pub(crate) changes: RefCell<Vec<(ClusterChange, bool)>>,
    pub(crate) updates: RefCell<Vec<(ringfort_api::ClusterUpdate, bool)>>,
    pub(crate) conditions: RefCell<Vec<ConditionView>>,
    pub(crate) repair_after_ms: Cell<Option<u64>>,
    /// What becomes of the view of the cluster before it is given.
    pub(crate) seen: Cell<fn(&mut ClusterReport)>,
}

impl Fake {
    pub(crate) fn new() -> Self {
        Self {
            origin: Instant::now(),
            authenticator: Authenticator::new(Trust::ALWAYS, None),
            stored: RefCell::default(),
            revision: Cell::new(16),
            remembered: RefCell::default(),
            mood: RefCell::default(),
            limits: Cell::new(Limits::default()),
            bytes_max: Cell::new(64 << 20),
            admitted: Arc::default(),
            admitted_most: Cell::new(0),
            observed: RefCell::default(),
            last_context: RefCell::default(),
            writes_begun: Cell::new(0),
            was_multiplexed: Cell::new(false),
            refusals: RefCell::default(),
            last_write: RefCell::default(),
            one_fits: Cell::new(false),
            ready: Cell::new(true),
            clusters_formed: Cell::default(),
            changes: RefCell::default(),
            updates: RefCell::default(),
            conditions: RefCell::default(),
            repair_after_ms: Cell::new(Some(0)),
            seen: Cell::new(|_| {}),
        }
    }

    /// Changes the accounts.
    pub(crate) fn apply(&self, change: &Change) -> Result<Receipt, Refusal> {
        let before = self.authenticator.accounts();
        let after = before.changed(change, unix_seconds())?;
        let changed = after != *before;
        self.authenticator.set_accounts(after);
        Ok(Receipt { changed, ..Receipt::default() })
    }

    pub(crate) fn set_mood(&self, mood: Mood) {
        *self.mood.borrow_mut() = mood;
    }

    pub(crate) fn value(&self, key: &[u8]) -> Option<Bytes> {
        self.stored.borrow().get(key).map(|stored| stored.value.clone())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.stored.borrow().is_empty()
    }

    pub(crate) fn insert(&self, key: &[u8], value: impl Into<Bytes>) {
        let stored = Stored { version: self.next_version(), value: value.into(), ttl: None };
        self.stored.borrow_mut().insert(key.to_vec(), stored);
    }

    fn next_version(&self) -> Version {
        self.revision.set(self.revision.get() + 1);
        Version(self.revision.get())
    }

    async fn begin(&self, context: &Context) -> Result<(), Refusal> {
        *self.last_context.borrow_mut() = Some(context.clone());
        self.was_multiplexed.set(ringfort_api::is_multiplexed());
        let mood = self.mood.borrow().clone();
        match mood {
            Mood::Serve => Ok(()),
            Mood::Refuse(refusal) => Err(refusal),
            Mood::Panic => panic!("the backend panics on purpose"),
            Mood::Delay(delay) => {
                tokio::time::sleep(delay).await;
                Ok(())
            }
        }
    }

    fn found(stored: &Stored) -> Found {
        Found {
            version: stored.version,
            value: stored.value.clone(),
            ttl_ms: stored.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap()),
        }
    }

    fn execute(&self, operation: &Operation) -> Result<Done, Refusal> {
        let key = operation.key().as_bytes().to_vec();
        let mut all = self.stored.borrow_mut();
        let current = all.get(&key).map_or(Version::ABSENT, |stored| stored.version);
        let check = |condition: &Condition| match condition.holds(current) {
            true => Ok(()),
            false => Err(Refusal::precondition(current)),
        };
        Ok(match operation {
            Operation::Get { .. } => Done::Read(all.get(&key).map(Self::found)),
            Operation::Put { value, ttl, condition, .. } => {
                check(condition)?;
                let version = self.next_version();
                let (value, ttl) = (value.clone(), *ttl);
                let stored = Stored { version, value, ttl };
                all.insert(key, stored);
                Done::Put(version)
            }
            Operation::Delete { condition, .. } => {
                check(condition)?;
                Done::Deleted(all.remove(&key).map(|_| self.next_version()))
            }
            // Real nodes test what these do.
            Operation::Publish { .. } => Done::Put(self.next_version()),
            Operation::Append { .. } => Done::Appended(self.next_version().0),
            Operation::Consume { .. } => {
                let stream = StreamState { first_id: 1, ..StreamState::default() };
                Done::Consumed(Box::new(
                    DeadSettled { stream, number: Some(1), count: 0, next: None }.into(),
                ))
            }
            Operation::Check { .. } | Operation::OnShard { .. } => {
                unreachable!("only nodes make it")
            }
            Operation::PutKeepingTtl { .. } | Operation::Expire { .. } => {
                Done::Put(self.next_version())
            }
            Operation::Increment { step, .. } => {
                Done::Incremented { value: step.by, version: self.next_version() }
            }
        })
    }

    fn execute_once(
        &self,
        operation: &Operation,
        id: Option<Bytes>,
    ) -> Result<OperationResult, Refusal> {
        let Some(id) = id else {
            let done = self.execute(operation)?;
            return Ok(OperationResult { done, replayed: false });
        };
        let identity = (id, operation.key().as_bytes().to_vec());
        if let Some(first) = self.remembered.borrow().get(&identity).cloned() {
            return match first {
                Ok(answered) => Ok(OperationResult { replayed: true, ..answered }),
                Err(refusal) => Err(Refusal { replayed: true, ..refusal }),
            };
        }
        let answer = self.execute(operation).map(|done| OperationResult { done, replayed: false });
        self.remembered.borrow_mut().insert(identity, answer.clone());
        answer
    }
}

/// Bytes that are admitted.
#[derive(Default)]
pub(crate) struct Admitted(pub(crate) Budget);

impl Admitted {
    pub(crate) fn get(&self) -> usize {
        self.0.bytes()
    }
}

fn id_of(identity: &Identity) -> Option<Bytes> {
    match identity {
        Identity::IdempotencyKey(id) => Some(id.clone()),
        _ => None,
    }
}

/// A watch with so many lines of progress, 3 s apart, and an end.
struct Brief(usize);

impl Watching for Brief {
    fn next(&mut self) -> LocalFuture<'_, WatchBatch> {
        Box::pin(async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            let note = if self.0 == 0 {
                Note::End(Refusal::new(Code::Unavailable, ""))
            } else {
                Note::Progress(0)
            };
            self.0 = self.0.saturating_sub(1);
            WatchBatch { note: Some(note), token: Some("t".into()), ..WatchBatch::default() }
        })
    }
}

impl Keys for Fake {
    async fn redis(
        &self,
        context: &Context,
        _: &Caller,
        _: u32,
        _: &[u8],
    ) -> Result<Bytes, Refusal> {
        self.begin(context).await.map(|()| Bytes::new())
    }

    async fn watch(&self, context: &Context, watch: &Watch) -> Result<Box<dyn Watching>, Refusal> {
        self.begin(context).await?;
        Ok(Box::new(Brief(watch.from.as_str().parse().unwrap_or(1))))
    }

    async fn read_stream(
        &self,
        context: &Context,
        _: &Key,
        read: StreamRead,
        wait: Duration,
    ) -> Result<StreamAnswer, Refusal> {
        self.begin(context).await?;
        // No message comes.
        tokio::time::sleep(wait).await;
        let is_of_group =
            !matches!(read.part, None | Some(StreamPart::After(_) | StreamPart::Claimable(_)));
        let groups = vec![Default::default(); usize::from(is_of_group)];
        let last_id = u64::from(matches!(read.part, Some(StreamPart::Locate(_))));
        let stream = StreamState { first_id: 1, last_id, ..StreamState::default() };
        Ok(StreamInfo { stream, groups }.into())
    }

    async fn get(&self, context: &Context, get: Get) -> Result<GetResult, Refusal> {
        self.begin(context).await?;
        let found = self.stored.borrow().get(get.key.as_bytes()).map(Self::found);
        let stale = get.consistency == ringfort_request::Consistency::Stale;
        Ok(GetResult { found, staleness_ms: stale.then_some(7) })
    }

    async fn write(&self, context: &Context, write: Write) -> Result<OperationResult, Refusal> {
        self.writes_begun.set(self.writes_begun.get() + 1);
        self.begin(context).await?;
        *self.last_write.borrow_mut() = Some(write.operation.clone());
        self.refusals.borrow_mut().pop().map_or(Ok(()), Err)?;
        self.execute_once(&write.operation, id_of(&write.identity))
    }

    async fn batch(&self, context: &Context, batch: Batch) -> Result<BatchResults, Refusal> {
        self.begin(context).await?;
        if batch.atomic {
            let before = self.stored.borrow().clone();
            let mut answers = Vec::new();
            for (position, operation) in batch.operations.iter().enumerate() {
                match self.execute(operation) {
                    Ok(done) => answers.push(Ok(OperationResult { done, replayed: false })),
                    Err(refusal) => {
                        *self.stored.borrow_mut() = before;
                        return Err(Refusal { failed_op: Some(position), ..refusal });
                    }
                }
            }
            return Ok(answers);
        }
        let id = id_of(&batch.identity);
        let answer = |(position, operation)| {
            let id = id
                .as_ref()
                .map(|id| Bytes::from([id, &[u8::try_from(position).unwrap()][..]].concat()));
            self.execute_once(operation, id)
        };
        Ok(batch.operations.iter().enumerate().map(answer).collect())
    }

    async fn txn(&self, context: &Context, txn: Batch) -> Result<BatchResults, Refusal> {
        let checks =
            txn.operations.iter().filter(|it| matches!(it, Operation::Check { .. })).count();
        Ok(self.batch(context, txn).await?.split_off(checks))
    }

    async fn open_session(&self, context: &Context) -> Result<SessionId, Refusal> {
        self.begin(context).await?;
        Ok(SessionId(123))
    }

    async fn delete_range(
        &self,
        context: &Context,
        delete: DeleteRange,
    ) -> Result<RangeDeleted, Refusal> {
        self.begin(context).await?;
        let mut stored = self.stored.borrow_mut();
        let before = stored.len();
        stored.retain(|key, _| !key.starts_with(&delete.prefix));
        Ok(RangeDeleted { keys: (before - stored.len()) as u64, ..RangeDeleted::default() })
    }

    async fn list(&self, context: &Context, list: List) -> Result<Page, Refusal> {
        self.begin(context).await?;
        let stored = self.stored.borrow();
        let matches = |key: &[u8]| {
            key.starts_with(&list.prefix)
                && key >= &list.start[..]
                && list.end.as_ref().is_none_or(|end| key < &end[..])
                && list.after.as_ref().is_none_or(|after| key > after.as_bytes())
        };
        let stale = list.consistency == ringfort_request::Consistency::Stale;
        let mut page = Page { staleness_ms: stale.then_some(8), ..Page::default() };
        let mut bytes = 0;
        for (key, stored) in stored.iter().filter(|(key, _)| matches(key)) {
            if page.items.len() == list.limit || bytes >= list.bytes_max {
                page.more = true;
                break;
            }
            let value = if list.keys_only { Bytes::new() } else { stored.value.clone() };
            bytes += key.len() + value.len();
            page.items.push(Item {
                key: Key::new(key.clone()).unwrap(),
                version: stored.version,
                value,
                ttl_ms: Self::found(stored).ttl_ms,
            });
        }
        Ok(page)
    }
}

impl Administration for Fake {
    async fn backup(
        &self,
        context: &Context,
        _: ringfort_request::BackupCall,
    ) -> Result<Bytes, Refusal> {
        self.begin(context).await.map(|()| Bytes::new())
    }

    async fn schedule(
        &self,
        context: &Context,
        update: Option<ringfort_status::backups::ScheduleUpdate>,
    ) -> Result<ringfort_status::backups::BackupsView, Refusal> {
        let schedule = update.map(|update| update.applied_to(None));
        self.begin(context)
            .await
            .map(|()| ringfort_status::backups::BackupsView { schedule, ..Default::default() })
    }

    async fn quotas(&self, context: &Context) -> Result<ringfort_api::QuotasReport, Refusal> {
        self.begin(context).await.map(|()| ringfort_api::QuotasReport::default())
    }

    async fn change_quotas(
        &self,
        context: &Context,
        _: ringfort_request::QuotaChange,
        _: bool,
    ) -> Result<bool, Refusal> {
        self.begin(context).await.map(|()| true)
    }

    async fn mirror(
        &self,
        context: &Context,
        _: Option<(ringfort_mirror::Command, bool)>,
    ) -> Result<ringfort_mirror::Status, Refusal> {
        self.begin(context).await.map(|()| ringfort_mirror::Status::default())
    }

    async fn inquire(&self, context: &Context, _: Inquiry) -> Result<InquiryAnswers, Refusal> {
        self.begin(context).await?;
        Ok(vec![("b".into(), Ok("not JSON".into()))])
    }

    async fn cluster(&self, context: &Context) -> Result<ClusterReport, Refusal> {
        self.begin(context).await?;
        let shard = |number| ShardView {
            shard: number,
            first_token: token_range_of_shard(ShardId(number), SHARDS).first,
            last_token: token_range_of_shard(ShardId(number), SHARDS).last,
            state: "serving".into(),
            replicas: vec![ReplicaView {
                id: 1,
                node: "a".to_owned(),
                role: "leader".into(),
                ..ReplicaView::default()
            }],
            leader: Some("a".to_owned()),
            keys: Some(0),
            bytes: Some(0),
            ..ShardView::default()
        };
        let mut view = ClusterReport {
            cluster_id: ClusterId(0xabc).to_string(),
            epoch: 3,
            replication_factor: 3,
            answered_by: "a".to_owned(),
            nodes: vec![NodeView {
                id: "a".to_owned(),
                state: "active".into(),
                client: "127.0.0.1:7400".to_owned(),
                peer: "127.0.0.1:7401".to_owned(),
                zone: "rack-1".to_owned(),
                capacity: 1.0,
                version: "0.1.0".to_owned(),
                ..NodeView::default()
            }],
            shards: (0..SHARDS).map(shard).collect(),
            warnings: vec![Warning::other("fewer nodes than the replication factor".to_owned())],
            catalog: CatalogView { leader: Some("a".to_owned()), voters: vec!["a".to_owned()] },
            settings: ClusterSettingsView {
                replication_factor: 3,
                balancer: "on".to_owned(),
                move_bytes_per_second: 0,
                moves_max: 4,
                repair_after_ms: self.repair_after_ms.get(),
                heartbeat_ms: Some(100),
                election_timeout_ms: Some(1000),
                ..ClusterSettingsView::default()
            },
            conditions: self.conditions.borrow().clone(),
            engines: [("a".to_owned(), "lsm".to_owned())].into(),
            tables: Some(TablesView {
                buffer_bytes: 1,
                cache_bytes: 2,
                cache_hits: 3,
                cache_misses: 4,
                bytes: 5,
                files: vec![6, 0],
                compactions: 7,
            }),
            ..ClusterReport::default()
        };
        self.seen.get()(&mut view);
        Ok(view.with_counts())
    }

    async fn change_cluster(
        &self,
        context: &Context,
        change: ClusterChange,
        options: ChangeOptions,
    ) -> Result<ChangeOutcome, Refusal> {
        self.begin(context).await?;
        self.changes.borrow_mut().push((change, options.dry_run));
        let under_replicated = vec![ShardId(1), ShardId(3)];
        Ok(ChangeOutcome { detail: "two shards move".to_owned(), under_replicated })
    }

    async fn change_settings(
        &self,
        context: &Context,
        update: SettingsUpdate,
        options: ChangeOptions,
    ) -> Result<ChangeOutcome, Refusal> {
        self.repair_after_ms.set(update.repair_after_ms.or(self.repair_after_ms.get()));
        self.change_cluster(context, ClusterChange::Set(update.placement), options).await
    }

    async fn update_cluster(
        &self,
        context: &Context,
        update: ringfort_api::ClusterUpdate,
        options: ChangeOptions,
    ) -> Result<ChangeOutcome, Refusal> {
        self.begin(context).await?;
        self.updates.borrow_mut().push((update, options.dry_run));
        Ok(ChangeOutcome::default())
    }

    async fn init_cluster(&self, context: &Context) -> Result<ClusterId, Refusal> {
        self.begin(context).await?;
        self.clusters_formed.set(self.clusters_formed.get() + 1);
        Ok(ClusterId(0xabc))
    }

    async fn change_accounts(
        &self,
        context: &Context,
        caller: &Caller,
        change: Change,
    ) -> Result<Receipt, Refusal> {
        self.begin(context).await?;
        self.authenticator.accounts().confirm(caller)?;
        self.apply(&change)
    }

    async fn issue_token(&self, context: &Context, caller: &Caller) -> Result<Token, Refusal> {
        self.begin(context).await?;
        let key = SigningKey::generate("a", std::time::Duration::from_secs(900))?;
        self.apply(&Change::AddKey(key.public().clone()))?;
        Ok(key.sign(&self.authenticator.accounts(), caller)?.unwrap())
    }
}

impl Serving for Fake {
    fn now(&self) -> Monotonic {
        Monotonic(u64::try_from(self.origin.elapsed().as_nanos()).unwrap())
    }

    fn limits(&self) -> Limits {
        self.limits.get()
    }

    fn authenticator(&self) -> &Authenticator {
        &self.authenticator
    }

    async fn readiness(&self) -> Vec<ReadyCheck> {
        let check = |name, ok| ReadyCheck { name, ok, detail: format!("{name} is {ok}") };
        vec![check("replayed", true), check("joined", self.ready.get())]
    }

    async fn metrics(&self, format: MetricsFormat) -> String {
        match format {
            MetricsFormat::Prometheus => "text\n".to_owned(),
            MetricsFormat::OpenMetrics => "open\n".to_owned(),
        }
    }

    fn budget(&self) -> Budget {
        self.admitted.0.with_limit(self.bytes_max.get())
    }

    fn admit(&self, bytes: usize) -> Result<Reservation, Refusal> {
        let admitted = self.admitted.get() + bytes;
        let fits = self.one_fits.get() && self.admitted.get() == 0;
        if admitted > self.bytes_max.get() && !fits {
            return Err(Refusal::not_applied(Code::Overloaded, "no room for the body now"));
        }

        self.admitted_most.set(self.admitted_most.get().max(admitted));
        Ok(self.admitted.0.reserve_anyway(bytes))
    }

    fn own_name(&self) -> String {
        "a".to_owned()
    }

    fn observe(&self, observation: Observation) {
        self.observed.borrow_mut().push(observation);
    }

    fn shard_of(&self, key: &Key) -> ShardId {
        shard_of_token(key.token(NamespaceId(0)), SHARDS)
    }
}
