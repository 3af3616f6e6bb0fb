//! Measures one engine with a number of records, on real servers.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use ringfort_testkit::{Server, ServerOptions, wait_until_every};

use super::Engine;
use crate::launcher::Launcher;
use crate::load::{Load, LoadResult, Target, Until};
use crate::moves::copy_to_new_node;
use crate::restart::start_again;
use crate::usage::{resident_bytes, written_bytes};

/// The setting `storage.cache_bytes`, in MiB.
pub(super) const CACHE_MIB: u64 = 64;
/// The size of a key with its value.
const RECORD_BYTES: u64 = 16 + 256;
/// A node is quiet when it has written less than this in such a time.
const QUIET_BYTES: u64 = 1 << 20;
const QUIET_TIME: Duration = Duration::from_secs(2);
/// The maximum time until a node is quiet.
const QUIET_TIMEOUT: Duration = Duration::from_secs(180);

/// The workloads, in the order of the tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    SequentialPuts,
    RandomPuts,
    Overwrites,
    Gets,
    Scans,
    Deletes,
}

impl Work {
    pub(super) const ALL: [Self; 6] = [
        Self::SequentialPuts,
        Self::RandomPuts,
        Self::Overwrites,
        Self::Gets,
        Self::Scans,
        Self::Deletes,
    ];

    pub(super) fn title(self) -> &'static str {
        match self {
            Self::SequentialPuts => "new keys in order",
            Self::RandomPuts => "new keys, random",
            Self::Overwrites => "overwrites",
            Self::Gets => "gets",
            Self::Scans => "scans of 100 keys",
            Self::Deletes => "deletes",
        }
    }
}

/// The results of one engine in one round.
#[derive(Clone, Debug, Default)]
pub(super) struct Measured {
    /// By [`Work`].
    pub(super) loads: [LoadResult; Work::ALL.len()],
    /// The resident memory after all keys were overwritten.
    pub(super) resident_bytes: f64,
    /// The data directory at that time.
    pub(super) disk_bytes: f64,
    /// `None` if all data is still in the log, whose files have a minimum size.
    pub(super) amplification: Option<Amplification>,
    /// The time from a start after `kill -9` until every shard has answered.
    pub(super) start_seconds: f64,
    /// The time in which a new node receives a copy of all data.
    pub(super) copy_seconds: f64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Amplification {
    /// The bytes that the node has written, with the log, for each byte of keys and values.
    pub(super) write: f64,
    /// The size of the data directory without the log, for each byte of keys and values.
    pub(super) space: f64,
}

/// What is measured, and where.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lab<'a> {
    pub(super) launcher: &'a Launcher,
    pub(super) engine: Engine,
    pub(super) records: u64,
    pub(super) seconds: u64,
}

/// Runs all workloads.
pub(super) fn measure(lab: &Lab<'_>) -> anyhow::Result<Measured> {
    let mut measured = Measured::default();
    let all = Until::Operations(lab.records);
    let server = lab.node().start()?;
    lab.run(Work::RandomPuts, all, &server, &mut measured)?;
    drop(server);

    let mut server = lab.node().start()?;
    for (work, until) in [
        (Work::SequentialPuts, Until::Loaded),
        (Work::Gets, Until::Seconds(lab.seconds)),
        (Work::Scans, Until::Seconds(lab.seconds)),
        (Work::Overwrites, all),
    ] {
        lab.run(work, until, &server, &mut measured)?;
    }
    measured.read_costs(lab, &server)?;

    server.kill()?;
    measured.start_seconds = start_again(&mut server, lab.records)?.seconds;
    measured.copy_seconds = copy_to_new_node(lab.node(), &server)?;
    // The copy has changed the cluster.
    drop(server);

    let server = lab.node().start()?;
    Load::of_all(lab.records).run(&lab.launcher.executable, &Target::of([&server])?)?;
    lab.run(Work::Deletes, Until::Seconds(lab.seconds), &server, &mut measured)?;
    Ok(measured)
}

impl Lab<'_> {
    /// The options of a node with the measured engine.
    pub(super) fn node(&self) -> ServerOptions {
        self.launcher
            .node()
            .set("storage.engine", self.engine.name())
            .set("storage.cache_bytes", &format!("{CACHE_MIB}MiB"))
            .set("limits.snapshot_bytes_per_second", "0")
    }

    fn run(
        &self,
        work: Work,
        until: Until,
        server: &Server,
        measured: &mut Measured,
    ) -> anyhow::Result<()> {
        let workload = match work {
            Work::SequentialPuts => "load",
            Work::RandomPuts | Work::Overwrites => "put",
            Work::Gets => "get",
            Work::Scans => "scan",
            Work::Deletes => "delete",
        };
        let load = Load { workload, until, ..Load::of_all(self.records) };
        let target = Target::of([server])?;
        let mut command = load.command(&self.launcher.executable, &target);
        let result = load.run_as(command.arg("--keep"), &target)?;
        eprintln!(
            "  {:<8} {:>9} records  {:<20} {:>9.0}/s",
            self.engine.name(),
            self.records,
            work.title(),
            result.per_second
        );
        measured.loads[work as usize] = result;
        Ok(())
    }
}

impl Measured {
    /// Waits until all background work has ended, and reads what the data costs. Each key was written twice.
    fn read_costs(&mut self, lab: &Lab<'_>, server: &Server) -> anyhow::Result<()> {
        let mut before = 0;
        wait_until_every(QUIET_TIME, "the end of background work", QUIET_TIMEOUT, || {
            let written = written_bytes(server)?;
            Ok((written - std::mem::replace(&mut before, written) < QUIET_BYTES).then_some(()))
        })?;
        let record_bytes = (lab.records * RECORD_BYTES) as f64;
        let [log, rest] = disk_bytes(server.data_dir())?;
        self.resident_bytes = resident_bytes(server)? as f64;
        self.disk_bytes = (log + rest) as f64;
        // A few small files are always there.
        self.amplification = (rest > QUIET_BYTES).then(|| Amplification {
            write: before as f64 / (2.0 * record_bytes),
            space: rest as f64 / record_bytes,
        });
        Ok(())
    }
}

/// The space that the files of a data directory take: those of the log, and all others.
fn disk_bytes(data: &Path) -> std::io::Result<[u64; 2]> {
    let [mut log, mut rest] = [0; 2];
    for entry in std::fs::read_dir(data)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.is_dir() {
            rest += disk_bytes(&entry.path())?.iter().sum::<u64>();
        } else if entry.file_name().to_string_lossy().ends_with(".seg") {
            log += metadata.blocks() * 512;
        } else {
            rest += metadata.blocks() * 512;
        }
    }
    Ok([log, rest])
}
