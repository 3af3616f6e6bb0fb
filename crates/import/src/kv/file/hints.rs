//! What the user says about the file of an export or an import.

use std::ffi::OsString;

use encoding_rs::Encoding;

/// What an export writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFormat {
    Jsonl,
    Csv,
}

/// What an import reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportFormat {
    Jsonl,
    Csv,
    /// An array of objects, or a map, with values that are not base64.
    Json,
    Map,
    Consul,
    Etcd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TtlUnit {
    S,
    Ms,
}

/// How an import reads its input. Each field is the flag of `ringfort kv import` with the same name, which messages refer to.
#[derive(Clone, Debug, Default)]
pub struct Hints {
    pub format: Option<ImportFormat>,
    pub encoding: Option<&'static Encoding>,
    pub key_column: Option<String>,
    pub value_column: Option<String>,
    pub ttl_column: Option<String>,
    pub ttl_unit: Option<TtlUnit>,
    pub ignore_column: Vec<String>,
    pub json_values: bool,
    pub skip_missing: bool,
    pub prefix: Option<OsString>,
}
