//! `ringfort kv`: keys from the command line.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use ringfort_client::{
    DeleteOptions, FolderPage, Increment, ListPage, ListQuery, PutOptions, WriteOptions,
};
use ringfort_types::request::{Condition, Consistency, Item};
use ringfort_types::{Key, Version};
use serde_json::{Map, json};

use super::operation::{identity, key, positive, say_version, value};
use crate::arguments::in_place::{ExpireArguments, IncrArguments, TimeOrWord};
use crate::arguments::{
    CountArguments, DelArguments, GetArguments, KvCommand, PutArguments, RangeArguments,
    ScanArguments,
};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

/// Keys asked for at once.
const PAGE: u64 = 1000;
/// Most characters of a value that a table shows.
const SHOWN: usize = 60;
/// Fewest of them, however wide the keys are.
const SHOWN_MIN: usize = 20;

pub(crate) async fn run(command: KvCommand) -> Result<Exit, Failure> {
    let format = command.output();
    let ended = match command {
        KvCommand::Put(arguments) => put(arguments).await,
        KvCommand::Get(arguments) => get(arguments).await,
        KvCommand::Del(arguments) => delete(arguments).await,
        KvCommand::Incr(arguments) => increment(arguments).await,
        KvCommand::Expire(arguments) => expire(arguments).await,
        KvCommand::Txn(arguments) => super::txn::run(&arguments).await,
        KvCommand::Watch(arguments) => super::watch::keys(arguments).await,
        KvCommand::Scan(arguments) => scan(arguments).await,
        KvCommand::Count(arguments) => count(arguments).await,
        KvCommand::Export(arguments) => super::copy::export(arguments).await,
        KvCommand::Import(arguments) => super::copy::import(arguments).await,
    };
    ended.map_err(|failure| failure.in_format(format))
}

async fn put(arguments: PutArguments) -> Result<Exit, Failure> {
    let key = key(arguments.key)?;
    let format = arguments.connection.output;
    let ttl = positive(arguments.ttl.and_then(TimeOrWord::time), "--ttl")?;
    let client = arguments.connection.client()?;
    let value = value(arguments.value)?;
    let if_version = if arguments.if_absent { Some(0) } else { arguments.if_version };
    let written = if arguments.ttl == Some(TimeOrWord::Word) {
        let options = write_options(if_version)?;
        let put = async || client.put_keeping_ttl(&key, value.clone(), &options).await;
        arguments.connection.call(&client, put).await?
    } else {
        let options =
            PutOptions { ttl, condition: condition(if_version), idempotency_key: identity()? };
        let put = async || client.put(&key, value.clone(), &options).await;
        arguments.connection.call(&client, put).await?
    };
    Ok(say_version(written.version, format))
}

fn condition(if_version: Option<u64>) -> Condition {
    if_version.map_or_default(|version| Condition::version(Version(version)))
}

fn write_options(if_version: Option<u64>) -> Result<WriteOptions, Failure> {
    let options = WriteOptions::default().condition(condition(if_version));
    Ok(identity()?.into_iter().fold(options, WriteOptions::idempotency_key))
}

async fn increment(arguments: IncrArguments) -> Result<Exit, Failure> {
    let key = key(arguments.key)?;
    let (min, max) = (arguments.min.unwrap_or(i64::MIN), arguments.max.unwrap_or(i64::MAX));
    if min > max {
        return Err(Failure::usage("--min is above --max"));
    }
    let mut step = Increment::by(arguments.by).min(min).max(max);
    if let Some(ttl) = positive(arguments.ttl, "--ttl")? {
        step = step.ttl(ttl);
    }
    let (client, options) = (arguments.connection.client()?, write_options(arguments.if_version)?);
    let increment = async || client.increment(&key, step, &options).await;
    let result = arguments.connection.call(&client, increment).await?;
    output::print_answer(&match arguments.connection.output {
        Format::Table => json!(result.value),
        Format::Json => json!({ "value": result.value.to_string(), "version": result.version.0 }),
    });
    Ok(Exit::Done)
}

async fn expire(arguments: ExpireArguments) -> Result<Exit, Failure> {
    let (key, ttl) = (key(arguments.key)?, positive(arguments.ttl.time(), "TIME")?);
    let (client, options) = (arguments.connection.client()?, write_options(arguments.if_version)?);
    let expire = async || client.expire(&key, ttl, &options).await;
    let written = arguments.connection.call(&client, expire).await?;
    Ok(say_version(written.version, arguments.connection.output))
}

