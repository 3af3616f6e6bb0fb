//! The files of a tree by level and run, and how to exchange them atomically.
//!
//! `lsm-tree` has no call that replaces chosen files, and it does not export the types that a compaction
//! strategy needs. So the new list of files is assembled in a second tree, the *draft*, which refers to
//! the files of the real tree. The real tree then adopts that list, and stores it as it stores every list.
//! Nothing ever reads the draft's directory, so a crash leaves either the old list or the new list.

use std::fs;
use std::sync::Arc;

use lsm_tree::compaction::MoveDown;
use lsm_tree::{AbstractTree, AnyTree, Config, SeqNo, SequenceNumberCounter, Table};

use super::directory;

/// Files in key order that do not overlap.
pub(super) struct Run {
    pub(super) level: u8,
    pub(super) files: Vec<Table>,
}

/// The size of a file, except for its short table of contents. The library's own figure leaves out the index and the filter, which
/// can be larger than the compressed rows.
pub(super) fn stored_bytes(file: &Table) -> u64 {
    let last = file.regions.metadata;
    last.offset().0 + u64::from(last.size())
}

/// The runs of a tree, from the newest to the oldest.
pub(super) fn runs(tree: &AnyTree) -> Vec<Run> {
    let version = tree.current_version();
    let levels = (0..).zip(version.iter_levels());
    levels
        .flat_map(|(level, runs)| runs.iter().map(move |run| Run { level, files: run.to_vec() }))
        .collect()
}

/// Makes `runs` the content of the tree, durably and atomically. The `retired` files are deleted when
/// their last reader ends. No other thread may change the tree or take its version during this call.
///
/// After an error, the tree has either its old runs or the new runs.
pub(super) fn exchange(tree: &AnyTree, runs: &[Run], retired: &[Table]) -> lsm_tree::Result<()> {
    let path = &tree.tree_config().path;
    let draft_path = path.join(directory::DRAFT);
    directory::delete(&draft_path)?;
    let counter = SequenceNumberCounter::default;
    let draft = Config::new(&draft_path, counter(), counter()).open()?;

    // The draft continues the numbers of the tree's lists, so the new list never overwrites the old one.
    let old_number = tree.current_version().id();
    let old = tree.get_version_history_lock().latest_version();
    draft.get_version_history_lock().replace_latest_version(old.clone());
    draft.clear()?;
    for run in runs.iter().rev().filter(|run| !run.files.is_empty()) {
        register(&draft, &run.files)?;
        if run.level > 0 {
            draft.compact(Arc::new(MoveDown(0, run.level)), SeqNo::MAX)?;
        }
    }
    let files: usize = runs.iter().map(|run| run.files.len()).sum();
    assert_eq!(draft.table_count(), files, "the draft has all files");

    let new = draft.get_version_history_lock().latest_version();
    tree.get_version_history_lock().replace_latest_version(new);
    if let Err(error) = register(tree, &[]) {
        tree.get_version_history_lock().replace_latest_version(old);
        return Err(error);
    }
    fs::remove_file(path.join(format!("v{old_number}")))?;

    // The library deletes only files that one of its own compactions has dropped.
    draft.clear()?;
    register(&draft, retired)?;
    draft.drop_range::<&[u8], _>(..)?;
    Ok(directory::delete(&draft_path)?)
}

/// Adds files as the newest run, and stores the list of all files.
pub(super) fn register(tree: &AnyTree, files: &[Table]) -> lsm_tree::Result<()> {
    tree.register_tables(files, None, None, &[], SeqNo::MAX)
}
