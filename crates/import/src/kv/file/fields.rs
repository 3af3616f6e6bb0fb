//! The fields of a row, which CSV has as columns and JSON as members, and their meaning.

use std::borrow::Cow;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use ringfort_status::text::human_size;
use ringfort_types::limits::{REQUEST_BYTES_MAX, TTL_MS_MAX};
use ringfort_types::{Key, KeyError, parse_duration};

use super::problem::shown;

/// The longest text of a field other than a value, with any spaces around it.
const SHORT_BYTES_MAX: usize = 64 << 10;

/// One key of a file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Row {
    /// The line on which the row begins.
    pub(crate) line: u64,
    pub(crate) key: Key,
    pub(crate) value: Bytes,
    pub(crate) ttl: Option<Duration>,
    /// The Unix time from which `ttl` counts, in milliseconds. `None`: it counts from the import.
    pub(crate) exported_ms: Option<u64>,
}

impl Row {
    /// The time to live that is left at this Unix time.
    pub(crate) fn ttl_at(&self, now_ms: u64) -> Option<Duration> {
        let age_ms = self.exported_ms.map_or(0, |exported_ms| now_ms.saturating_sub(exported_ms));
        self.ttl.map(|ttl| ttl.saturating_sub(Duration::from_millis(age_ms)))
    }

    pub(crate) fn has_expired(&self, now_ms: u64) -> bool {
        self.ttl_at(now_ms) == Some(Duration::ZERO)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Key,
    KeyB64,
    Value,
    ValueB64,
    Ttl,
    TtlMs,
    TtlS,
    Exported,
}

impl Field {
    pub(super) const ALL: [Self; 8] = [
        Self::Key,
        Self::KeyB64,
        Self::Value,
        Self::ValueB64,
        Self::Ttl,
        Self::TtlMs,
        Self::TtlS,
        Self::Exported,
    ];

    pub(super) fn name(self) -> &'static str {
        ["key", "key_b64", "value", "value_b64", "ttl", "ttl_ms", "ttl_s", "exported_unix_ms"]
            [self as usize]
    }

    /// Refuses a text of this length that cannot be valid. A reader calls this before it copies or decodes the text.
    pub(super) fn check_length(self, bytes: usize) -> Result<(), String> {
        let bytes_max = match self {
            Self::Value => REQUEST_BYTES_MAX,
            Self::ValueB64 => REQUEST_BYTES_MAX / 3 * 4 + SHORT_BYTES_MAX,
            _ => SHORT_BYTES_MAX,
        };
        match self {
            _ if bytes <= bytes_max => Ok(()),
            Self::Value | Self::ValueB64 => {
                let most = human_size(REQUEST_BYTES_MAX as u64);
                Err(format!("the value has more than {most}: no cluster takes it"))
            }
            Self::Key => Err(KeyError::TooLong(bytes).to_string()),
            _ => Err(format!("{} is too long, with {bytes} bytes", self.name())),
        }
    }

    pub(super) fn is_key(self) -> bool {
        matches!(self, Self::Key | Self::KeyB64)
    }

    pub(super) fn is_value(self) -> bool {
        matches!(self, Self::Value | Self::ValueB64)
    }

    pub(super) fn is_ttl(self) -> bool {
        matches!(self, Self::Ttl | Self::TtlMs | Self::TtlS)
    }
}

/// The texts of one row.
#[derive(Default)]
pub(super) struct Fields<'a>([Option<Cow<'a, str>>; Field::ALL.len()]);

impl<'a> Fields<'a> {
    pub(super) fn set(&mut self, field: Field, text: Cow<'a, str>) -> Result<(), String> {
        field.check_length(text.len())?;
        match self.0[field as usize].replace(text) {
            Some(_) => Err(format!("{} occurs twice", field.name())),
            None => Ok(()),
        }
    }

    pub(super) fn has(&self, field: Field) -> bool {
        self.0[field as usize].is_some()
    }

    /// Returns the row, or why there is none.
    pub(super) fn into_row(mut self, line: u64) -> Result<Row, String> {
        let key = self.bytes(Field::Key, Field::KeyB64)?.ok_or("the row has no key")?;
        let key = Key::new(key).map_err(|error| error.to_string())?;
        let value = self.bytes(Field::Value, Field::ValueB64)?.ok_or("the row has no value")?;
        Field::Value.check_length(value.len())?;
        Ok(Row { line, key, value, ttl: self.ttl()?, exported_ms: self.exported_ms()? })
    }

