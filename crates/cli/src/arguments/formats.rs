//! The arguments that describe the file of an export or an import.

use std::ffi::OsString;

use clap::Args;
use encoding_rs::Encoding;

/// How a file holds keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum FileFormat {
    /// JSON Lines: one object a line, as in listings
    #[value(alias = "ndjson")]
    Jsonl,
    /// A table with the columns key, value, ttl, key_b64 and value_b64
    Csv,
}

/// What an import reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ImportFormat {
    /// JSON Lines: one object a line, as in listings
    #[value(alias = "ndjson")]
    Jsonl,
    /// A table with a header
    Csv,
    /// A JSON array of objects, or a JSON map, with values that are not base64
    Json,
    /// One JSON object, whose member names are the keys
    Map,
    /// The output of `consul kv export`, with values in base64
    Consul,
    /// The output of `etcdctl get -w json`, with keys and values in base64
    Etcd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum TtlUnit {
    /// Seconds
    S,
    /// Milliseconds
    Ms,
}

/// What the user has said about the input of an import.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Hints {
    /// The format of the file [default: found from its content]
    #[arg(long, value_enum, ignore_case = true)]
    pub(crate) format: Option<ImportFormat>,
    /// The encoding of a file without a byte-order mark, such as windows-1252 or utf-16le [default: UTF-8]
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    pub(crate) encoding: Option<&'static Encoding>,
    /// The column or JSON member that has the keys [default: key]
    #[arg(long, value_name = "NAME")]
    pub(crate) key_column: Option<String>,
    /// The column or JSON member that has the values [default: value]
    #[arg(long, value_name = "NAME")]
    pub(crate) value_column: Option<String>,
    /// The column or JSON member that has the times to live [default: ttl, ttl_s or ttl_ms]
    #[arg(long, value_name = "NAME")]
    pub(crate) ttl_column: Option<String>,
    /// The unit of times to live that are plain numbers
    #[arg(long, value_enum, value_name = "UNIT")]
    pub(crate) ttl_unit: Option<TtlUnit>,
    /// Leave out this column or JSON member, even if it looks like an expiry; can be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) ignore_column: Vec<String>,
    /// Store a value that is a JSON object or array as JSON text
    #[arg(long)]
    pub(crate) json_values: bool,
    /// Leave out JSON rows whose value is null or missing
    #[arg(long)]
    pub(crate) skip_missing: bool,
    /// Put this text in front of every key
    #[arg(long, value_name = "PREFIX")]
    pub(crate) prefix: Option<OsString>,
}

fn encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("not a known encoding; examples are utf-16le, windows-1252, macintosh and shift_jis")
}