async fn get(arguments: GetArguments) -> Result<Exit, Failure> {
    let key = key(arguments.key)?;
    let format = arguments.connection.output;
    let client = arguments.connection.client()?;
    let get = async || match arguments.max_staleness {
        Some(limit) => client.get_within(&key, limit).await,
        None => client.get(&key, consistency(arguments.stale)).await,
    };
    let got = arguments.connection.call(&client, get).await?;
    let Some(found) = got.found else {
        return absent(&key, format);
    };
    if format == Format::Json {
        let mut document = Map::new();
        output::put_bytes(&mut document, "key", key.as_bytes());
        output::put_bytes(&mut document, "value", &found.value);
        document.insert("version".into(), found.version.0.into());
        for (name, number) in [("ttl_ms", found.ttl_ms), ("staleness_ms", got.staleness_ms)] {
            if let Some(number) = number {
                document.insert(name.into(), number.into());
            }
        }
        output::print_json(&document.into())?;
        return Ok(Exit::Done);
    }
    output::print(&found.value)?;
    if output::is_terminal() {
        output::print(b"\n")?;
    }
    Ok(Exit::Done)
}

fn consistency(stale: bool) -> Consistency {
    if stale { Consistency::Stale } else { Consistency::Linearizable }
}

/// Says that a key is not there.
fn absent(key: &Key, format: Format) -> Result<Exit, Failure> {
    match format {
        Format::Table => {
            output::say(&format!("ringfort: no such key: {}", output::escape(key.as_bytes())));
        }
        Format::Json => {
            output::say(&json!({ "error": "no such key", "code": "key_not_found" }).to_string());
        }
    }
    Ok(Exit::No)
}

async fn delete(arguments: DelArguments) -> Result<Exit, Failure> {
    let Some(name) = arguments.key else { return super::delete_range::run(&arguments).await };
    let (key, connection) = (key(name)?, arguments.change.connection);
    let (format, client) = (connection.output, connection.client()?);
    let options =
        DeleteOptions { condition: condition(arguments.if_version), idempotency_key: identity()? };
    let delete = async || client.delete(&key, &options).await;
    let version = connection.call(&client, delete).await?.version;
    match (version, format) {
        (None, Format::Table) => return absent(&key, format),
        (Some(version), Format::Table) => output::say(&format!("deleted, version {version}")),
        (None, Format::Json) => output::print_answer(&json!({ "deleted": false })),
        (Some(version), Format::Json) => {
            output::print_answer(&json!({ "deleted": true, "version": version.0 }));
        }
    }
    Ok(if version.is_some() { Exit::Done } else { Exit::No })
}

async fn scan(arguments: ScanArguments) -> Result<Exit, Failure> {
    let client = arguments.connection.client()?;
    let format = arguments.connection.output;
    let mut left = arguments.limit.unwrap_or(u64::MAX);
    let mut query = ListQuery {
        limit: usize::try_from(left.min(PAGE)).ok(),
        keys_only: arguments.keys_only,
        ..query_of(&arguments.range)
    };
    let mut printer = ItemPrinter::new(format, arguments.keys_only);
    loop {
        let list =
            async || match (arguments.delimiter.as_deref().map(OsStr::as_bytes), arguments.reverse)
            {
                (None, false) => client.list(&query).await,
                (None, true) => client.list_reverse(&query).await,
                (Some(delimiter), false) => client.list_folder(&query, delimiter).await.map(merged),
                (Some(delimiter), true) => {
                    let mut page = merged(client.list_folder_reverse(&query, delimiter).await?);
                    page.items.reverse();
                    Ok(page)
                }
            };
        let page = arguments.connection.call(&client, list).await?;
        let take = usize::try_from(left).unwrap_or(usize::MAX).min(page.items.len());
        left -= take as u64;
        let more = page.next_cursor.filter(|_| left > 0);
        printer.page(&page.items[..take], more.is_none())?;
        match more {
            Some(cursor) => query.cursor = Some(cursor),
            None => return Ok(Exit::Done),
        }
    }
}

/// A page with each folder as an item of version 0, which no key has.
fn merged(page: FolderPage) -> ListPage {
    let keys = page.prefixes.into_iter().filter_map(|prefix| Key::new(prefix).ok());
    let folders =
        keys.map(|key| Item { key, version: Version::ABSENT, value: Bytes::new(), ttl_ms: None });
    let mut items: Vec<_> = page.items.into_iter().chain(folders).collect();
    items.sort_by(|one, other| one.key.cmp(&other.key));
    ListPage { items, next_cursor: page.next_cursor }
}

fn is_folder(item: &Item) -> bool {
    item.version == Version::ABSENT
}

async fn count(arguments: CountArguments) -> Result<Exit, Failure> {
    let (client, query) = (arguments.connection.client()?, query_of(&arguments.range));
    let count = arguments.connection.call(&client, async || client.count(&query).await).await?;
    output::print_json(&match arguments.connection.output {
        Format::Table => json!(count),
        Format::Json => json!({ "count": count }),
    })?;
    Ok(Exit::Done)
}

