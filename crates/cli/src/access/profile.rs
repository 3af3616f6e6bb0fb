//! The profile: a TOML file with endpoints and the settings for credentials.

use std::path::{Path, PathBuf};

use ringfort_types::text_file;
use toml::{Table, Value};

use super::secret::read_bounded;
use super::source::Source;
use crate::exit::Failure;
use crate::paths;

#[derive(Default)]
pub(super) struct Profile {
    pub(super) path: PathBuf,
    pub(super) endpoints: Vec<String>,
    pub(super) source: Source,
}

impl Profile {
    /// Reads the chosen file, which must exist, or else the default one if there is one.
    pub(super) fn read(chosen: Option<PathBuf>) -> Result<Self, Failure> {
        let Some(path) = chosen.or_else(|| default_path().filter(|path| path.exists())) else {
            return Ok(Self::default());
        };
        Self::parse(&path)
            .map_err(|why| Failure::usage(format_args!("the profile {} {why}", path.display())))
    }

    fn parse(path: &Path) -> Result<Self, String> {
        let bytes = read_bounded(path).map_err(|error| format!("cannot be read: {error}"))?;
        let text = text_file::decode(&bytes).map_err(|error| error.cause)?;
        // The parser's full message quotes the line, which may contain a secret by mistake.
        let table = text.parse::<Table>().map_err(|error| {
            let line = text_file::line_at(&text, error.span().map_or(0, |span| span.start));
            format!("is not valid TOML in line {line}: {}", error.message())
        })?;
        let mut profile = Self { path: path.to_owned(), ..Self::default() };
        for (name, value) in &table {
            profile
                .set(name, value)
                .map_err(|why| format!("has a wrong setting {name:?}: {why}"))?;
        }
        Ok(profile)
    }

    fn set(&mut self, name: &str, value: &Value) -> Result<(), String> {
        match name {
            "endpoints" => {
                let list = value.as_array().filter(|list| !list.is_empty());
                let list =
                    list.ok_or("write a list, such as [\"https://db1.example.org:7400\"]")?;
                self.endpoints = list.iter().map(text).collect::<Result<_, _>>()?;
            }
            "user" => self.source.user = Some(text(value)?),
            "password" | "token" => return Err(format!("put it into a file, and set {name}_file")),
            _ => {
                let found = self.source.files().into_iter().find(|(known, _)| *known == name);
                let (_, file) = found.ok_or(
                    "the settings are endpoints, user, password_file, token_file, ca, cert and key",
                )?;
                let path = paths::expand(Path::new(&text(value)?))?;
                *file = Some(self.path.parent().unwrap_or(Path::new("")).join(path));
            }
        }
        Ok(())
    }
}

fn text(value: &Value) -> Result<String, &'static str> {
    let text = value.as_str().filter(|text| !text.is_empty());
    text.map(str::to_owned).ok_or("it needs a text in quotes that is not empty")
}

/// By the XDG Base Directory Specification, a relative path in the variable is ignored.
fn default_path() -> Option<PathBuf> {
    let configured = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
    let home = std::env::home_dir().map(|home| home.join(".config"));
    let directory = configured.into_iter().chain(home).find(|path| path.is_absolute())?;
    Some(directory.join("ringfort/profile.toml"))
}
