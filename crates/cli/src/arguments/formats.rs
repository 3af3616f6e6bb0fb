//! The arguments that describe the file of an export or an import.

use std::ffi::OsString;

use clap::builder::PossibleValue;
use clap::{Args, ValueEnum};
use encoding_rs::Encoding;
use ringfort_import::kv::{FileFormat, Hints, ImportFormat, TtlUnit};

const JSONL_HELP: &str = "JSON Lines: one object a line, as in listings";

/// A value of a flag whose type belongs to another crate, with its name and its help.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Choice<T>(pub(crate) T, &'static str, &'static str);

pub(crate) trait Choices: Copy + 'static {
    const ALL: &[Choice<Self>];
}

impl<T: Choices> ValueEnum for Choice<T> {
    fn value_variants<'a>() -> &'a [Self] {
        T::ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(
            PossibleValue::new(self.1)
                .help(self.2)
                .aliases((self.1 == "jsonl").then_some("ndjson")),
        )
    }
}

impl Choices for FileFormat {
    const ALL: &[Choice<Self>] = &[
        Choice(Self::Jsonl, "jsonl", JSONL_HELP),
        Choice(Self::Csv, "csv", "A table with the columns key, value, ttl, key_b64 and value_b64"),
    ];
}

impl Choices for ImportFormat {
    const ALL: &[Choice<Self>] = &[
        Choice(Self::Jsonl, "jsonl", JSONL_HELP),
        Choice(Self::Csv, "csv", "A table with a header"),
        Choice(
            Self::Json,
            "json",
            "A JSON array of objects, or a JSON map, with values that are not base64",
        ),
        Choice(Self::Map, "map", "One JSON object, whose member names are the keys"),
        Choice(Self::Consul, "consul", "The output of `consul kv export`, with values in base64"),
        Choice(
            Self::Etcd,
            "etcd",
            "The output of `etcdctl get -w json`, with keys and values in base64",
        ),
    ];
}

impl Choices for TtlUnit {
    const ALL: &[Choice<Self>] =
        &[Choice(Self::S, "s", "Seconds"), Choice(Self::Ms, "ms", "Milliseconds")];
}

/// What the user has said about the input of an import.
#[derive(Clone, Debug, Args)]
pub(crate) struct HintArguments {
    /// The format of the file [default: found from its content]
    #[arg(long, value_enum, ignore_case = true)]
    format: Option<Choice<ImportFormat>>,
    /// The encoding of a file without a byte-order mark, such as windows-1252 or utf-16le [default: UTF-8]
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    encoding: Option<&'static Encoding>,
    /// The column or JSON member that has the keys [default: key]
    #[arg(long, value_name = "NAME")]
    key_column: Option<String>,
    /// The column or JSON member that has the values [default: value]
    #[arg(long, value_name = "NAME")]
    value_column: Option<String>,
    /// The column or JSON member that has the times to live [default: ttl, ttl_s or ttl_ms]
    #[arg(long, value_name = "NAME")]
    ttl_column: Option<String>,
    /// The unit of times to live that are plain numbers
    #[arg(long, value_enum, value_name = "UNIT")]
    ttl_unit: Option<Choice<TtlUnit>>,
    /// Leave out this column or JSON member, even if it looks like an expiry; can be repeated
    #[arg(long, value_name = "NAME")]
    ignore_column: Vec<String>,
    /// Store a value that is a JSON object or array as JSON text
    #[arg(long)]
    json_values: bool,
    /// Leave out JSON rows whose value is null or missing
    #[arg(long)]
    skip_missing: bool,
    /// Put this text in front of every key
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// Store the keys in this Redis database
    #[arg(long, value_name = "DATABASE", value_parser = super::database::prefix::<OsString>(), conflicts_with = "prefix")]
    redis: Option<OsString>,
}

impl From<HintArguments> for Hints {
    fn from(flags: HintArguments) -> Self {
        Self {
            format: flags.format.map(|choice| choice.0),
            encoding: flags.encoding,
            key_column: flags.key_column,
            value_column: flags.value_column,
            ttl_column: flags.ttl_column,
            ttl_unit: flags.ttl_unit.map(|choice| choice.0),
            ignore_column: flags.ignore_column,
            json_values: flags.json_values,
            skip_missing: flags.skip_missing,
            prefix: flags.prefix.or(flags.redis),
        }
    }
}

fn encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("not a known encoding; examples are utf-16le, windows-1252, macintosh and shift_jis")
}