fn query_of(range: &RangeArguments) -> ListQuery {
    let (prefix, start) = (bytes(range.prefix()), bytes(&range.start));
    ListQuery {
        prefix,
        start,
        end: range.end.as_deref().map(bytes),
        consistency: consistency(range.stale),
        ..ListQuery::default()
    }
}

fn bytes(text: &OsStr) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// Prints items as they come: a table per page on a terminal, else a line per item.
struct ItemPrinter {
    format: Format,
    keys_only: bool,
    terminal: bool,
    printed: bool,
}

impl ItemPrinter {
    fn new(format: Format, keys_only: bool) -> Self {
        Self { format, keys_only, terminal: output::is_terminal(), printed: false }
    }

    fn page(&mut self, items: &[Item], last: bool) -> Result<(), Failure> {
        match self.format {
            Format::Json => self.lines(items, Self::document)?,
            Format::Table if self.terminal => {
                if items.is_empty() && last && !self.printed {
                    output::say("no keys");
                } else {
                    output::print_table(self.table(items))?;
                }
            }
            Format::Table => self.lines(items, Self::line)?,
        }
        self.printed = true;
        Ok(())
    }

    fn lines(&self, items: &[Item], line: fn(&Self, &Item) -> String) -> std::io::Result<()> {
        let text: String = items.iter().map(|item| line(self, item) + "\n").collect();
        output::print(text.as_bytes())
    }

    fn document(&self, item: &Item) -> String {
        let mut document = Map::new();
        if is_folder(item) {
            output::put_bytes(&mut document, "prefix", item.key.as_bytes());
            return serde_json::Value::Object(document).to_string();
        }
        output::put_bytes(&mut document, "key", item.key.as_bytes());
        if !self.keys_only {
            output::put_bytes(&mut document, "value", &item.value);
        }
        document.insert("version".into(), item.version.0.into());
        if let Some(ttl_ms) = item.ttl_ms {
            document.insert("ttl_ms".into(), ttl_ms.into());
        }
        serde_json::Value::Object(document).to_string()
    }

    fn line(&self, item: &Item) -> String {
        let key = output::escape(item.key.as_bytes());
        if self.keys_only || is_folder(item) {
            key
        } else {
            format!("{key}\t{}", output::escape(&item.value))
        }
    }

    /// The values get what the other columns leave of the terminal.
    fn table(&self, items: &[Item]) -> comfy_table::Table {
        let rows = items.iter().map(|item| {
            let key = output::escape(item.key.as_bytes());
            let version = if is_folder(item) { "-".into() } else { item.version.to_string() };
            [key, version, item.ttl_ms.map_or("-".into(), human_ttl)]
        });
        let rows: Vec<_> = rows.collect();
        if self.keys_only {
            let mut table = output::unbroken_table(["KEY", "VERSION", "TTL"]);
            table.add_rows(rows);
            return table;
        }
        let used = output::unbroken_table(["KEY", "VERSION", "TTL"])
            .add_rows(&rows)
            .column_max_content_widths();
        let used: usize = used.iter().map(|width| usize::from(*width) + 2).sum();
        let room = output::columns().saturating_sub(used).clamp(SHOWN_MIN, SHOWN);
        let mut table = output::unbroken_table(["KEY", "VERSION", "TTL", "VALUE"]);
        for ([key, version, ttl], item) in rows.into_iter().zip(items) {
            table.add_row([key, version, ttl, shortened(&item.value, room)]);
        }
        table
    }
}

/// What is left to live, in seconds from a second on.
fn human_ttl(ms: u64) -> String {
    if ms < 1000 { format!("{ms}ms") } else { format!("{}s", ms / 1000) }
}

/// A value in so many characters: its beginning, and how much there is of it.
fn shortened(value: &[u8], room: usize) -> String {
    // Four bytes for a character at most; what is cut in the middle of one is escaped.
    let text = output::escape(&value[..value.len().min(4 * room)]);
    if text.chars().count() <= room && value.len() <= 4 * room {
        return text;
    }
    let size = format!("… ({})", output::human_size(value.len() as u64));
    let begin = text.chars().take(room.saturating_sub(size.chars().count()));
    begin.collect::<String>() + &size
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_shortened_to_the_room_there_is() {
        assert_eq!(shortened(b"hello", 5), "hello");
        assert_eq!(shortened(&[b'x'; 2000], 20), "xxxxxxxxx… (1.9 KiB)");
        assert_eq!(shortened("äöü".repeat(30).as_bytes(), 20).chars().count(), 20);
    }
}
