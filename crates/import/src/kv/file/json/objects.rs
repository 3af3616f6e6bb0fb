//! Turns the entries of a JSON file into rows.

use std::borrow::Cow;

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
        entry: &Entry<'_>,
        hints: &Hints,
        notes: &mut Notes,
    ) -> Result<Option<Row>, String> {
        let (mut fields, is_object) = (Fields::default(), entry.json.starts_with('{'));
        self.has_ttl.get_or_insert(false);
        if let Some(name) = entry.name.as_deref().filter(|_| hints.key_column.is_none()) {
            fields.set(Field::Key, name.into())?;
        }
        if entry.name.is_some() && hints.value_column.is_none() && hints.key_column.is_none() {
            if let Some(text) = text_of([Field::Value; 2], entry.json, hints)? {
                fields.set(Field::Value, text)?;
            }
        } else if is_object {
            self.decide(entry, notes);
            self.read_members(entry, &mut fields, hints, notes)?;
        } else {
            return Err(format!(
                "{} is not an object such as {{\"key\":\"a\",\"value\":\"1\"}}",
                shown(entry.json)
            ));
        }
        if !fields.has(Field::Value)
            && !fields.has(Field::ValueB64)
            && matches!(self.base64, Base64::Yes(_))
        {
            notes.add(entry.line, "keys without a value are imported with an empty value");
            fields.set(Field::Value, "".into())?;
        }
        for (plain, encoded) in [(Field::Key, Field::KeyB64), (Field::Value, Field::ValueB64)] {
            if !fields.has(plain) && !fields.has(encoded) {
                if plain == Field::Value && hints.skip_missing {
                    notes.add(entry.line, "rows whose value is null or missing are skipped");
                    return Ok(None);
                }
                return Err(missing(plain, entry.json, hints));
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

    fn decide(&mut self, entry: &Entry<'_>, notes: &mut Notes) {
        if !matches!(self.base64, Base64::Undecided | Base64::Unsuspected) {
            return;
        }
        self.base64 = match (Source::of(entry.json), &self.base64) {
            (None, _) => Base64::No,
            (Some(source), Base64::Undecided) if source.explains(entry.json) => {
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

    fn read_members<'a>(
        &mut self,
        entry: &Entry<'a>,
        fields: &mut Fields<'a>,
        hints: &Hints,
        notes: &mut Notes,
    ) -> Result<(), String> {
        for (name, json) in text::members(entry.json) {
            let name = text::name(name)?;
            // In a map, the name of the entry is the key.
            let has_key = entry.name.is_some() && hints.key_column.is_none();
            let Some(field) =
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
            let stored =
                if let Base64::Yes(source) = self.base64 { source.encoded(field) } else { field };
            let Some(text) = text_of([field, stored], json, hints)? else { continue };
            match &mut self.base64 {
                Base64::Yes(source) if stored != field => {
                    source::check_base64(field, &text, *source)?;
                }
                Base64::Suspected { source, evidence, .. } if source.encoded(field) != field => {
                    evidence.add(&text);
                }
                _ => {}
            }
            fields.set(stored, text)?;
        }
        Ok(())
    }
}

/// The text that a JSON value stands for. Numbers keep the spelling of the file. `None`: the value is `null`.
///
/// The text is checked against the limit of the field `stored` before it takes any memory.
fn text_of<'a>(
    [field, stored]: [Field; 2],
    json: &'a str,
    hints: &Hints,
) -> Result<Option<Cow<'a, str>>, String> {
    let is_whole = json.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
    let text = match json.as_bytes().first() {
        Some(b'n') => return Ok(None),
        Some(b'"') => {
            stored.check_length(text::string_length(json))?;
            text::string(json)?
        }
        Some(b'{' | b'[') if field == Field::Value && hints.json_values => {
            stored.check_length(text::compact(json).map(char::len_utf8).sum())?;
            text::compact(json).collect()
        }
        Some(b'{' | b'[') if field == Field::Value => {
            return Err("the value is an object or array: give --json-values to store its JSON text, or name a member with \
                --value-column. If it contains the rows, import only that part, as in `jq .data`"
                .into());
        }
        _ if field == Field::Value || is_whole => {
            stored.check_length(json.len()).map(|()| json.into())?
        }
        // In JSON, an exponent does not mean that digits were lost.
        _ => match json.parse::<serde_json::Number>() {
            Ok(number) if field.is_ttl() => number.to_string().into(),
            _ => return Err(format!("{} must be a string or a whole number", field.name())),
        },
    };
    Ok(Some(text))
}

fn missing(field: Field, json: &str, hints: &Hints) -> String {
    let name = field.name();
    let names = || text::members(json).filter_map(|(name, _)| text::name(name).ok());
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
