//! Writes keys. A collection is built under a temporary name, so that it appears whole, and replaces no key by accident.

use redis::{Cmd, Value};
use ringfort_request::redis::keys::{Kind, NAME_BYTES_MAX};

use super::deadlines;
use super::key::{Key, Stop, Word, command, send_halves};
use super::read::{CHANGING, Pieces, Whole};
use super::report::Done;
use super::server::{Answer, Database, Pair, temporary_name};
use super::stream::{State, Update};
use super::writer::{DISTURBED, Writer};

/// The names that have no key in the target.
pub(super) async fn absent(target: Database<'_>, names: Vec<Word>) -> Result<Vec<Word>, Stop> {
    let (names, mut absent): (Vec<_>, _) =
        names.into_iter().partition(|name| name.len() <= NAME_BYTES_MAX);
    let replies = target.read_each("EXISTS", &names).await?;
    absent.extend(names.into_iter().zip(replies).filter(|it| it.1 != Value::Int(1)).map(|it| it.0));
    Ok(absent)
}

/// Writes small keys in as few blocks as the target accepts. Returns `None` for each key that has failed.
pub(super) async fn small(
    target: Database<'_>,
    keys: &[Whole],
    replaces: bool,
) -> Result<Vec<Option<Done>>, Stop> {
    let mut results = Vec::new();
    let mut send = async |run: &[Whole]| {
        let written = match block(target, run, replaces).await {
            Err(Stop::TooLarge(_)) if run.len() == 1 => Ok(vec![None]),
            written => written,
        };
        written.map(|written| results.extend(written))
    };
    send_halves(keys, &mut send).await?;
    Ok(results)
}

/// Writes small keys in one block, which can be repeated.
async fn block(
    target: Database<'_>,
    keys: &[Whole],
    replaces: bool,
) -> Result<Vec<Option<Done>>, Stop> {
    if keys.iter().any(|(_, elements)| deadlines::has_any(elements)) {
        deadlines::check_target(target).await?;
    }
    let temporary = &temporary_name();
    let write = |(key, elements): &Whole| match key.kind {
        Kind::String => {
            let options = (key.ttl_ms().map(|ms| ("PX", ms)), (!replaces).then_some("NX"));
            vec![command("SET", (&key.name, elements, options))]
        }
        // One command adds all elements. If that command fails, there is no key to rename.
        _ => key
            .add(temporary, elements)
            .into_iter()
            .chain(deadlines::set(temporary, elements))
            .chain(publish(key, temporary, replaces))
            .collect(),
    };
    let mut answer = target.run(|| keys.iter().flat_map(write).collect()).await?;
    let outcome = |(key, elements): &Whole| match key.kind {
        Kind::String => {
            let is_kept = answer.take(1).ok()? == [Value::Nil] && !answer.is_repeated;
            Some(if is_kept { Done::Kept } else { Done::Copied })
        }
        _ => answer
            .take(1 + deadlines::set(temporary, elements).count())
            .and(published(&mut answer))
            .ok(),
    };
    Ok(keys.iter().map(outcome).collect())
}

/// Copies a key of any size.
pub(super) async fn alone(
    Pair { source, target }: Pair<'_>,
    mut pieces: Pieces<'_>,
    replaces: bool,
) -> Result<Done, Stop> {
    let temporary = &temporary_name();
    let writer = Writer { target, name: temporary, is_temporary: true };
    let filled = match pieces.key.kind {
        Kind::Stream => fill_stream(source, &pieces.key, writer).await,
        _ => fill(&mut pieces, writer).await,
    };
    let renamed = match filled {
        Ok(()) => target.run(|| publish(&pieces.key, temporary, replaces).into()).await,
        Err(stop) => Err(stop),
    };
    let mut answer = match renamed {
        Ok(answer) => answer,
        Err(fatal @ Stop::Fatal(_)) => return Err(fatal),
        Err(stop) => {
            target.delete(&[temporary]).await?;
            return Err(stop);
        }
    };
    published(&mut answer)
        .map_err(|stop| if answer.is_repeated { Stop::Retry(DISTURBED) } else { stop })
}

async fn fill(pieces: &mut Pieces<'_>, writer: Writer<'_>) -> Result<(), Stop> {
    while let Some(elements) = pieces.next().await? {
        writer.add(&pieces.key, &elements).await?;
    }
    let length: usize = writer.target.ask(pieces.key.measure(writer.name)).await?;
    match length {
        // Fields may expire during the copy. The comparison notices a copy that lacks other fields.
        0 if pieces.has_deadlines => Err(Stop::Gone),
        _ if pieces.has_deadlines || length == pieces.key.length => Ok(()),
        _ => Err(Stop::Retry(DISTURBED)),
    }
}

/// `WATCH` does not notice the changes of groups, so the copy is checked against a second reading of the source.
async fn fill_stream(source: Database<'_>, key: &Key, writer: Writer<'_>) -> Result<(), Stop> {
    let new = State::read(source, &key.name).await?;
    let is_complete = Update { source, key, writer, new: &new }.run(None).await?;
    drop(new);
    let copied = State::read(writer.target, writer.name).await?;
    let is_equal = copied.difference(&State::read(source, &key.name).await?).is_none();
    if is_complete && is_equal { Ok(()) } else { Err(Stop::Retry(CHANGING)) }
}

/// The commands that give a temporary key its name and its time to live.
fn publish(key: &Key, temporary: &[u8], replaces: bool) -> [Cmd; 3] {
    let rename = if replaces { "RENAME" } else { "RENAMENX" };
    [key.expire(temporary), command(rename, (temporary, &key.name)), command("DEL", temporary)]
}

/// Takes the replies to [`publish`].
fn published(answer: &mut Answer) -> Result<Done, Stop> {
    let is_kept = answer.take(3)?[1] == Value::Int(0) && !answer.is_repeated;
    Ok(if is_kept { Done::Kept } else { Done::Copied })
}
