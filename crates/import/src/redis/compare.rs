//! Compares keys of the source with their copies: the type, the length, the time to live, every element, and the groups of a stream.

use redis::Cmd;
use ringfort_request::redis::keys::Kind;

use super::key::{Element, Key, Stop, TIME_TOLERANCE_MS, command, parse, send_runs};
use super::read::{Pieces, Whole};
use super::report::Done;
use super::server::{Answer, Database, Pair};
use super::stream::State;

/// Compares small keys in one block. Returns `None` for each key that differs.
pub(super) async fn small(target: Database<'_>, keys: &[Whole]) -> Result<Vec<Option<Done>>, Stop> {
    let ask = |(key, elements): &Whole| outline(key).into_iter().chain([key.find(0, elements)]);
    let mut answer = target.run(|| keys.iter().flat_map(ask).collect()).await?;
    let place = target.server.name();
    let compare = |(key, elements): &Whole| {
        let checked = check_outline(key, place, &mut answer).and(check_elements(
            key,
            elements,
            place,
            &mut answer,
        ));
        checked.is_ok().then_some(Done::Equal)
    };
    Ok(keys.iter().map(compare).collect())
}

/// Compares a key of any size.
pub(super) async fn alone(
    Pair { source, target }: Pair<'_>,
    mut pieces: Pieces<'_>,
) -> Result<Done, Stop> {
    let mut position = 0;
    let (key, place) = (&pieces.key.clone(), target.server.name());
    check_outline(key, place, &mut target.run(|| outline(key).into()).await?)?;
    while let Some(elements) = pieces.next().await? {
        let send = async |run: &[Element]| {
            check_elements(
                key,
                run,
                place,
                &mut target.run(|| vec![key.find(position, run)]).await?,
            )?;
            position += run.len();
            Ok(())
        };
        send_runs(&elements, send).await?;
    }
    if key.kind == Kind::Stream
        && let Some(what) =
            State::read(source, &key.name).await?.difference(&State::read(target, &key.name).await?)
    {
        return Err(Stop::Problem(format!("it has {what} in {place}")));
    }
    Ok(Done::Equal)
}

fn outline(key: &Key) -> [Cmd; 3] {
    [command("TYPE", &key.name), key.measure(&key.name), command("PTTL", &key.name)]
}

/// Takes the replies to [`outline`].
fn check_outline(key: &Key, place: &str, answer: &mut Answer) -> Result<(), Stop> {
    let [kind, length, ttl] = std::array::from_fn(|_| answer.replies.next());
    match (parse::<String>(kind)?.as_str(), key.kind.name()) {
        ("none", _) => return Err(Stop::Problem(format!("{place} does not have it"))),
        (here, there) if here != there => {
            return Err(Stop::Problem(format!(
                "it is a {there} in the source, and a {here} in {place}"
            )));
        }
        _ => {}
    }
    let (here, there): (usize, _) = (parse(length)?, key.length);
    if here != there {
        return Err(Stop::Problem(format!(
            "its length is {there} in the source, and {here} in {place}"
        )));
    }
    match (u64::try_from(parse::<i64>(ttl)?).ok(), key.ttl_ms()) {
        (None, None) => Ok(()),
        (Some(here), Some(there)) if here.abs_diff(there) <= TIME_TOLERANCE_MS => Ok(()),
        _ => Err(Stop::Problem(format!("it has another time to live in {place}"))),
    }
}

fn check_elements(
    key: &Key,
    elements: &[Element],
    place: &str,
    answer: &mut Answer,
) -> Result<(), Stop> {
    match key.is_found(elements, answer.replies.next())? {
        true => Ok(()),
        false => Err(Stop::Problem(format!("it has other contents in {place}"))),
    }
}
