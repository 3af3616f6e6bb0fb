//! Clients that watch the keys of a run. An event is matched with its put by key and value, and a put without all its events is an error.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use hdrhistogram::Histogram;
use ringfort_client::{Client, Event, WatchOptions};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;

use crate::arguments::{Arguments, TargetKind};
use crate::drivers::{Servers, etcd};
use crate::record::{self, Recorder};
use crate::workload::{Operation, PREFIX, Values, key_of};

/// The events of the measured puts.
#[derive(Debug)]
pub(crate) struct Events {
    /// In nanoseconds.
    pub(crate) delays: Histogram<u64>,
    pub(crate) elapsed: Duration,
}

#[derive(Debug, Default)]
struct Put {
    /// The events that have not come.
    missing: u64,
    /// With whether it is measured.
    acknowledged: Option<(Instant, bool)>,
}

#[derive(Debug)]
struct Ledger {
    /// By a hash of key and value.
    puts: RefCell<HashMap<u64, Put>>,
    delays: RefCell<Histogram<u64>>,
    completed: Notify,
}

#[derive(Debug)]
pub(crate) struct Watchers {
    ledger: Rc<Ledger>,
    /// The number of watchers of each prefix.
    by_prefix: BTreeMap<Vec<u8>, u64>,
    tasks: JoinSet<anyhow::Result<()>>,
}

/// A put that was sent.
pub(crate) struct Expected<'a> {
    ledger: &'a Ledger,
    id: u64,
    events: u64,
}

fn id_of(key: &[u8], value: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    (key, &value[..value.len().min(32)]).hash(&mut hasher);
    hasher.finish()
}

impl Watchers {
    /// Returns when all have begun.
    pub(crate) async fn start(arguments: &Arguments, servers: &Servers) -> anyhow::Result<Self> {
        let ledger = Rc::new(Ledger {
            puts: RefCell::default(),
            delays: record::histogram()?.into(),
            completed: Notify::new(),
        });
        let (mut by_prefix, mut tasks) = (BTreeMap::new(), JoinSet::new());
        let client = Rc::new(
            Client::builder(&servers.endpoints)
                .timeout(arguments.timeout.min(Duration::from_secs(60)))
                .security(servers.security.clone())
                .build()?,
        );
        // Each watcher has a connection of its own.
        let channels =
            if arguments.target == TargetKind::Etcd { arguments.watchers.try_into()? } else { 0 };
        let channels = crate::drivers::channel::connect_channels(
            &servers.endpoints,
            channels,
            arguments.timeout,
        )
        .await
        .map_err(|failure| anyhow::anyhow!(failure.detail))?;
        let mut channels = channels.into_iter();
        for number in 0..arguments.watchers {
            let prefix = if arguments.own_prefixes {
                key_of(number % arguments.keys).to_vec()
            } else {
                PREFIX.into()
            };
            *by_prefix.entry(prefix.clone()).or_default() += 1;
            let (ledger, client, channel, (begun, has_begun)) =
                (Rc::clone(&ledger), Rc::clone(&client), channels.next(), oneshot::channel());
            tasks.spawn_local(async move {
                let (begun, take) = (
                    || _ = begun.send(()),
                    |key: &[u8], value: &[u8]| ledger.take(id_of(key, value)),
                );
                match channel {
                    Some(channel) => etcd::watch(channel, &prefix, begun, take).await,
                    None => watch(&client, prefix, begun, take).await,
                }
            });
            if tokio::time::timeout(2 * arguments.timeout, has_begun)
                .await
                .context("a watch has not begun in time")?
                .is_err()
            {
                tasks
                    .join_next()
                    .await
                    .transpose()?
                    .transpose()
                    .context("a watch has not begun")?;
            }
        }
        Ok(Self { ledger, by_prefix, tasks })
    }

    pub(crate) fn expect(&self, put: &Operation, values: &Values) -> Expected<'_> {
        let mut value = Vec::new();
        values.write(put, &mut value);
        let (id, events) = (
            id_of(&put.key, &value),
            [&put.key, PREFIX.as_bytes()]
                .iter()
                .filter_map(|prefix| self.by_prefix.get(*prefix))
                .sum(),
        );
        self.ledger.puts.borrow_mut().insert(id, Put { missing: events, acknowledged: None });
        Expected { ledger: &self.ledger, id, events }
    }

    /// Waits for the remaining events for as long as some come.
    pub(crate) async fn finish(
        mut self,
        started: Instant,
        timeout: Duration,
        recorder: &mut Recorder,
    ) -> anyhow::Result<Events> {
        let puts = &self.ledger.puts;
        puts.borrow_mut().retain(|_, put| put.acknowledged.is_some());
        while !puts.borrow().is_empty()
            && tokio::time::timeout(timeout, self.ledger.completed.notified()).await.is_ok()
        {
        }
        self.tasks.try_join_next().transpose()?.transpose().context("a watch has failed")?;
        (0..puts.borrow().len()).for_each(|_| recorder.failed("event_missed".into()));
        Ok(Events { delays: self.ledger.delays.borrow().clone(), elapsed: started.elapsed() })
    }
}

async fn watch(
    client: &Client,
    prefix: Vec<u8>,
    begun: impl FnOnce(),
    take: impl Fn(&[u8], &[u8]),
) -> anyhow::Result<()> {
    let mut watch = client.watch(WatchOptions::prefix(prefix)).await?;
    begun();
    loop {
        match watch.next().await? {
            Event::Put(change) => take(change.key.as_bytes(), &change.value),
            Event::Reset => bail!("it fell behind the history"),
            _ => {}
        }
    }
}

impl Expected<'_> {
    pub(crate) fn acknowledge(self, is_measured: bool) {
        let mut puts = self.ledger.puts.borrow_mut();
        let missing = puts.get_mut(&self.id).map_or(0, |put| {
            put.acknowledged = Some((Instant::now(), is_measured));
            put.missing
        });
        self.ledger
            .delays
            .borrow_mut()
            .saturating_record_n(0, if is_measured { self.events - missing } else { 0 });
        if missing == 0 {
            puts.remove(&self.id);
        }
    }
}

impl Ledger {
    fn take(&self, id: u64) {
        let mut puts = self.puts.borrow_mut();
        let Some(put) = puts.get_mut(&id) else { return };
        put.missing = put.missing.saturating_sub(1);
        let Some((at, is_measured)) = put.acknowledged else { return };
        self.delays.borrow_mut().saturating_record_n(
            u64::try_from(at.elapsed().as_nanos()).unwrap_or(u64::MAX),
            is_measured.into(),
        );
        if put.missing == 0 {
            puts.remove(&id);
            self.completed.notify_one();
        }
    }
}