    fn exported_ms(&self) -> Result<Option<u64>, String> {
        let text = self.0[Field::Exported as usize].as_deref().map(str::trim);
        let name = Field::Exported.name();
        let parse = |text| {
            whole(text).map_err(|_| format!("{name} {} must be a whole number", shown(text)))
        };
        text.filter(|text| !text.is_empty()).map(parse).transpose()
    }

    fn bytes(&mut self, plain: Field, encoded: Field) -> Result<Option<Bytes>, String> {
        let text = self.0[plain as usize].take();
        let Some(base64) = self.0[encoded as usize].as_deref().map(str::trim) else {
            return Ok(text.map(|text| text.into_owned().into()));
        };
        match text.filter(|text| !text.is_empty()) {
            Some(text) if base64.is_empty() => Ok(Some(text.into_owned().into())),
            Some(_) => Err(format!("the row has both {} and {}", plain.name(), encoded.name())),
            None => match STANDARD_NO_PAD.decode(base64.trim_end_matches('=')) {
                Ok(bytes) => Ok(Some(bytes.into())),
                Err(_) => Err(format!("{} is not base64: {}", encoded.name(), shown(base64))),
            },
        }
    }

    fn ttl(&self) -> Result<Option<Duration>, String> {
        let mut given = [Field::Ttl, Field::TtlMs, Field::TtlS].into_iter().filter_map(|field| {
            let text = self.0[field as usize].as_deref()?.trim();
            (!text.is_empty()).then_some((field, text))
        });
        let Some((field, text)) = given.next() else { return Ok(None) };
        if let Some((other, _)) = given.next() {
            return Err(format!("the row has both {} and {}", field.name(), other.name()));
        }
        let ttl = match field {
            Field::TtlMs => whole(text).map(Duration::from_millis),
            Field::TtlS => whole(text).map(Duration::from_secs),
            _ => duration(text),
        };
        let cause = match ttl {
            Ok(ttl) if ttl.is_zero() => "must be at least 1ms; leave it empty for no expiry",
            Ok(ttl) if ttl > Duration::from_millis(TTL_MS_MAX) => {
                "must be at most 10000d: a time to live is a duration, not a timestamp"
            }
            Ok(ttl) => return Ok(Some(ttl)),
            Err(cause) => cause,
        };
        Err(format!("{} {} {cause}", field.name(), shown(text)))
    }
}

/// Data frames write `12.0` for 12. But `12.000` is twelve thousand in some countries.
fn whole(text: &str) -> Result<u64, &'static str> {
    if text.contains(['e', 'E']) && text.parse::<f64>().is_ok() {
        return Err("has an exponent, so it may be rounded: save it with all its digits");
    }
    let digits = text.strip_suffix(".0").or_else(|| text.strip_suffix(".00")).unwrap_or(text);
    digits.parse().map_err(|_| "must be a whole number without separators, or empty for no expiry")
}

/// Also takes `30 s`, `1h 30m` and `2H`. An `M` could be a month.
fn duration(text: &str) -> Result<Duration, &'static str> {
    if whole(text).is_ok() {
        return Err("has no unit: write it as 30s or 250ms, or give --ttl-unit");
    }
    const FORM: &str = "must be a duration such as 250ms, 30s, 1h30m or 7d, or empty for no expiry";
    // The text is copied several times below.
    const BYTES_MAX: usize = 256;
    if text.len() > BYTES_MAX {
        return Err(FORM);
    }
    let mut joined = String::new();
    for part in text.split_whitespace() {
        if !joined.is_empty() && !joined.ends_with(char::is_alphabetic) {
            // `1 000s` must not become `1000s`, and `1 5s` not `15s`.
            part.starts_with(char::is_alphabetic).then_some(()).ok_or(FORM)?;
        }
        joined += part;
    }
    let lower = joined.replace("MS", "ms").replace('S', "s").replace('H', "h").replace('D', "d");
    parse_duration(&lower).map_err(|_| FORM)
}
