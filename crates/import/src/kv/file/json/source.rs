//! The exports of other stores, which have base64 in members with ordinary names.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::super::columns::{is_ignored, is_same};
use super::super::fields::Field;
use super::super::hints::Hints;
use super::super::problem::{Notes, shown};
use super::text;

/// The members of `consul kv export` and of Consul's HTTP API, besides the key and the value.
const CONSUL: [&str; 7] =
    ["flags", "namespace", "partition", "session", "create_index", "modify_index", "lock_index"];
const ETCD: [&str; 4] = ["create_revision", "mod_revision", "version", "lease"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Consul,
    Etcd,
}

impl Source {
    /// The store that this object may come from.
    pub(super) fn of(object: &str) -> Option<Self> {
        let has = |wanted: &str| names(object).any(|name| is_same(name, wanted));
        if has("mod_revision") || has("create_revision") {
            Some(Self::Etcd)
        } else {
            has("flags").then_some(Self::Consul)
        }
    }

    /// Whether the object has only members that this store writes.
    pub(super) fn explains(self, object: &str) -> bool {
        names(object).all(|name| is_same(name, "key") || is_same(name, "value") || self.has(name))
    }

    /// The value of `--format`.
    pub(super) fn format(self) -> &'static str {
        match self {
            Self::Consul => "consul",
            Self::Etcd => "etcd",
        }
    }

    /// The field that a member has in this store's export.
    pub(super) fn encoded(self, field: Field) -> Field {
        match (self, field) {
            (_, Field::Value) => Field::ValueB64,
            (Self::Etcd, Field::Key) => Field::KeyB64,
            _ => field,
        }
    }

    /// Whether this is a member that the store adds to keys and values.
    pub(super) fn has(self, name: &str) -> bool {
        let names: &[&str] = if self == Self::Consul { &CONSUL } else { &ETCD };
        names.iter().any(|own| is_same(own, name))
    }
}

fn names(object: &str) -> impl Iterator<Item = &str> {
    text::members(object).map(|(name, _)| name.trim_matches('"'))
}

/// Refuses text that this store would have encoded, but that is not base64.
pub(super) fn check_base64(field: Field, text: &str, source: Source) -> Result<(), String> {
    STANDARD.decode(text).map(drop).map_err(|_| {
        format!(
            "the {} {} is not base64, as in an export of {}: give --format json if the file is already decoded",
            field.name(),
            shown(text),
            source.format()
        )
    })
}

/// Decides about a member that a store has added.
pub(super) fn ignore(
    hints: &Hints,
    name: &str,
    json: &str,
    line: u64,
    notes: &mut Notes,
) -> Result<(), String> {
    if matches!(json.trim_matches('"'), "" | "0" | "null") || is_ignored(hints, name) {
        return Ok(());
    }
    if is_same(name, "lease") || is_same(name, "session") {
        let name = name.to_lowercase();
        return Err(format!(
            "the key has a {name}, and the export does not say when that expires: give --ignore-column {name} to import such keys \
             without an expiry"
        ));
    }
    if ["flags", "namespace", "partition"].iter().any(|own| is_same(own, name)) {
        notes.add_ignored(line, &format!("the member {} is not imported", shown(name)));
    }
    Ok(())
}

/// What the keys and values of a file show about base64.
#[derive(Default)]
pub(super) struct Evidence {
    has_plain_text: bool,
    has_encoded_text: bool,
}

impl Evidence {
    pub(super) fn add(&mut self, text: &str) {
        match STANDARD.decode(text) {
            Ok(bytes) => {
                self.has_encoded_text |= !bytes.is_empty() && str::from_utf8(&bytes).is_ok();
            }
            Err(_) => self.has_plain_text = true,
        }
    }

    /// Short words such as `true` are base64 by chance, but rarely that of a text.
    pub(super) fn suggests_base64(&self) -> bool {
        self.has_encoded_text && !self.has_plain_text
    }
}
