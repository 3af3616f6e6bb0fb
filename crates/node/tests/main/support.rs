//! A node under random load, and the model of what it may hold.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::{CreatedGroups, InitialGroup, InitialGroups};
use ringfort_log::LogOptions;
use ringfort_node::host::Settings;
use ringfort_node::{Worker, WorkerLimits};
use ringfort_raft::Configuration;
use ringfort_request::{
    Condition, Consistency, Context, Get, Identity, List, Operation, Page, Principal, Refusal,
    Request, RequestResult, Response, Trace, Write,
};
use ringfort_sim_disk::SimDisk;
use ringfort_sim_node::{SimNode, SimNodeOptions, numbered};
use ringfort_sim_random::Random;
use ringfort_types::{
    FeatureLevel, GroupId, Key, Levels, Monotonic, NamespaceId, NodeNumber, ReplicaId, ShardId,
    shard_of_token,
};

pub(crate) const SHARDS: u32 = 4;

/// The waiter of listings.
pub(crate) const LISTING: u64 = u64::MAX;

/// The seeds of a campaign: `RINGFORT_SEEDS` of them, or a short set.
pub(crate) fn seeds(short: u64) -> std::ops::Range<u64> {
    if let Some(seed) = number("RINGFORT_SEED") {
        return seed..seed + 1;
    }
    0..number("RINGFORT_SEEDS").unwrap_or(short)
}

/// A number from the environment.
pub(crate) fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")))
}

/// The initial groups of a node on its own: every shard with one voter.
fn standalone_groups() -> InitialGroups {
    let group = |shard| {
        let replica = ReplicaId(u64::from(shard) + 1);
        let configuration = Configuration::initial([replica]);
        (GroupId::of_shard(ShardId(shard)), InitialGroup { replica, configuration })
    };
    (0..SHARDS).map(group).collect()
}

pub(crate) fn options(created_groups: CreatedGroups) -> SimNodeOptions {
    let log = LogOptions {
        segment_bytes: 256 << 10,
        log_bytes_target: 512 << 10,
        sync_delay_max: Duration::ZERO,
        marker_delay: Duration::from_millis(100),
        ..LogOptions::new(0x5eed)
    };
    SimNodeOptions {
        node: NodeNumber(0),
        initial_groups: Arc::new(standalone_groups()),
        raft: Settings::default(),
        levels: Levels::active(FeatureLevel::NEWEST),
        limits: WorkerLimits::default(),
        shards: SHARDS,
        log,
        created_groups,
    }
}

pub(crate) fn key(number: u64) -> Key {
    Key::new(format!("key-{number}")).unwrap()
}

pub(crate) fn shard_of(key: &Key) -> ShardId {
    shard_of_token(key.token(NamespaceId::default()), SHARDS)
}

pub(crate) fn context(now: Monotonic) -> Context {
    Context {
        arrived: now,
        deadline: now + Duration::from_secs(3600),
        principal: Principal::default(),
        trace: Trace::default(),
    }
}

/// The content of one shard: versions and values by key, and its revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    keys: BTreeMap<Key, (u64, Bytes)>,
    revision: u64,
}

impl State {
    fn apply(&mut self, operation: &Operation) {
        let current =
            self.keys.get(operation.key()).map(|(version, _)| ringfort_types::Version(*version));
        match operation {
            Operation::Put { key, value, condition, .. } => {
                if condition.holds(current.unwrap_or_default()) {
                    self.revision += 1;
                    self.keys.insert(key.clone(), (self.revision, value.clone()));
                }
            }
            Operation::Delete { key, .. } => {
                if self.keys.remove(key).is_some() {
                    self.revision += 1;
                }
            }
            Operation::Get { .. } => {}
            other => panic!("the model lacks {other:?}"),
        }
    }
}

/// The history of one shard: every write in the order of submission. The log has the writes in that order, so a restart must find the state
/// after some prefix that contains every acknowledged write.
#[derive(Clone, Debug)]
pub(crate) struct ShardHistory {
    /// The possible states before these writes. They have the same keys, and differ in their revision.
    bases: Vec<State>,
    writes: Vec<(u64, Operation)>,
    acknowledged: usize,
}

impl ShardHistory {
    /// The states after each possible prefix.
    fn states(&self) -> Vec<State> {
        let mut states = Vec::new();
        for base in &self.bases {
            let mut state = base.clone();
            for (position, (_, operation)) in self.writes.iter().enumerate() {
                if position >= self.acknowledged {
                    states.push(state.clone());
                }
                state.apply(operation);
            }
            states.push(state);
        }
        states
    }
}

