//! Changes a key of Ringfort in place until it equals the source's key. Only the elements that differ are written.
//!
//! The source's key may change while it is read. The result is then a mixture of states, and the change causes another patch.

use ringfort_request::redis::keys::Kind;

use super::expiring::Expiring;
use super::ledger::Mark;
use super::shadow::{Member, Overlap, Shadow, hash};
use crate::redis::key::{ELEMENT_BYTES, Element, Key, Stop, command, send_runs};
use crate::redis::read::Pieces;
use crate::redis::server::{Database, Pair};
use crate::redis::stream::{State, Update};
use crate::redis::writer::{DISTURBED, Writer};

/// A list up to this size is read with one command, because each push or pop would shift the positions between two pieces.
const WHOLE_LIST_BYTES: usize = 256 << 20;

/// What a key of Ringfort holds.
pub(super) enum Content {
    Elements(Shadow),
    Stream(State),
}

impl Content {
    pub(super) async fn read(target: Database<'_>, key: &Key) -> Result<Self, Stop> {
        match key.kind {
            Kind::Stream => State::read(target, &key.name).await.map(Self::Stream),
            _ => read_shadow(target, key).await.map(Self::Elements),
        }
    }

    pub(super) fn mark(&self, Key { deadline, .. }: &Key) -> Mark {
        let (digest, expiring) = match self {
            Self::Elements(shadow) => (shadow.digest(), shadow.expiring()),
            Self::Stream(state) => (hash(state), Expiring::default()),
        };
        Mark { digest, deadline: *deadline, expiring }
    }
}

/// `old` has the type of `key`, and is `None` if Ringfort lacks the key. Returns what Ringfort then holds.
pub(super) async fn run(
    Pair { source, target }: Pair<'_>,
    key: &Key,
    old: Option<Content>,
) -> Result<Content, Stop> {
    let patch =
        Patch { source, key, writer: Writer { target, name: &key.name, is_temporary: false } };
    let mut shadow = match old {
        Some(Content::Stream(old)) => return patch.stream(Some(old)).await,
        None if key.kind == Kind::Stream => return patch.stream(None).await,
        Some(Content::Elements(shadow)) => shadow,
        None => Shadow::new(key.kind),
    };
    match key.kind {
        Kind::List if key.bytes - key.length.saturating_mul(ELEMENT_BYTES) <= WHOLE_LIST_BYTES => {
            patch.list(&mut shadow).await?;
        }
        Kind::String | Kind::List => patch.rewrite(&mut shadow).await?,
        _ => patch.members(&mut shadow).await?,
    }
    if key.kind != Kind::String && !shadow.allows_len(target.ask(key.measure(&key.name)).await?) {
        return Err(Stop::Retry(DISTURBED));
    }
    if shadow.len() == 0 { Err(Stop::Gone) } else { Ok(Content::Elements(shadow)) }
}

struct Patch<'a> {
    source: Database<'a>,
    key: &'a Key,
    writer: Writer<'a>,
}

impl Patch<'_> {
    async fn stream(&self, mut old: Option<State>) -> Result<Content, Stop> {
        let Self { source, key, writer } = *self;
        loop {
            let new = &State::read(source, &key.name).await?;
            if (Update { source, key, writer, new }).run(old.as_ref()).await? {
                let copied = State::read(writer.target, &key.name).await?;
                // A change of the source explains a difference, and causes another patch.
                if copied.difference(new).is_none()
                    || hash(&State::read(source, &key.name).await?) != hash(new)
                {
                    return Ok(Content::Stream(copied));
                }
            }
            old.take().ok_or(Stop::Retry("the copy of the stream differs from the source"))?;
            writer.target.delete(&[&key.name]).await?;
        }
    }

    async fn members(&self, shadow: &mut Shadow) -> Result<(), Stop> {
        const CHANGED_BYTES_MAX: usize = 256 << 10;
        let Self { source, key, writer } = *self;
        let (mut pieces, mut changed, mut bytes) =
            (Pieces::unwatched(source, key.clone()), Vec::new(), 0);
        while let Some(elements) = pieces.next().await? {
            for element in elements {
                let new = Member::of(key.kind, &element, true);
                match shadow.members.get_mut(&element[0]) {
                    Some(old) if old.is_seen || old.is_same(&new) => old.is_seen = true,
                    _ => {
                        shadow.members.insert(element[0].clone(), new);
                        bytes += element.iter().map(Vec::len).sum::<usize>();
                        changed.push(element);
                    }
                }
            }
            if bytes > CHANGED_BYTES_MAX {
                writer.add(key, &std::mem::take(&mut changed)).await?;
                bytes = 0;
            }
        }
        writer.add(key, &changed).await?;
        let gone = shadow.members.extract_if(|_, member| !std::mem::take(&mut member.is_seen));
        let verb = match key.kind {
            Kind::Hash => "HDEL",
            Kind::Set => "SREM",
            _ => "ZREM",
        };
        let remove = async |run: &[Element]| {
            writer.send(vec![command(verb, (&key.name, run))]).await.map(drop)
        };
        send_runs(&Vec::from_iter(gone.map(|(member, _)| vec![member])), remove).await
    }

    async fn list(&self, shadow: &mut Shadow) -> Result<(), Stop> {
        let Self { source, key, writer } = *self;
        let mut elements = key.elements(Some(source.ask(key.read_whole()).await?))?;
        let old = std::mem::take(&mut shadow.sequence);
        shadow.extend(&elements);
        let kept = Overlap::find(&old, &shadow.sequence);
        if kept.length == 0 {
            writer.target.delete(&[&key.name]).await?;
        } else if kept.length < old.len() {
            writer
                .send(vec![command("LTRIM", (&key.name, kept.old, kept.old + kept.length - 1))])
                .await?;
        }
        writer.add(key, &elements[kept.new + kept.length..]).await?;
        let front = &mut elements[..kept.new];
        front.reverse();
        let prepend = async |run: &[Element]| {
            writer.send(vec![command("LPUSH", (&key.name, run))]).await?;
            writer.verify(key, 0, &Vec::from_iter(run.iter().rev().cloned())).await
        };
        send_runs(front, prepend).await
    }

    async fn rewrite(&self, shadow: &mut Shadow) -> Result<(), Stop> {
        let Self { source, key, writer } = *self;
        if shadow.len() > 0 && read_shadow(source, key).await?.sequence == shadow.sequence {
            return Ok(());
        }
        writer.target.delete(&[&key.name]).await?;
        shadow.sequence.clear();
        let mut pieces = Pieces::unwatched(source, key.clone());
        while let Some(elements) = pieces.next().await? {
            writer.add(key, &elements).await?;
            shadow.extend(&elements);
        }
        Ok(())
    }
}

async fn read_shadow(database: Database<'_>, key: &Key) -> Result<Shadow, Stop> {
    let (mut pieces, mut shadow) =
        (Pieces::unwatched(database, key.clone()), Shadow::new(key.kind));
    while let Some(elements) = pieces.next().await? {
        shadow.extend(&elements);
    }
    Ok(shadow)
}
