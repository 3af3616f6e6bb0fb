//! The layers: what a file, the environment and the flags assign.

use std::ffi::OsString;
use std::io::Read;
use std::path::{Path, PathBuf};

use ringfort_types::text_file;
use toml::de::{DeTable, DeValue};

use super::origin::{Origin, Problem, Problems};
use super::otel::Otel;
use super::role::Role;
use super::value::Value;
use super::{table, text};

/// Larger files are no configuration.
const FILE_BYTES_MAX: u64 = 1 << 20;
const PREFIX: &str = "RINGFORT_";

/// Where settings are looked for. Kept, so that SIGHUP can look again.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    pub(crate) role: Role,
    pub(crate) file: Option<PathBuf>,
    /// Variables, of which those with the prefix count.
    pub(crate) environment: Vec<(OsString, OsString)>,
    /// `section.key=value`, in order.
    pub(crate) flags: Vec<String>,
}

impl Sources {
    /// These, with the environment of this process, for a node.
    pub(crate) fn with_environment(file: Option<PathBuf>, flags: Vec<String>) -> Self {
        Self { role: Role::Node, file, environment: std::env::vars_os().collect(), flags }
    }

    /// What all layers assign, the weakest first.
    pub(crate) fn assignments(&self, problems: &mut Problems) -> Vec<Assignment> {
        let mut assignments = Vec::new();
        let wrong_before = problems.0.len();
        if let Some(file) = &self.file {
            read_file(file, &mut assignments, problems);
        }
        let sets_nothing = assignments.is_empty() && problems.0.len() == wrong_before;
        for (key, value, variable) in Otel::read(&self.environment).assignments {
            let (value, origin) = (Value::Text(value), Origin::Environment { variable });
            assignments.push(Assignment { key: key.to_owned(), value, origin });
        }
        let before_environment = assignments.len();
        for (name, value) in &self.environment {
            assign_variable(name, value, &mut assignments, problems);
        }
        refuse_repeated(&assignments[before_environment..], problems);
        for flag in &self.flags {
            assign_flag(flag, &mut assignments, problems);
        }
        // Where another layer says where the data is, as in containers, no other store is begun.
        let has_data = assignments.iter().any(|assignment| assignment.key == "node.data_dir");
        if let Some(file) =
            self.file.as_ref().filter(|_| self.role == Role::Node && sets_nothing && !has_data)
        {
            let what = "contains no settings, and a node would start with a new, empty store: is this the right file, and is it complete? \
                        To run with the defaults, omit the file";
            let origin = Origin::File { path: file.clone(), line: 0 };
            problems.0.push(Problem { origin, key: None, what: what.into() });
        }
        assignments
    }
}

/// A key, its value, and who said so. The key may be unknown.
#[derive(Clone, Debug)]
pub(crate) struct Assignment {
    pub(crate) key: String,
    pub(crate) value: Value,
    pub(crate) origin: Origin,
}

fn assign_flag(flag: &str, assignments: &mut Vec<Assignment>, problems: &mut Problems) {
    let origin = Origin::Flag;
    match flag.split_once('=') {
        Some((key, value)) => assignments.push(Assignment {
            key: key.trim().to_owned(),
            value: Value::Text(value.to_owned()),
            origin,
        }),
        None => problems.add(origin, flag, "has no value: write --set section.key=value"),
    }
}

/// Reads `RINGFORT_SECTION__KEY`, and `RINGFORT_SECTION__KEY_FILE`, which names a file with the value. Variables without the double underscore are not settings (`RINGFORT_ENDPOINT`). It is an error if
/// one would be a setting with it: it would otherwise be ignored silently.
fn assign_variable(
    name: &OsString,
    value: &OsString,
    assignments: &mut Vec<Assignment>,
    problems: &mut Problems,
) {
    let name = name.to_string_lossy();
    let Some(rest) = name.strip_prefix(PREFIX) else {
        return;
    };
    let Some((section, key)) = rest.split_once("__") else {
        if let Some(meant) = meant_by(rest) {
            let what = format!(
                "this variable has no effect: write {}, with two underscores after the section",
                variable_of(meant)
            );
            problems.add(Origin::Environment { variable: name.into_owned() }, meant, what);
        }
        return;
    };
    let key = format!("{section}.{key}").to_ascii_lowercase();
    let origin = Origin::Environment { variable: name.into_owned() };
    // The name of a setting wins over the suffix.
    let of_file = key.strip_suffix("_file").filter(|of| !is_setting(&key) && is_setting(of));
    match value.to_str() {
        // A script whose own variable was not set: without seeds, a node would form a cluster by itself.
        Some(text) if text.trim().is_empty() => {
            problems.add(origin, key, "the variable is empty: give it a value, or unset it");
        }
        Some(path) if let Some(key) = of_file => match read_value(Path::new(path)) {
            Ok(text) => {
                let key = key.to_owned();
                assignments.push(Assignment { key, value: Value::Text(text), origin });
            }
            Err(what) => problems.add(origin, key, format!("{path} {what}")),
        },
        Some(text) => {
            assignments.push(Assignment { key, value: Value::Text(text.to_owned()), origin });
        }
        None => problems.add(origin, key, "is not valid UTF-8"),
    }
}

