//! Turns the entries of a JSON file into rows.

use super::super::columns;
use super::super::fields::{Field, Fields, Row};
use super::super::hints::{Hints, ImportFormat};
use super::super::problem::{Notes, ReadError, listed, shown};
use super::entry::Entry;
use super::layout::Layout;
use super::source::{self, Evidence, Source};
use super::text;

pub(super) struct Objects {
    base64: Base64,
    /// Whether any entry has had a member for the time to live. `None`: there has been no entry.
    has_ttl: Option<bool>,
}

/// Whether the members `key` and `value` are base64.
enum Base64 {
    No,
    Yes(Source),
    /// The first object of this array decides.
    Undecided,
    /// Nothing is decoded, because tools such as `jq` may already have done that. But the first object can raise a suspicion.
    Unsuspected,
    Suspected {
        source: Source,
        line: u64,
        evidence: Evidence,
    },
}

impl Objects {
    pub(super) fn new(layout: Layout, hints: &Hints) -> Self {
        let base64 = match (hints.format, layout) {
            (Some(ImportFormat::Consul), _) => Base64::Yes(Source::Consul),
            (Some(ImportFormat::Etcd), _) | (_, Layout::Etcd) => Base64::Yes(Source::Etcd),
            (None, Layout::Array) => Base64::Undecided,
            (None, Layout::Lines | Layout::Sequence) => Base64::Unsuspected,
            _ => Base64::No,
        };
        Self { base64, has_ttl: None }
    }

    /// `None`: the entry is skipped.
    pub(super) fn row(
        &mut self,
        entry: &Entry,
        hints: &Hints,
        notes: &mut Notes,
    ) -> Result<Option<Row>, String> {
        let (mut fields, is_object) = (Fields::default(), entry.json.starts_with('{'));
        self.has_ttl.get_or_insert(false);
        if let Some(name) = entry.name.clone().filter(|_| hints.key_column.is_none()) {
            fields.set(Field::Key, name)?;
        }
        if entry.name.is_some() && hints.value_column.is_none() && hints.key_column.is_none() {
            if let Some(text) = text_of(Field::Value, &entry.json, hints)? {
                fields.set(Field::Value, text)?;
            }
        } else if is_object {
            self.decide(entry, notes);
            self.read_members(entry, &mut fields, hints, notes)?;
        } else {
            return Err(format!(
                "{} is not an object such as {{\"key\":\"a\",\"value\":\"1\"}}",
                shown(&entry.json)
            ));
        }
        if !fields.has(Field::Value)
            && !fields.has(Field::ValueB64)
            && matches!(self.base64, Base64::Yes(_))
        {
            notes.add(entry.line, "keys without a value are imported with an empty value");
            fields.set(Field::Value, String::new())?;
        }
        for (plain, encoded) in [(Field::Key, Field::KeyB64), (Field::Value, Field::ValueB64)] {
            if !fields.has(plain) && !fields.has(encoded) {
                if plain == Field::Value && hints.skip_missing {
                    notes.add(entry.line, "rows whose value is null or missing are skipped");
                    return Ok(None);
                }
                return Err(missing(plain, &entry.json, hints));
            }
        }
        fields.into_row(entry.line).map(Some)
    }

    /// Reports what only the whole file shows.
    pub(super) fn finish(&self, hints: &Hints) -> Result<(), ReadError> {
        if let Some(name) = hints.ttl_column.as_ref().filter(|_| self.has_ttl == Some(false)) {
            return Err(ReadError::file(
                1,
                format!("no row has the member {} of --ttl-column", shown(name)),
            ));
        }
        match &self.base64 {
            Base64::Suspected { source, line, evidence } if evidence.suggests_base64() => {
                let format = source.format();
                let cause = format!(
                    "the rows seem to come from {format}, and to be in base64: give --format {format} to decode them, \
                     or --format jsonl to store them as they are"
                );
                Err(ReadError::file(*line, cause))
            }
            _ => Ok(()),
        }
    }

    fn decide(&mut self, entry: &Entry, notes: &mut Notes) {
        if !matches!(self.base64, Base64::Undecided | Base64::Unsuspected) {
            return;
        }
        self.base64 = match (Source::of(&entry.json), &self.base64) {
            (None, _) => Base64::No,
            (Some(source), Base64::Undecided) if source.explains(&entry.json) => {
                let note = format!(
                    "this is an export of {}, so its base64 is decoded; --format json prevents that",
                    source.format()
                );
                notes.add(entry.line, &note);
                Base64::Yes(source)
            }
            (Some(source), _) => {
                Base64::Suspected { source, line: entry.line, evidence: Evidence::default() }
            }
        };
    }

    fn read_members(
        &mut self,
        entry: &Entry,
        fields: &mut Fields,
        hints: &Hints,
        notes: &mut Notes,
    ) -> Result<(), String> {
        for (name, json) in text::members(&entry.json) {
            let name = text::string(name)?;
            // In a map, the name of the entry is the key.
            let has_key = entry.name.is_some() && hints.key_column.is_none();
            let Some(mut field) =
                columns::field(hints, &name).filter(|field| !(has_key && field.is_key()))
            else {
                match self.base64 {
                    Base64::Yes(source) if source.has(&name) => {
                        source::ignore(hints, &name, json, entry.line, notes)?;
                    }
                    _ => columns::ignore(hints, "member", &name, entry.line, notes)?,
                }
                continue;
            };
            if field.is_ttl() {
                self.has_ttl = Some(true);
            }
            let Some(text) = text_of(field, json, hints)? else { continue };
            match &mut self.base64 {
                Base64::Yes(source) if source.encoded(field) != field => {
                    source::check_base64(field, &text, *source)?;
                    field = source.encoded(field);
                }
                Base64::Suspected { source, evidence, .. } if source.encoded(field) != field => {
                    evidence.add(&text);
                }
                _ => {}
            }
            fields.set(field, text)?;
        }
        Ok(())
    }
}

/// The text that a JSON value stands for. Numbers keep the spelling of the file. `None`: the value is `null`.
fn text_of(field: Field, json: &str, hints: &Hints) -> Result<Option<String>, String> {
    let is_whole = json.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
    let text = match json.as_bytes().first() {
        Some(b'n') => return Ok(None),
        Some(b'"') => text::string(json)?,
        Some(b'{' | b'[') if field == Field::Value && hints.json_values => text::compact(json),
        Some(b'{' | b'[') if field == Field::Value => {
            return Err("the value is an object or array: give --json-values to store its JSON text, or name a member with \
                --value-column. If it contains the rows, import only that part, as in `jq .data`"
                .into());
        }
        _ if field == Field::Value || is_whole => json.to_owned(),
        // In JSON, an exponent does not mean that digits were lost.
        _ => match json.parse::<serde_json::Number>() {
            Ok(number) if field.is_ttl() => number.to_string(),
            _ => return Err(format!("{} must be a string or a whole number", field.name())),
        },
    };
    Ok(Some(text))
}

fn missing(field: Field, json: &str, hints: &Hints) -> String {
    let name = field.name();
    let names = || text::members(json).filter_map(|(name, _)| text::string(name).ok());
    let is_null = names().any(|member| columns::field(hints, &member) == Some(field));
    let skip = if field == Field::Value { "; --skip-missing leaves out such rows" } else { "" };
    if is_null || names().next().is_none() {
        return format!("the row has no {name}{skip}");
    }
    format!(
        "the row has no {name}: choose --{name}-column from {}, or give --format map if the file is one object of keys and values{skip}",
        listed(names())
    )
}
