//! The data directory: its lock, its small files, and warnings about it.

pub(crate) mod atomic_file;
pub(crate) mod cached_catalog;
pub(crate) mod data_dir;
pub(crate) mod data_files;
pub(crate) mod disk_warnings;
pub(crate) mod identity;
pub(crate) mod lineage_files;
pub(crate) mod nested_data;
