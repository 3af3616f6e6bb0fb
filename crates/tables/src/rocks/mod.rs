//! Tables on RocksDB: one database for all stores, whose keys start with the id of their store. A column
//! family for each store would cost memory, and RocksDB writes a file with the options of all of them
//! whenever one is created.
//!
//! All changes are files that are ingested: RocksDB syncs an ingested file and then the list of files, so
//! a change is durable as a whole or has no effect. The write-ahead log stays empty. RocksDB compacts in
//! threads of its own; [`Tables::compact`] only removes deleted rows earlier.
//!
//! If the end of the list of files is damaged, RocksDB opens an earlier state instead of reporting it. The
//! engine notices that its generation is older than that in the log.

mod compaction;
mod error;
mod files;
mod manifest;
mod shared;
mod store;

use std::collections::HashMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use ringfort_engine::{
    Change, SharedTableStats, TableError, TableStore, Tables, TablesId, TablesState,
};
use rocksdb::statistics::{Histogram, Ticker};
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DB, DBCompressionType, LogLevel, Options,
};

use error::{database_error, io_error};
use shared::Shared;
use store::{RocksStore, id_of, prefix, prefix_end};

/// Files that are not yet ingested.
const NEW: &str = "new";
/// Size at which the log of RocksDB's own messages, and the list of files, are replaced.
const LOG_BYTES: usize = 4 << 20;
const MANIFEST_BYTES: usize = 16 << 20;

/// Limits for all tables of a node together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RocksDbOptions {
    /// Size of the cache for blocks. Default: 64 MiB.
    pub cache_bytes: usize,
    /// Files with rows that stay open. Default: 256.
    pub descriptors_max: i32,
}

impl Default for RocksDbOptions {
    fn default() -> Self {
        Self { cache_bytes: 64 << 20, descriptors_max: 256 }
    }
}

/// Tables in one RocksDB database.
pub struct RocksDbTables {
    shared: Arc<Shared>,
    open: Mutex<HashMap<TablesId, Weak<RocksStore>>>,
}

impl RocksDbTables {
    /// Opens the database in a directory, and creates it if it is missing. Only one instance may use it
    /// at a time.
    ///
    /// # Errors
    /// The database is damaged or unreadable.
    #[expect(clippy::needless_pass_by_value, reason = "all kinds of tables are opened alike")]
    pub fn open(root: PathBuf, options: RocksDbOptions) -> Result<Self, TableError> {
        let cache = Cache::new_lru_cache(options.cache_bytes);
        let options = database_options(options, &cache);
        let new = root.join(NEW);
        // Files of interrupted changes are in it.
        let prepare = || {
            if new.exists() {
                fs::remove_dir_all(&new)?;
            }
            fs::create_dir_all(&new)
        };
        prepare().map_err(|error| io_error(&error))?;
        let path = root.join("database");
        manifest::check(&path)?;
        let database = DB::open(&options, path).map_err(database_error)?;
        // RocksDB does not sync the name of its directory.
        for directory in root.ancestors().take(2) {
            let synced = File::open(directory).and_then(|directory| directory.sync_all());
            synced.map_err(|error| io_error(&error))?;
        }
        let (next_file, ingested_bytes) = (AtomicU64::new(0), AtomicU64::new(0));
        let shared = Shared { database, options, cache, new, next_file, ingested_bytes };
        Ok(Self { shared: Arc::new(shared), open: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<TablesId, Weak<RocksStore>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn database_options(limits: RocksDbOptions, cache: &Cache) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_bloom_filter(10.0, false);
    // Indexes and filters are in the cache, in parts.
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    blocks.set_cache_index_and_filter_blocks(true);
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_block_based_table_factory(&blocks);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_max_open_files(limits.descriptors_max);
    // Each part of that cache keeps at least one file open, and the default is 64 parts.
    options.set_table_cache_num_shard_bits(4);
    options.set_max_manifest_file_size(MANIFEST_BYTES);
    options.set_max_log_file_size(LOG_BYTES);
    options.set_keep_log_file_num(2);
    options.set_log_level(LogLevel::Warn);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.enable_statistics();
    options
}

impl TableStore for RocksDbTables {
    fn list(&self) -> Result<Vec<TablesId>, TableError> {
        let mut ids = Vec::new();
        let mut rows = self.shared.database.raw_iterator();
        rows.seek_to_first();
        while let Some(key) = rows.key() {
            let id =
                id_of(key).ok_or_else(|| TableError::Damaged("a key is malformed".to_owned()))?;
            ids.push(id);
            rows.seek(prefix_end(id));
        }
        rows.status().map_err(database_error)?;
        Ok(ids)
    }

    fn create(
        &self,
        id: TablesId,
        state: TablesState,
        rows: &mut dyn Iterator<Item = Change<'_>>,
    ) -> Result<Arc<dyn Tables>, TableError> {
        if store::read_state(&self.shared, id)?.is_some() {
            return Err(TableError::Damaged(format!("the tables {id:?} exist already")));
        }
        store::ingest(&self.shared, id, state, rows)?;
        self.open(id)
    }

    fn open(&self, id: TablesId) -> Result<Arc<dyn Tables>, TableError> {
        let mut open = self.lock();
        if let Some(store) = open.get(&id).and_then(Weak::upgrade) {
            return Ok(store);
        }
        let store = Arc::new(RocksStore::open(Arc::clone(&self.shared), id)?);
        open.retain(|_, store| store.strong_count() > 0);
        open.insert(id, Arc::downgrade(&store));
        Ok(store)
    }

    fn remove(&self, id: TablesId) -> Result<(), TableError> {
        let mut open = self.lock();
        open.remove(&id);
        if store::read_state(&self.shared, id)?.is_none() {
            return Ok(());
        }
        let (start, end) = (prefix(id).to_vec(), prefix_end(id));
        self.shared.ingest_files(|files| {
            files.open()?.delete_range(&start, &end).map_err(database_error)
        })?;
        drop(open);
        // Deleting whole files would be faster. But it also deletes the file that says that the rows are
        // deleted, and the rows in the remaining files would return.
        // After a failure the tables are removed all the same, and RocksDB's own compactions return the space.
        let _ = self.shared.compact(&start, &end);
        Ok(())
    }

    fn needed_files(&self) -> Result<Vec<PathBuf>, TableError> {
        let database = &self.shared.database;
        let mut names = vec!["CURRENT".to_owned()];
        match fs::read_to_string(database.path().join("CURRENT")) {
            Ok(manifest) => names.push(manifest.trim_end().to_owned()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(io_error(&error)),
        }
        names.extend(database.live_files().map_err(database_error)?.into_iter().map(|it| it.name));
        // RocksDB begins the names of its files with a slash.
        Ok(names.iter().map(|name| database.path().join(name.trim_start_matches('/'))).collect())
    }

    fn stats(&self) -> SharedTableStats {
        let options = &self.shared.options;
        let ingested = self.shared.ingested_bytes.load(Ordering::Relaxed);
        SharedTableStats {
            cache_bytes: self.shared.cache.get_usage() as u64,
            cache_hits: options.get_ticker_count(Ticker::BlockCacheHit),
            cache_misses: options.get_ticker_count(Ticker::BlockCacheMiss),
            written_bytes: ingested + options.get_ticker_count(Ticker::CompactWriteBytes),
            compactions: options.get_histogram_data(Histogram::CompactionTime).count(),
        }
    }
}
