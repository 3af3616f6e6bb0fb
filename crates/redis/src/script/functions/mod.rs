//! `FCALL` and `FUNCTION`. Each call runs the top level of its library again, so a function leaves nothing behind either.

mod libraries;

use bytes::Bytes;
use ringfort_request::redis::{FunctionEntry, LIBRARY_TEXT_BYTES_MAX, LibraryEntry, keys};

use self::libraries::Libraries;
use super::commands::inputs;
use super::registry::Registry;
use super::run::{self, Inputs};
use super::source::{self, Digest, FLAG_NAMES, Form};
use crate::db::Db;
use crate::error::{Error, Result, shown};
use crate::glob;
use crate::number::parse_integer;
use crate::reply::Reply;

const NOT_FOUND: Error = Error::of("ERR Function not found");
const HELP: [&str; 6] = [
    "FUNCTION LOAD [REPLACE] <code>: stores a library for all databases, and returns its name.",
    "FUNCTION LIST [LIBRARYNAME <pattern>] [WITHCODE]: describes the libraries and their functions.",
    "FUNCTION DELETE <library>: removes a library.",
    "FUNCTION FLUSH [ASYNC|SYNC]: removes all libraries.",
    "FUNCTION KILL: stops the long program that holds this database. That program changes nothing.",
    "FUNCTION HELP: prints this text.",
];

pub(crate) fn fcall(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    call(db, arguments, true)
}

/// In the database of the libraries, this is a connection's lookup. It has a stamp in place of the name, and names as its arguments.
pub(crate) fn fcall_ro(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    match db.number() {
        keys::LIBRARIES => libraries::look_up(db, &arguments[0], &arguments[2..]),
        _ => call(db, arguments, false),
    }
}

pub(crate) fn function(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    db.check_any_database()?;
    let name = shown(&arguments[0]);
    let is = |word: &Bytes, option: &str| word.eq_ignore_ascii_case(option.as_bytes());
    match (&*name.to_ascii_lowercase(), &arguments[1..]) {
        ("load", [options @ .., text]) => match options.iter().find(|it| !is(it, "replace")) {
            Some(other) => Err(format!("ERR Unknown option given: {}", shown(other)).into()),
            None => load(db, text, !options.is_empty()),
        },
        ("list", options) => list(db, options),
        ("delete", [library]) => {
            db.check_libraries(true)?;
            Libraries::read(db)?.remove(db, library).map(|()| Reply::OK)
        }
        ("flush", modes @ ([] | [_]))
            if modes.iter().all(|it| is(it, "sync") || is(it, "async")) =>
        {
            db.check_libraries(true)?;
            libraries::flush(db).map(|()| Reply::OK)
        }
        ("flush", _) => Err(Error::of("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")),
        ("kill", []) => Err(Error::of("NOTBUSY No scripts in execution right now.")),
        ("help", []) => Ok(Reply::Array(HELP.map(|line| Reply::Status(line.into())).into())),
        (name @ ("load" | "delete" | "kill" | "help"), _) => {
            Err(Error::arity(&format!("function|{name}")))
        }
        ("dump" | "restore", _) => Err(Error::of(
            "ERR Ringfort does not support FUNCTION DUMP and RESTORE: use FUNCTION LIST WITHCODE and FUNCTION LOAD",
        )),
        ("stats", _) => Err(Error::of(
            "ERR Ringfort does not support FUNCTION STATS: use FUNCTION LIST, and `ringfort doctor` for long programs",
        )),
        _ => Err(format!("ERR unknown subcommand '{name}'. Try FUNCTION HELP.").into()),
    }
}

fn call(db: &mut Db<'_>, arguments: &[Bytes], may_write: bool) -> Result<Reply> {
    db.check_any_key()?;
    let name = &arguments[0];
    let library = db.library(name)?.ok_or(NOT_FOUND)?;
    parse_integer(&arguments[1]).ok_or(Error::of("ERR Bad number of keys provided"))?;
    let inputs = inputs(arguments)?;
    let digest = Digest::try_from(&library.digest[..]).map_err(|_| NOT_FOUND)?;
    let script = run::compiled(db, (Form::Library, digest), &library.text)?;
    let mut registry = Registry::wanting(name.clone());
    let reply = script.enter(db, inputs, may_write, Some(&mut registry))?;
    if registry.is_complete {
        registry.chosen.ok_or(NOT_FOUND)?.permit(may_write)?;
    }
    Ok(reply)
}