impl Default for ShardHistory {
    fn default() -> Self {
        Self { bases: vec![State::default()], writes: Vec::new(), acknowledged: 0 }
    }
}

/// A node and its model.
pub(crate) struct Driver {
    pub(crate) node: SimNode,
    pub(crate) random: Random,
    pub(crate) histories: BTreeMap<ShardId, ShardHistory>,
    next: u64,
}

impl Driver {
    /// A new node on an empty disk, after its initial groups are durable.
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let disk = SimDisk::new(random.next_u64());
        let mut node = SimNode::start(disk, options(CreatedGroups::None), Monotonic(1)).unwrap();
        node.settle().unwrap();
        assert!(node.has_groups());
        let histories =
            (0..SHARDS).map(|shard| (ShardId(shard), ShardHistory::default())).collect();
        Self { node, random, histories, next: 1 }
    }

    /// Starts a node from a disk, with the same model.
    pub(crate) fn restart(&self, disk: SimDisk, seed: u64) -> Self {
        let now = self.node.now + Duration::from_secs(1);
        let mut node = SimNode::start(disk, options(CreatedGroups::All), now).unwrap();
        node.settle().unwrap();
        Self { node, random: Random::new(seed), histories: self.histories.clone(), next: self.next }
    }

    /// Submits one random write.
    pub(crate) fn write(&mut self) {
        let key = key(self.random.below(12));
        let id = self.next;
        self.next += 1;
        let condition = match self.random.below(8) {
            0 => Condition::Absent,
            1 => Condition::Exists,
            _ => Condition::Always,
        };
        let operation = if self.random.one_in(5) {
            Operation::Delete { key: key.clone(), condition: Condition::Always }
        } else {
            let len = if self.random.one_in(10) { 20_000 } else { self.random.index(600) };
            let mut value = id.to_le_bytes().to_vec();
            value.resize(8 + len, id as u8);
            Operation::Put { key: key.clone(), value: value.into(), ttl: None, condition }
        };
        let history = self.histories.get_mut(&shard_of(&key)).unwrap();
        history.writes.push((id, operation.clone()));
        let (now, write) = (self.node.now, Write { operation, identity: Identity::None });
        self.node.worker().write(now, &context(now), &write, id).unwrap();
    }

    /// Collects the answers. Every answered write counts as acknowledged, even if its condition failed.
    pub(crate) fn collect(&mut self) {
        for (id, _) in std::mem::take(&mut self.node.answers) {
            for history in self.histories.values_mut() {
                if let Ok(position) = history.writes.binary_search_by_key(&id, |(id, _)| *id) {
                    assert_eq!(
                        position, history.acknowledged,
                        "answers come in the order of the log"
                    );
                    history.acknowledged = position + 1;
                }
            }
        }
    }

    /// Checks that every shard has the state after a prefix of its writes that contains all acknowledged ones. The model continues from
    /// that state.
    pub(crate) fn check(&mut self, label: &str) {
        self.collect();
        for shard in (0..SHARDS).map(ShardId) {
            let found =
                self.state(shard).unwrap_or_else(|why| panic!("{label}: shard {shard}: {why}"));
            self.settle_on(shard, &found, label);
        }
    }

    /// As [`Driver::check`], for one shard.
    pub(crate) fn settle_on(
        &mut self,
        shard: ShardId,
        found: &BTreeMap<Key, (u64, Bytes)>,
        label: &str,
    ) {
        let history = self.histories.get_mut(&shard).unwrap();
        let states = history.states();
        let mut bases: Vec<_> =
            states.iter().filter(|state| state.keys == *found).cloned().collect();
        bases.dedup();
        if bases.is_empty() {
            let short = |state: &BTreeMap<Key, (u64, Bytes)>| {
                let entry = |(key, (version, value)): (&Key, &(u64, Bytes))| {
                    format!("{key:?} at {version} by {}", value[0])
                };
                state.iter().map(entry).collect::<Vec<_>>().join(", ")
            };
            let (acknowledged, writes) = (history.acknowledged, history.writes.len());
            let last = short(&states[states.len() - 1].keys);
            let first = short(&states[0].keys);
            let found = short(found);
            panic!(
                "{label}: {shard} holds no state after {acknowledged} to {writes} of its writes:\n{found}\nnot {first}\n... {last}"
            );
        }
        *history = ShardHistory { bases, ..ShardHistory::default() };
    }

    /// The content of a shard by a listing, or an error if it is closed. Point reads must agree.
    pub(crate) fn state(&mut self, shard: ShardId) -> Result<BTreeMap<Key, (u64, Bytes)>, String> {
        let mut keys = BTreeMap::new();
        let now = self.node.now;
        for number in 0..12 {
            let key = key(number);
            if shard_of(&key) != shard {
                continue;
            }
            let get = Get {
                key: key.clone(),
                consistency: Consistency::Linearizable,
                max_staleness: None,
            };
            let got = self.node.worker().get(now, &context(now), &get, 0);
            let got = got.ok_or("a read had to wait")?.and_then(Response::into_read);
            let found = got.map_err(|refusal| refusal.to_string())?.found;
            keys.extend(found.map(|found| (key, (found.version.0, found.value))));
        }
        Ok(keys)
    }

    /// All keys of an open node, by listing.
    pub(crate) fn listing(&mut self) -> BTreeMap<Key, (u64, Bytes)> {
        let page = self.list(list()).unwrap();
        page.items.into_iter().map(|item| (item.key, (item.version.0, item.value))).collect()
    }

    /// One page.
    pub(crate) fn list(&mut self, list: List) -> Result<Page, Refusal> {
        let now = self.node.now;
        self.node.worker().list(now, &context(now), list, LISTING)?;
        self.node.settle().unwrap();
        let answers = &mut self.node.answers;
        let position = answers.iter().position(|(waiter, _)| *waiter == LISTING).unwrap();
        answers.remove(position).1?.into_page()
    }

    /// One random step: writes, disk operations, flushes or time.
    pub(crate) fn act(&mut self) {
        match self.random.below(16) {
            0..7 => self.write(),
            7..13 => drop(self.node.step().unwrap()),
            13 => {
                let shard = ShardId(self.random.below(u64::from(SHARDS)) as u32);
                self.node.want_flush(&[shard]);
            }
            14 => self.node.pass(Duration::from_millis(self.random.below(150))).unwrap(),
            _ => self.collect(),
        }
    }
}

