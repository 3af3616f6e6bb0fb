//! The order of passes and rounds, and the way back to the start when a change may have been missed.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ringfort_status::text::counted;

use super::changes::{Changes, check_source};
use super::replica::Replica;
use crate::error::Error;
use crate::redis::check;
use crate::redis::extra::Extra;
use crate::redis::key::{ATTEMPTS, Stop, Word};
use crate::redis::libraries::{self, Libraries};
use crate::redis::report::{Direction, Report};
use crate::redis::transfer::Transfer;

const BATCH_KEYS: usize = 1000;
const TICK: Duration = Duration::from_millis(50);
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);
/// The source counts as stopped if nothing has changed for this long.
const QUIET: Duration = Duration::from_millis(500);
/// How long the end waits for a source that still changes.
const ENDING_MAX: Duration = Duration::from_secs(5);
/// All keys are compared once more at the end if that is expected to take less than this.
const LAST_PASS_MAX: Duration = Duration::from_secs(1);

/// Decides when a following import ends, and learns how far it is behind.
pub trait Supervisor {
    /// Whether the import should copy the last changes, and end.
    fn asks_to_end(&self) -> bool;
    /// All keys are copied and compared, and rounds begin. This happens again after a change may have been missed.
    fn handle_copied(&mut self, report: &Report);
    /// A round has copied this many changed keys. `problems` is the number of keys that would prevent success.
    fn handle_round(&mut self, behind: Duration, changes: u64, problems: u64);
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// Looks for keys of Ringfort that another client has changed.
    Audit,
    /// Compares each key of the source, and copies the key if it differs.
    Update,
    /// Looks for keys of Ringfort that the source lacks.
    Sweep,
}

struct Follower<'a> {
    transfer: &'a Transfer,
    supervisor: &'a mut dyn Supervisor,
    replicas: Vec<Replica<'a>>,
    /// `None`: the source reports no changes, so each round compares all keys.
    changes: Option<Changes>,
    has_copied: bool,
    /// The process of the source from which the keys were copied.
    run_id: Option<String>,
    /// The number of copied keys that the latest audit has not found in the source.
    lost: usize,
    /// The positions of the replicas whose source may have been flushed.
    flushed: BTreeSet<usize>,
    /// The libraries that have been equal in both servers. Their changes in the source are followed.
    libraries: Libraries,
}

/// What the replicas have done since the previous round.
#[derive(Default)]
struct Round {
    changes: u64,
    /// A changed key of each database that has any.
    examples: Vec<(u32, Word)>,
    patching: Duration,
}

/// Copies all keys and then their changes, until the supervisor asks to end. `supervise` is called once the source is known to be usable.
pub async fn follow<S: Supervisor>(
    transfer: &Transfer,
    supervise: impl FnOnce() -> std::io::Result<S>,
) -> Result<Report, Error> {
    let run_id = check_source(&transfer.remote)?;
    check::before_import(transfer).await?;
    let mut follower = Follower {
        transfer,
        supervisor: &mut supervise()?,
        replicas: Vec::new(),
        changes: None,
        has_copied: false,
        run_id,
        lost: 0,
        flushed: BTreeSet::new(),
        libraries: Libraries::new(),
    };
    libraries::copy(transfer, &mut follower.libraries).await?;
    follower.add_replicas(transfer.known().await?.into_iter().collect()).await?;
    let mut late_copies = 0;
    let failure = loop {
        let reason = match Box::pin(follower.follow()).await {
            Ok(report) => return Ok(report),
            Err(Stop::Missed(reason)) => reason,
            Err(Stop::Fatal(failure)) if transfer.remote.is_lost() => failure.to_string(),
            Err(stop) => break Error::from(stop),
        };
        late_copies += usize::from(follower.supervisor.asks_to_end());
        if late_copies == ATTEMPTS {
            break Error::Failed(reason);
        }
        transfer
            .host()
            .notice(&format!("changes may have been missed, so the import copies again: {reason}"));
        if let Err(failure) = follower.reconnect().await {
            break failure;
        }
    };
    Err(Error::NotFollowing(Box::new(failure)))
}