/// Many programs load their library at each start, so loading the present text needs no permission.
fn load(db: &mut Db<'_>, text: &Bytes, replaces: bool) -> Result<Reply> {
    if text.len() > LIBRARY_TEXT_BYTES_MAX {
        return Err(format!("ERR a library may have at most {LIBRARY_TEXT_BYTES_MAX} bytes").into());
    }
    let name = Bytes::copy_from_slice(source::parse_library(text)?.0);
    let libraries = Libraries::read(db)?;
    if !replaces && libraries.get(&name).is_some() {
        return Err(format!("ERR Library '{}' already exists", shown(&name)).into());
    }
    db.spend((source::DIGEST_WORK * text.len()) as u64)?;
    let digest = source::digest(text);
    if libraries.has(db, &name, (&digest, text))? {
        return Ok(Reply::Bulk(name));
    }
    db.check_libraries(true)?;
    let (inputs, mut registry) = (Inputs { keys: &[], arguments: &[] }, Registry::default());
    let script = run::compiled(db, (Form::Library, digest), text)?;
    if let Reply::Error(error) = script.enter(db, inputs, false, Some(&mut registry))? {
        return Err(format!("ERR Error registering functions: {error}").into());
    } else if registry.functions.is_empty() {
        return Err(Error::of("ERR No functions registered"));
    }
    let entry = LibraryEntry {
        name: name.clone(),
        digest: Bytes::copy_from_slice(&digest),
        text_bytes: text.len() as u64,
        functions: registry.functions,
    };
    libraries.put(db, entry, text).map(|()| Reply::Bulk(name))
}

fn list(db: &mut Db<'_>, mut options: &[Bytes]) -> Result<Reply> {
    let (mut pattern, mut has_code) = (None, false);
    while let Some(option) = options.split_off_first() {
        if !has_code && option.eq_ignore_ascii_case(b"withcode") {
            has_code = true;
        } else if pattern.is_none() && option.eq_ignore_ascii_case(b"libraryname") {
            let missing = Error::of("ERR library name argument was not given");
            pattern = Some(options.split_off_first().ok_or(missing)?);
        } else {
            return Err(format!("ERR Unknown argument {}", shown(option)).into());
        }
    }
    let mut listed = Vec::new();
    for entry in Libraries::read(db)?.into_entries() {
        let [pattern, name] = [pattern.map_or(&b"*"[..], |it| it), &entry.name[..]];
        db.spend(pattern.len() as u64)?;
        let [pattern, name] = [pattern, name].map(<[u8]>::to_ascii_lowercase);
        if glob::matches(&pattern, &name, |work| db.spend(work))? {
            listed.push(entry);
        }
    }
    let mut texts = Vec::new().into_iter();
    if has_code && !listed.is_empty() {
        db.check_libraries(false)?;
        texts = libraries::texts(db, &listed)?.into_iter();
    }
    Ok(Reply::Array(listed.into_iter().map(|entry| describe(entry, texts.next())).collect()))
}

fn describe(entry: LibraryEntry, text: Option<Bytes>) -> Reply {
    let function = |FunctionEntry { name, description, flags }| {
        let set = FLAG_NAMES.into_iter().enumerate().filter(|(bit, _)| flags >> bit & 1 == 1);
        Reply::Map(vec![
            (Reply::bulk("name"), Reply::Bulk(name)),
            (Reply::bulk("description"), Reply::optional(description)),
            (Reply::bulk("flags"), Reply::Set(set.map(|it| Reply::Status(it.1.into())).collect())),
        ])
    };
    let functions = entry.functions.into_iter().map(function).collect();
    let mut fields = vec![
        (Reply::bulk("library_name"), Reply::Bulk(entry.name)),
        (Reply::bulk("engine"), Reply::bulk("LUA")),
        (Reply::bulk("functions"), Reply::Array(functions)),
    ];
    fields.extend(text.map(|text| (Reply::bulk("library_code"), Reply::Bulk(text))));
    Reply::Map(fields)
}
