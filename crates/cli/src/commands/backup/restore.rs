//! `ringfort backup restore`.

use std::cell::Cell;
use std::ffi::OsString;

use bytes::Bytes;
use ringfort_backup::{
    Abandoned, Choice, Event, Expired, Host, Place, Prepared, Restore, Target, format_time,
};
use ringfort_request::redis::keys::tag;
use ringfort_status::text::counted;
use serde_json::json;

use super::display::Display;
use super::matching::{self, Wanted};
use super::reading::{ask, keys_of, lacks, lacks_document, prefixes, warn_of_eviction};
use super::remote::Remote;
use super::signals::unless_stopped;
use super::source;
use crate::arguments::backup::RestoreArguments;
use crate::commands::confirm::{self, Decision};
use crate::commands::progress::keys;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

const STOPPED: &str = "stopped, and the range may stay closed. Continue with `ringfort backup restore SOURCE --resume`, or abandon the restore with `ringfort backup restore --abandon`";

pub(super) async fn run(arguments: &RestoreArguments) -> Result<Exit, Failure> {
    refuse_empty_range(arguments)?;
    let connection = &arguments.change.connection;
    let (cluster, display) = (Remote::of(connection)?, Display::new(connection.output));
    // The empty component makes the path a directory, even if it does not exist.
    let spool = Target::open(&Place::Local(std::env::temp_dir().join("")), false, false)?;
    if arguments.abandon {
        return abandon(arguments, &cluster, &spool, &display).await;
    }
    let (prefix, into) = range_of(arguments)?;
    let (place, source) = source::open(arguments).await?;
    let (given_keys, observer) =
        (keys_of(&arguments.files)?, |event: Event<'_>| display.show(event));
    let options = Restore {
        host: &cluster,
        source: &source,
        // Standard input is already in a temporary file.
        spool: (place != Place::Standard).then_some(&spool),
        choice: Choice {
            at_ms: arguments.at,
            cluster: arguments.cluster.clone(),
            point: arguments.point.clone(),
        },
        keys: &given_keys,
        prefix,
        into,
        replaces: arguments.replace,
        with_users: arguments.with_users,
        with_expired: arguments.with_expired,
        resumes: arguments.resume,
        rate: arguments.rate,
        retry_timeout: arguments.retries.retry_for,
        observer: &observer,
    };
    if let Some((database, pattern)) = arguments.redis.zip(arguments.pattern.as_deref()) {
        let into = database_of(arguments)?.unwrap_or(database);
        let wanted = Wanted { database: database.into(), into: into.into(), pattern };
        return Box::pin(matching::restore(arguments, options, wanted, &display)).await;
    }
    // Signals are handled from the start, so that a stopped restore removes its unfinished local copy.
    let has_begun = Cell::new(false);
    let work = restore(arguments, options, &display, &has_begun);
    let ended = unless_stopped(work).await?;
    display.clear();
    ended.unwrap_or_else(|| match has_begun.get() {
        true => Err(Failure::new(Exit::Unknown, STOPPED)),
        false => Err(Failure::not_done("stopped; nothing was changed")),
    })
}

/// A variable that is not set must not turn the deletion of one prefix into that of all keys.
fn refuse_empty_range(arguments: &RestoreArguments) -> Result<(), Failure> {
    let is_empty = |given: &Option<OsString>| given.as_ref().is_some_and(|text| text.is_empty());
    if arguments.replace && is_empty(&arguments.into) {
        return Err(Failure::usage(
            "--into is empty, so --replace would delete all keys of the cluster. Give a prefix. To restore keys without their prefix, empty the cluster first, and leave out --replace",
        ));
    }
    if arguments.replace && is_empty(&arguments.prefix) {
        return Err(Failure::usage(
            "--prefix is empty, and --replace deletes keys. Give a prefix, or leave out --prefix to restore all keys",
        ));
    }
    Ok(())
}

/// The prefix in the backup, and the prefix that takes its place. The prefix of a Redis database includes its pages.
fn range_of(arguments: &RestoreArguments) -> Result<(Bytes, Option<Bytes>), Failure> {
    let bytes = |text: &Option<OsString>| {
        text.as_ref().map(|text| Bytes::copy_from_slice(text.as_encoded_bytes()))
    };
    let tag = |database: u8| Bytes::from(tag(database.into()));
    Ok(match arguments.redis {
        Some(database) => (tag(database), database_of(arguments)?.map(tag)),
        None => (bytes(&arguments.prefix).unwrap_or_default(), bytes(&arguments.into)),
    })
}

/// The value of `--into` in a restore of a Redis database.
fn database_of(arguments: &RestoreArguments) -> Result<Option<u8>, Failure> {
    let number = |text: &OsString| {
        let number = text.to_str().and_then(|text| text.parse().ok());
        number.ok_or_else(|| {
            Failure::usage("with --redis, --into takes the number of a database, from 0 to 255")
        })
    };
    arguments.into.as_ref().map(number).transpose()
}

/// Sets `has_begun` before the cluster is changed.
async fn restore(
    arguments: &RestoreArguments,
    restore: Restore<'_>,
    display: &Display,
    has_begun: &Cell<bool>,
) -> Result<Exit, Failure> {
    let change = &arguments.change;
    let prepared = ringfort_backup::prepare(restore).await?;
    display.clear();
    check_missing_data(&prepared, arguments.partial || arguments.resume)?;
    let mut caches = prepared.excluded();
    caches.retain(|it| prepared.can_do_without(it));
    if let Some(prefixes) = prefixes(&caches) {
        output::say(&format!(
            "warning: this backup excludes {prefixes}. Those keys are neither restored nor deleted"
        ));
    }
    let may_evict = warn_of_eviction(&change.connection.client()?).await;
    let asks = (arguments.replace || may_evict) && !arguments.resume || change.dry_run;
    if asks && let Decision::Stop(exit) = ask(plan(&prepared, arguments.replace), change).await? {
        if change.connection.output == Format::Json && change.dry_run {
            output::print_answer(&document(&prepared, true));
        }
        return Ok(exit);
    }
    has_begun.set(true);
    write(prepared, change.connection.output, display).await
}

async fn write(prepared: Prepared<'_>, format: Format, display: &Display) -> Result<Exit, Failure> {
    let (mut document, with_users) = (document(&prepared, false), prepared.with_users);
    let (whence, with_expired) = (whence(&prepared), prepared.with_expired);
    let restored = prepared.run().await?;
    display.clear();
    (document["keys"], document["remarks"]) = (json!(restored.keys), json!(restored.remarks));
    add_expired(&mut document, restored.expired);
    if format == Format::Json {
        output::print_answer(&document);
    } else {
        output::say(&format!(
            "restored {} {whence}",
            restored.keys.map_or("all keys".into(), keys)
        ));
        if let Some(expired) = expired(restored.expired) {
            output::say(&match with_expired {
                true => format!("revived {expired}"),
                false => format!("left out {expired}; --with-expired restores expired keys too"),
            });
        }
        if with_users && restored.users_error.is_none() {
            output::say("restored users, roles and settings");
        }
        restored.remarks.iter().for_each(|remark| output::say(&format!("note: {remark}")));
    }
    let Some(error) = restored.users_error else {
        return Ok(if restored.is_mirror_lacking { Exit::Unknown } else { Exit::Done });
    };
    Err(Failure::new(
        Exit::Unknown,
        format_args!(
            "the keys are restored, but not all users, settings and quotas: {error}\nTo try those again, restore a small --prefix with --into and --with-users"
        ),
    ))
}

/// Refuses a point that lacks data, unless that `is_accepted`.
fn check_missing_data(prepared: &Prepared<'_>, is_accepted: bool) -> Result<(), Failure> {
    let of_range = prepared.left_out.iter().map(|prefix| {
        format!(
            "this point lacks {}, which were being restored at the time. They stay as they are",
            range(prefix)
        )
    });
    let lacking = prepared.verified.partial.iter();
    let of_shards = lacking.map(|it| format!("this backup is partial. It lacks {}", lacks(it)));
    let mut excluded = prepared.excluded();
    excluded.retain(|it| !prepared.can_do_without(it));
    let of_exclusions = prefixes(&excluded).map(|it| {
        format!(
            "the backup {} excludes {it}. Those keys are neither restored nor deleted",
            output::escape(prepared.verified.name.as_bytes())
        )
    });
    for missing in of_range.chain(of_shards).chain(of_exclusions) {
        if !is_accepted {
            return Err(Failure::new(
                Exit::No,
                format_args!(
                    "{missing}\nNothing was changed. Choose another backup, or add --partial to restore the rest"
                ),
            ));
        }
        output::say(&format!("warning: {missing}"));
    }
    Ok(())
}

/// Completes the sentence "This will …".
fn plan(prepared: &Prepared<'_>, replaces: bool) -> String {
    let deletes = match prepared.replaced {
        _ if !replaces => String::new(),
        0 => ", which deletes no existing keys".into(),
        1 => ", after deleting the 1 key or message that exists there".into(),
        count => {
            format!(
                ", after deleting the {} keys and messages that exist there",
                output::grouped(count)
            )
        }
    };
    let users = if prepared.with_users { ", with users, roles and settings" } else { "" };
    let word = if prepared.with_expired { "including" } else { "except" };
    let expired = expired(prepared.expired()).map_or_default(|it| format!(", {word} {it}"));
    format!("restore all keys {}{expired}{users}{deletes}", whence(prepared))
}

/// Such as "5 keys and 1 message that have expired". `None`: nothing has expired.
fn expired(Expired { keys, messages, is_estimate, .. }: Expired) -> Option<String> {
    let parts = [(keys, "key"), (messages, "message")].into_iter().filter(|(count, _)| *count > 0);
    let parts = Vec::from_iter(parts.map(|(count, noun)| counted(count, noun)));
    let about = if is_estimate { "about " } else { "" };
    let verb = if keys + messages == 1 { "has" } else { "have" };
    (!parts.is_empty()).then(|| format!("{about}{} that {verb} expired", parts.join(" and ")))
}

fn add_expired(document: &mut serde_json::Value, expired: Expired) {
    document["expired"] = expired.keys.into();
    document["expired_messages"] = expired.messages.into();
    document["expired_is_estimate"] = expired.is_estimate.into();
}

/// Completes the sentence "restored 5 keys …".
fn whence(prepared: &Prepared<'_>) -> String {
    let name = output::escape(prepared.verified.name.as_bytes());
    let point = format!("{name} as of {}", format_time(prepared.verified.unix_ms));
    let [from, into] = [&prepared.prefix, &prepared.range].map(|prefix| output::escape(prefix));
    match (from.is_empty(), into.is_empty()) {
        (true, true) => format!("from {point}"),
        _ if from == into => format!("with the prefix {from} from {point}"),
        (true, false) => format!("into {into}, using {point}"),
        (false, true) => format!("from {from} without their prefix, using {point}"),
        (false, false) => format!("from {from} into {into}, using {point}"),
    }
}

fn document(prepared: &Prepared<'_>, is_dry_run: bool) -> serde_json::Value {
    let verified = &prepared.verified;
    let mut document = json!({
        "name": verified.name,
        "cluster_id": verified.cluster_id,
        "time": format_time(verified.unix_ms),
        "prefix": output::escape(&prepared.range),
        "replaced": prepared.replaced,
        "left_out": prepared.left_out.as_deref().map(output::escape),
        "excluded": prepared.excluded(),
        "partial": verified.partial.is_some(),
        "lacks": verified.partial.as_ref().map(lacks_document),
        "with_expired": prepared.with_expired,
        "dry_run": is_dry_run,
    });
    add_expired(&mut document, prepared.expired());
    document
}

fn range(prefix: &[u8]) -> String {
    if prefix.is_empty() {
        "all keys".into()
    } else {
        format!("the keys with the prefix {}", output::escape(prefix))
    }
}

async fn abandon(
    arguments: &RestoreArguments,
    cluster: &dyn Host,
    spool: &Target,
    display: &Display,
) -> Result<Exit, Failure> {
    let (retry_timeout, observer) =
        (arguments.retries.retry_for, |event: Event<'_>| display.show(event));
    let mut decision = Ok(Decision::Go);
    let is_confirmed = |prefix: &Bytes, deletes| {
        let effect =
            if deletes { "delete what it has written" } else { "open the incomplete range" };
        decision = confirm::decide(
            &format!("abandon the restore of {}, and {effect}", range(prefix)),
            &arguments.change,
        );
        matches!(decision, Ok(Decision::Go))
    };
    let abandoned =
        ringfort_backup::abandon(cluster, Some(spool), retry_timeout, &observer, is_confirmed)
            .await;
    display.clear();
    let abandoned = abandoned?;
    if let Decision::Stop(exit) = decision? {
        return Ok(exit);
    }
    let (state, sentence) = match abandoned {
        None | Some(Abandoned::Nothing) => ("none", "no restore is under way".into()),
        Some(Abandoned::Complete(prefix)) => (
            "complete",
            format!("the restore of {} was complete, and stays. Its range is open", range(&prefix)),
        ),
        Some(Abandoned::Inherited(prefix)) => (
            "abandoned",
            format!(
                "abandoned the old primary's restore of {}, and opened its range. No key was deleted, so the range may be half restored",
                range(&prefix)
            ),
        ),
        Some(Abandoned::Deleted(prefix, has_deleted)) => {
            let earlier = if has_deleted {
                ". It had begun to delete the earlier keys, and those do not return"
            } else {
                ""
            };
            (
                "abandoned",
                format!(
                    "abandoned the restore of {}, and opened its range{earlier}",
                    range(&prefix)
                ),
            )
        }
    };
    match arguments.change.connection.output {
        Format::Json => output::print_answer(&json!({ "restore": state, "detail": sentence })),
        Format::Table => output::say(&sentence),
    }
    Ok(Exit::Done)
}
