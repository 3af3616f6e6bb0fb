//! Writes sorted files whose indexes take little memory, whatever the size of their entries.
//!
//! The library keeps the top-level index of every file in memory, outside the cache. That index has the last key of each partition of the
//! index, which has the last key of each block. The library's own writers give blocks and partitions 4 KiB, so with keys of that size
//! the top-level index is as large as the data. Here, both grow with the keys, and it takes at most about a thousandth of the data.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use lsm_tree::table::Writer;
use lsm_tree::{AbstractTree, AnyTree, InternalValue, SeqNo, Slice, Table, TableId};

use super::directory;

/// The library's size of blocks and partitions.
const BLOCK_BYTES_MIN: u32 = 4 << 10;
/// A block or a partition ends only with a key that fits into it this many times.
const KEYS_PER_BLOCK: u32 = 32;
/// A value from this size on makes its entry large. Such an entry gets a block of its own, so no reader of another entry holds it in memory.
pub(super) const LARGE_VALUE_BYTES: usize = 64 << 10;
/// The size of a new file is checked each time that it has received this many bytes of entries.
const CHECK_BYTES: usize = 64 << 10;
/// A file takes this many bytes of entries at most, however well they compress. Its whole index is in memory until the file ends.
const ENTRY_BYTES_MAX: usize = 128 << 20;

/// Knows which files of a tree the library can merge with little memory: those without a long key or a large value.
///
/// They are the files that are newer than the last one with such an entry, and newer than all files that the tree had when it was opened.
pub(super) struct PlainFiles {
    first: AtomicU64,
}

impl PlainFiles {
    pub(super) fn new(tree: &AnyTree) -> Self {
        let newest = tree.current_version().iter_tables().map(Table::id).max();
        Self { first: newest.map_or(0, |id| id + 1).into() }
    }

    pub(super) fn contains(&self, file: TableId) -> bool {
        file >= self.first.load(Ordering::Acquire)
    }
}

/// Writes entries with ascending keys to durable files, which the tree does not refer to yet.
pub(super) struct RunWriter<'a> {
    tree: &'a AnyTree,
    plain: &'a PlainFiles,
    level: u8,
    file_bytes: u64,
    /// Is added to the sequence number of each entry.
    change: SeqNo,
    /// The last entry, unless it was large. The next entry decides whether the block ends with this one.
    waiting: Option<InternalValue>,
    open: Option<OpenFile>,
    files: Vec<Table>,
}

struct OpenFile {
    id: TableId,
    path: PathBuf,
    writer: Writer,
    /// The arguments of [`Self::with_blocks`] that are in force.
    blocks: (u32, bool),
    entry_bytes: usize,
}

impl<'a> RunWriter<'a> {
    /// A writer of files of about `file_bytes`.
    pub(super) fn new(
        tree: &'a AnyTree,
        plain: &'a PlainFiles,
        level: u8,
        file_bytes: u64,
        change: SeqNo,
    ) -> Self {
        Self {
            tree,
            plain,
            level,
            file_bytes,
            change,
            waiting: None,
            open: None,
            files: Vec::new(),
        }
    }

    pub(super) fn write(&mut self, entry: InternalValue) -> lsm_tree::Result<()> {
        let is_large = entry.value.len() >= LARGE_VALUE_BYTES;
        if let Some(previous) = self.waiting.take() {
            self.append(previous, is_large)?;
        }
        if is_large {
            return self.append(entry, true);
        }
        self.waiting = Some(entry);
        Ok(())
    }

    fn append(&mut self, mut entry: InternalValue, ends_block: bool) -> lsm_tree::Result<()> {
        let key = &mut entry.key.user_key;
        let key_bytes = u32::from(u16::try_from(key.len()).unwrap_or(u16::MAX));
        let block_bytes = BLOCK_BYTES_MIN.max(key_bytes * KEYS_PER_BLOCK);
        let file = match &mut self.open {
            Some(file) => file,
            none => none.insert(OpenFile::create(self.tree, self.level)?),
        };
        if block_bytes > BLOCK_BYTES_MIN || entry.value.len() >= LARGE_VALUE_BYTES {
            self.plain.first.fetch_max(file.id + 1, Ordering::Release);
            // The index keeps the key, which would keep the whole block that it was read from.
            *key = Slice::from(&key[..]);
        }
        if (block_bytes, ends_block) != file.blocks {
            self.open = self.open.take().map(|file| file.with_blocks(block_bytes, ends_block));
        }
        let file = self.open.as_mut().expect("a file was opened above");
        let checks = file.entry_bytes / CHECK_BYTES;
        file.entry_bytes += key.len() + entry.value.len();
        file.writer.write(entry)?;
        if file.entry_bytes / CHECK_BYTES > checks
            && (file.entry_bytes >= ENTRY_BYTES_MAX
                || fs::metadata(&file.path)?.len() >= self.file_bytes)
        {
            self.finish_file()?;
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> lsm_tree::Result<Vec<Table>> {
        if let Some(last) = self.waiting.take() {
            self.append(last, false)?;
        }
        self.finish_file()?;
        Ok(self.files)
    }

    fn finish_file(&mut self) -> lsm_tree::Result<()> {
        let Some(OpenFile { path, writer, .. }) = self.open.take() else { return Ok(()) };
        let (_, checksum) = writer.finish()?.expect("the file has an entry");
        let config = self.tree.tree_config();
        self.files.push(Table::recover(
            path,
            checksum,
            self.change,
            self.tree.id(),
            Arc::clone(&config.cache),
            config.descriptor_table.clone(),
            false,
            false,
            Arc::clone(self.tree.metrics()),
        )?);
        Ok(())
    }
}

impl OpenFile {
    fn create(tree: &AnyTree, level: u8) -> lsm_tree::Result<Self> {
        let (config, id) = (tree.tree_config(), tree.get_next_table_id());
        let path = directory::rows(&config.path, id);
        let writer = Writer::new(path.clone(), id, level)?
            .use_partitioned_index()
            .use_partitioned_filter()
            .use_data_block_compression(config.data_block_compression_policy[0]);
        Ok(Self { id, path, writer, blocks: (BLOCK_BYTES_MIN, false), entry_bytes: 0 })
    }

    /// Sets the size of blocks and partitions, and whether the next entry ends its block anyway.
    fn with_blocks(self, bytes: u32, ends_block: bool) -> Self {
        let data_bytes = if ends_block { 0 } else { bytes };
        let writer = self.writer.use_data_block_size(data_bytes).use_meta_partition_size(bytes);
        Self { writer, blocks: (bytes, ends_block), ..self }
    }
}