impl Follower<'_> {
    async fn follow(&mut self) -> Result<Report, Stop> {
        let transfer = self.transfer;
        self.changes = Changes::subscribe(&transfer.remote, transfer.pattern())?;
        if self.changes.is_none() {
            transfer.host().notice("the source reports no changes, so the import compares all keys again and again, and takes longer to finish. To avoid that, allow INFO commandstats, and either CLIENT TRACKING, or CONFIG GET with notify-keyspace-events set to EA",
            );
        }
        self.audit().await?;
        self.update_all("importing").await?;
        self.replicas.iter_mut().for_each(Replica::handle_first_copy_done);
        self.has_copied = true;
        let began = Instant::now();
        self.pass(Pass::Update, "comparing").await?;
        let (pass_time, pass_keys) = (began.elapsed(), self.count());
        self.round().await?;
        let report = self.report().await?;
        self.supervisor.handle_copied(&report);
        self.keep_up().await?;
        let is_cheap = pass_time < LAST_PASS_MAX && self.count() <= 2 * pass_keys + BATCH_KEYS;
        if self.changes.is_some() && (is_cheap || self.lacks_keys().await?) {
            self.update_all("comparing").await?;
        } else if self.replicas.iter().any(|it| it.extra.stale > 0) {
            self.pass(Pass::Sweep, "checking").await?;
        }
        let report = self.finish().await?;
        libraries::copy(transfer, &mut self.libraries).await?;
        for replica in &self.replicas {
            transfer.end(replica.pair, &report).await?;
        }
        Ok(report)
    }

    async fn lacks_keys(&self) -> Result<bool, Stop> {
        for replica in &self.replicas {
            if replica.lacks_keys(self.transfer.pattern()).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Fails if a new copy would destroy data that only Ringfort has.
    async fn audit(&mut self) -> Result<(), Stop> {
        let (run_id, copied) = (check_source(&self.transfer.remote)?, self.count());
        self.lost = 0;
        if copied > 0 {
            self.pass(Pass::Audit, "checking").await?;
        }
        if run_id != self.run_id && 2 * self.lost > copied {
            return Err(Error::Failed(format!(
                "the source has restarted without {} of {}, so Ringfort may have their only copy, and keeps them. To bring them back, run `ringfort redis export`. To delete them, import again with --replace --delete-extra",
                self.lost,
                counted(copied as u64, "key")
            )).into());
        }
        self.run_id = run_id;
        Ok(())
    }

    async fn keep_up(&mut self) -> Result<(), Stop> {
        while !self.supervisor.asks_to_end() {
            let (began, round) = (Instant::now(), self.round().await?);
            let problems = self.replicas.iter().map(|it| it.problems.len() as u64 + it.extra.stale);
            self.supervisor.handle_round(began.elapsed(), round.changes, problems.sum());
            // The source spends at most half of its time on scans of large keys.
            let resume = Instant::now() + round.patching.clamp(TICK, ENDING_MAX);
            while Instant::now() < resume && !self.supervisor.asks_to_end() {
                tokio::time::sleep(TICK).await;
            }
        }
        Ok(())
    }

    /// Copies the last changes, and checks that the writers have stopped.
    async fn finish(&mut self) -> Result<Report, Stop> {
        let mut began = Instant::now();
        self.round().await?;
        let deadline = Instant::now() + ENDING_MAX;
        loop {
            tokio::time::sleep(QUIET.saturating_sub(began.elapsed())).await;
            began = Instant::now();
            let round = self.round().await?;
            if round.changes == 0 || began > deadline {
                let mut report = self.report().await?;
                let reason = "a client still writes to it in the source";
                report.different.extend(round.examples.into_iter().map(|key| (key, reason.into())));
                return Ok(report);
            }
        }
    }

    async fn round(&mut self) -> Result<Round, Stop> {
        if self.changes.is_none() {
            check_source(&self.transfer.remote)?;
            self.update_all("comparing").await?;
        }
        self.copy_changes().await?;
        for index in std::mem::take(&mut self.flushed) {
            let number = self.replicas[index].pair.source.number;
            if self.replicas[index].count() > 0 {
                self.transfer.host().notice(&format!(
                    "the source's database {number} may have been flushed, so the import copies again"
                ));
            }
            self.replicas[index].reconsider_problems();
            self.visit(Pass::Audit, index).await?;
            self.visit(Pass::Sweep, index).await?;
        }
        let mut round = Round::default();
        for replica in &mut self.replicas {
            let activity = std::mem::take(&mut replica.activity);
            round.changes += activity.changes;
            round.patching += activity.patching;
            round
                .examples
                .extend(activity.last_changed.map(|name| (replica.pair.source.number, name)));
        }
        Ok(round)
    }

    async fn copy_changes(&mut self) -> Result<(), Stop> {
        let changed = self.changes.as_mut().map(|it| it.take(&self.transfer.remote)).transpose()?;
        let changed = changed.unwrap_or_default();
        let names = &changed.names;
        self.add_replicas(BTreeSet::new()).await?;
        for (index, replica) in self.replicas.iter_mut().enumerate() {
            if let Some(changes) = self.changes.as_ref().filter(|_| changed.has_flush)
                && !changes
                    .has_survivor(&changed, replica.pair.source.scan(self.transfer.pattern()))
                    .await?
            {
                self.flushed.insert(index);
            }
            let suspects = replica.suspects(changed.has_streams).await?.into_iter();
            let suspects =
                Vec::from_iter(suspects.filter(|name| names.binary_search(name).is_err()));
            for names in names.chunks(BATCH_KEYS).chain(suspects.chunks(BATCH_KEYS)) {
                Box::pin(replica.update(names, false)).await?;
            }
        }
        Ok(())
    }

    async fn update_all(&mut self, verb: &str) -> Result<(), Stop> {
        self.pass(Pass::Update, verb).await?;
        self.pass(Pass::Sweep, "checking").await
    }

    async fn pass(&mut self, pass: Pass, verb: &str) -> Result<(), Stop> {
        let transfer = self.transfer;
        transfer.host().begin_pass(verb, self.add_replicas(BTreeSet::new()).await?);
        let visit = async {
            for index in 0..self.replicas.len() {
                self.visit(pass, index).await?;
            }
            Ok(())
        };
        let result = Box::pin(visit).await;
        transfer.host().end_pass();
        result
    }

    /// Makes a pass over one replica.
    async fn visit(&mut self, pass: Pass, index: usize) -> Result<(), Stop> {
        let replica = &mut self.replicas[index];
        match pass {
            Pass::Audit => {}
            Pass::Update => replica.reconsider_problems(),
            Pass::Sweep => {
                replica.extra = Extra { deleted: replica.extra.deleted, ..Extra::default() }
            }
        }
        let scanned = if pass == Pass::Update { replica.pair.source } else { replica.pair.target };
        let mut scan = scanned.scan(self.transfer.pattern());
        while let Some(names) = scan.next().await? {
            self.transfer.host().advance(names.len() as u64);
            match pass {
                Pass::Audit => self.lost += self.replicas[index].audit(names).await?,
                Pass::Update => self.replicas[index].update(&names, true).await?,
                Pass::Sweep => self.replicas[index].sweep(names).await?,
            }
            if self.changes.as_ref().is_some_and(Changes::is_urgent) {
                self.copy_changes().await?;
            }
        }
        Ok(())
    }

    /// Begins to follow these databases, and all that have keys now. Returns the number of keys if that is known.
    async fn add_replicas(&mut self, mut numbers: BTreeSet<u32>) -> Result<Option<u64>, Stop> {
        let (filled, total) = self.transfer.filled().await?;
        numbers.extend(filled);
        numbers.retain(|number| self.replicas.iter().all(|it| it.pair.source.number != *number));
        for number in numbers {
            let pair = self.transfer.pair(number).await?;
            let mut replica = Replica::new(
                pair,
                self.transfer.begin(pair).await?,
                self.transfer.options.replaces,
            );
            if self.has_copied {
                replica.handle_first_copy_done();
            }
            self.replicas.push(replica);
        }
        Ok(total)
    }

    /// Resolves the source's name again, which leads to the new primary after a failover.
    async fn reconnect(&mut self) -> Result<(), Error> {
        let (source, began) = (&self.transfer.remote, Instant::now());
        let mut said = String::new();
        self.changes = None;
        loop {
            tokio::time::sleep(RECONNECT_INTERVAL).await;
            let connected = source.reconnect().and_then(|()| check_source(source));
            let Err(reason) = connected.map_err(|error| error.to_string()) else { return Ok(()) };
            if self.supervisor.asks_to_end() || began.elapsed() >= self.transfer.cluster.retry_for {
                return Err(Error::Failed(reason));
            }
            if reason != said {
                self.transfer.host().notice(&format!("waiting: {reason}"));
                said = reason;
            }
        }
    }

    fn count(&self) -> usize {
        self.replicas.iter().map(Replica::count).sum()
    }

    async fn report(&self) -> Result<Report, Stop> {
        let mut report = Report::new(Direction::Import);
        report.remedy = Some(
            "To overwrite Ringfort's keys, import again with --follow --replace --delete-extra, and stop all writers before you end that import.",
        );
        for replica in &self.replicas {
            replica.add_to(&mut report, self.transfer.pattern()).await?;
        }
        Ok(report)
    }
}