/// The environment has no order: of two variables for one setting, either could win.
fn refuse_repeated(variables: &[Assignment], problems: &mut Problems) {
    for (position, assignment) in variables.iter().enumerate() {
        let same = |other: &&Assignment| other.key == assignment.key;
        if let Some(other) = variables[..position].iter().find(same) {
            let what = format!("is set by {} as well: unset one of them", other.origin);
            problems.add(assignment.origin.clone(), assignment.key.clone(), what);
        }
    }
}

fn is_setting(key: &str) -> bool {
    table::SETTINGS.iter().any(|setting| setting.key == key)
}

/// Reads the value of one setting from a file, as containers get secrets. White space around it does not count.
fn read_value(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    read.map_err(|error| format!("cannot be read: {error}"))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err("is larger than 1 MiB".to_owned());
    }
    let text = text_file::decode(&bytes).map_err(|error| error.cause)?;
    match text.trim() {
        "" => Err("is empty".to_owned()),
        value => Ok(value.to_owned()),
    }
}

/// The setting whose variable misses an underscore. The prefix is cut off.
fn meant_by(rest: &str) -> Option<&'static str> {
    let mut keys = table::SETTINGS.iter().map(|setting| setting.key);
    keys.find(|key| key.replace('.', "_").eq_ignore_ascii_case(rest))
}

/// The environment variable that sets this.
pub(crate) fn variable_of(key: &str) -> String {
    format!("{PREFIX}{}", key.replace('.', "__").to_ascii_uppercase())
}

fn read_file(path: &Path, assignments: &mut Vec<Assignment>, problems: &mut Problems) {
    let whole = |what: String, line| Problem {
        origin: Origin::File { path: path.to_owned(), line },
        key: None,
        what,
    };
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    match read {
        Err(error) => {
            return problems.0.push(whole(format!("cannot be read: {error}"), 0));
        }
        Ok(_) if bytes.len() as u64 > FILE_BYTES_MAX => {
            return problems
                .0
                .push(whole("is larger than 1 MiB, too large for a configuration file".into(), 0));
        }
        Ok(_) => {}
    }
    let text = match text_file::decode(&bytes) {
        Ok(text) => text,
        Err(error) => return problems.0.push(whole(error.cause.into(), error.line)),
    };
    let (root, errors) = DeTable::parse_recoverable(&text);
    for error in &errors {
        let line = error.span().map_or(0, |span| text_file::line_at(&text, span.start));
        problems.0.push(whole(syntax_error(&text, line, error), line));
    }
    if !errors.is_empty() {
        return;
    }
    assign_sections(path, &text, root.get_ref(), assignments, problems);
}

/// What is wrong with a line that is no TOML. The parser says what it expected; where a character is to blame that cannot be seen or
/// looks like another, only its name helps.
fn syntax_error(text: &str, line: usize, error: &toml::de::Error) -> String {
    let content = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
    if let Some(misplaced) = text::misplaced(content) {
        return misplaced;
    }
    let what = error.message().trim();
    match error.span().and_then(|span| text.get(span)) {
        Some(key) if what == "duplicate key" => format!("{what} {key}"),
        _ => what.to_owned(),
    }
}

fn assign_sections(
    path: &Path,
    text: &str,
    root: &DeTable<'_>,
    assignments: &mut Vec<Assignment>,
    problems: &mut Problems,
) {
    let origin =
        |offset| Origin::File { path: path.to_owned(), line: text_file::line_at(text, offset) };
    for (section, content) in root {
        let at = origin(section.span().start);
        let section: &str = section.get_ref();
        let known = table::sections().contains(&section);
        match content.get_ref() {
            DeValue::Table(_) if !known => {
                let what =
                    format!("unknown section; the sections are {}", table::sections().join(", "));
                problems.add(at, section, what);
            }
            DeValue::Table(keys) => {
                for (key, value) in keys {
                    assignments.push(Assignment {
                        key: format!("{section}.{}", key.get_ref()),
                        value: value_of(value.get_ref()),
                        origin: origin(key.span().start),
                    });
                }
            }
            _ if known => problems.add(at, section, format!("is a section: write [{section}]")),
            _ => problems.add(at, section, "must be in a section, such as [node]"),
        }
    }
}

fn value_of(value: &DeValue<'_>) -> Value {
    match value {
        DeValue::String(text) => Value::String(text.to_string()),
        DeValue::Integer(number) => {
            let parsed = i128::from_str_radix(number.as_str(), number.radix());
            parsed.map_or(Value::Other("a number too large"), Value::Integer)
        }
        DeValue::Float(number) => {
            let parsed = number.as_str().parse();
            parsed.map_or(Value::Other("a number too large"), Value::Float)
        }
        DeValue::Boolean(boolean) => Value::Boolean(*boolean),
        DeValue::Array(items) => {
            Value::List(items.iter().map(|item| value_of(item.get_ref())).collect())
        }
        DeValue::Datetime(_) => Value::Other("a date"),
        DeValue::Table(_) => Value::Other("a table"),
    }
}
