//! The variables `RINGFORT_…` of commands that connect.
//!
//! An empty variable is an error: a default would send the command to another server, or as another user, than a script meant.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use ringfort_client::Url;

use super::bound::Bound;
use super::source::{Password, Source};
use crate::exit::Failure;
use crate::paths;

pub(super) const ENDPOINT: &str = "RINGFORT_ENDPOINT";
const URL: &str = "RINGFORT_URL";

/// Reads the variables for which the flags have no value.
pub(super) fn source(mut flags: Source) -> Result<Source, Failure> {
    // The user is read in any case, because it says whose password the file has.
    let user = match text("RINGFORT_USER") {
        Err(_) if flags.user.is_some() => None,
        user => user?,
    };
    let mut source = Source { user, ..Source::default() };
    for ((name, file), (_, flag)) in source.files().into_iter().zip(flags.files()) {
        if flag.is_none() {
            *file = path(&format!("RINGFORT_{}", name.to_ascii_uppercase()))?;
        }
    }
    Ok(source)
}

/// The settings of the URL that the SDKs read. They are empty if the variable is not set.
pub(super) fn url() -> Result<Bound, Failure> {
    // With an empty URL, the SDKs use these endpoints too.
    let text = match text(URL) {
        Err(_) if std::env::var_os(URL).is_some_and(|url| url.is_empty()) && is_set(ENDPOINT) => {
            None
        }
        text => text?,
    };
    text.map_or_else(
        || Ok(Bound::default()),
        |text| parse_url(&text).map_err(|why| wrong(URL, why)),
    )
}

fn parse_url(text: &str) -> Result<Bound, &'static str> {
    let url = Url::parse(text)?;
    let mut source = Source {
        user: url.get("user").map(str::to_owned),
        password: url.get("password").map(|password| Password(password.to_owned())),
        ..Source::default()
    };
    for (name, file) in source.files() {
        *file = url.get(name).map(PathBuf::from);
    }
    if source.password.is_some() && source.password_file.is_some() {
        return Err("it has both a password and a password file");
    }
    Ok(Bound { name: URL.to_owned(), endpoints: url.endpoints()?, source, timeout: url.timeout()? })
}

fn is_set(name: &str) -> bool {
    std::env::var_os(name).is_some()
}

/// The endpoints. `None`: the variable is not set.
pub(super) fn endpoints() -> Result<Option<Vec<String>>, Failure> {
    let list = text(ENDPOINT)?;
    if list.is_none() && is_set("RINGFORT_ENDPOINTS") {
        return Err(wrong(
            ENDPOINT,
            "it is not set, but RINGFORT_ENDPOINTS is: leave out the last S",
        ));
    }
    Ok(list.map(|list| list.split(',').map(|text| text.trim().to_owned()).collect()))
}

pub(super) fn path(name: &str) -> Result<Option<PathBuf>, Failure> {
    let path = value(name)?.map(|value| paths::expand(Path::new(&value)));
    path.transpose().map_err(|why| wrong(name, why))
}

fn text(name: &str) -> Result<Option<String>, Failure> {
    value(name)?.map(OsString::into_string).transpose().map_err(|_| wrong(name, "it is not UTF-8"))
}

fn value(name: &str) -> Result<Option<OsString>, Failure> {
    match std::env::var_os(name) {
        Some(value) if value.to_string_lossy().trim().is_empty() => {
            Err(wrong(name, "it is set, but empty: give it a value, or unset it for the default"))
        }
        value => Ok(value),
    }
}

fn wrong(name: &str, why: impl Display) -> Failure {
    Failure::usage(format_args!("{name}: {why}"))
}