/// Client requests in short form.
pub(crate) trait Requests {
    /// Reads one key. `None` if the result comes later.
    fn get(
        &mut self,
        now: Monotonic,
        context: &Context,
        get: &Get,
        waiter: u64,
    ) -> Option<RequestResult>;

    /// Writes one key. The result comes later, except for a refusal.
    fn write(
        &mut self,
        now: Monotonic,
        context: &Context,
        write: &Write,
        waiter: u64,
    ) -> Result<(), Refusal>;

    /// Executes operations of a batch.
    fn batch(
        &mut self,
        now: Monotonic,
        identity: &Identity,
        operations: impl IntoIterator<Item = Operation>,
        waiter: u64,
    );

    /// Lists a page. The result comes later, except for a refusal.
    fn list(
        &mut self,
        now: Monotonic,
        context: &Context,
        list: List,
        waiter: u64,
    ) -> Result<(), Refusal>;
}

impl Requests for Worker {
    fn get(
        &mut self,
        now: Monotonic,
        context: &Context,
        get: &Get,
        waiter: u64,
    ) -> Option<RequestResult> {
        self.request(now, context, Request::Get(get.clone()), numbered(waiter))
    }

    fn write(
        &mut self,
        now: Monotonic,
        context: &Context,
        write: &Write,
        waiter: u64,
    ) -> Result<(), Refusal> {
        refusal(self.request(now, context, Request::Write(write.clone()), numbered(waiter)))
    }

    fn batch(
        &mut self,
        now: Monotonic,
        identity: &Identity,
        operations: impl IntoIterator<Item = Operation>,
        waiter: u64,
    ) {
        let operations = (0..).zip(operations).collect();
        let request = Request::Operations { identity: identity.clone(), operations };
        assert_eq!(self.request(now, &context(now), request, numbered(waiter)), None);
    }

    fn list(
        &mut self,
        now: Monotonic,
        context: &Context,
        list: List,
        waiter: u64,
    ) -> Result<(), Refusal> {
        let shards = self.shards_of(&list.prefix);
        refusal(self.request(now, context, Request::List { list, shards }, numbered(waiter)))
    }
}

fn refusal(result: Option<RequestResult>) -> Result<(), Refusal> {
    result.map_or(Ok(()), |result| Err(result.expect_err("its result comes later")))
}

/// A listing of everything on one page.
pub(crate) fn list() -> List {
    List {
        prefix: Bytes::new(),
        start: Bytes::new(),
        end: None,
        after: None,
        limit: 10_000,
        bytes_max: 1 << 30,
        keys_only: false,
        consistency: Consistency::Linearizable,
        reverse: false,
        of_streams: false,
        max_staleness: None,
    }
}

/// The error code of a response, if it is a refusal.
pub(crate) fn code(response: &RequestResult) -> Option<&'static str> {
    response.as_ref().err().map(|refusal| refusal.code.as_str())
}
