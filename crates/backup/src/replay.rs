//! Reads the files of a restore point in order, and checks that they belong together.

use bytes::Bytes;

use crate::format::{Entry, Manifest, Reader, Start};
use crate::{EncryptionKey, Error, Event, Observer, Phase, Point, Target, format_time, repository};

/// A restore point whose files are complete and sound.
#[derive(Clone, Debug)]
pub struct Verified {
    /// The name of its full backup.
    pub name: String,
    pub cluster_id: String,
    /// Its label.
    pub unix_ms: u64,
    /// The number of keys.
    pub keys: u64,
    /// The size of its files.
    pub bytes: u64,
    /// The prefix that it lacks, because a restore had closed that range.
    pub incomplete: Option<Bytes>,
    pub(crate) manifest: Manifest,
    /// Of each file.
    pub(crate) ids: Vec<u64>,
}

/// Reads all files of a point.
///
/// # Errors
/// A file is damaged, truncated, missing or unreadable, or the key is wrong.
pub async fn verify(
    target: &Target,
    point: &Point,
    key: Option<&EncryptionKey>,
    observer: Observer<'_>,
) -> Result<Verified, Error> {
    let mut replay = Replay::new(target, point, key, (observer, Phase::Verify));
    while replay.next().await?.is_some() {}
    replay.finish()
}

pub(crate) struct Replay<'a> {
    target: &'a Target,
    point: &'a Point,
    key: Option<&'a EncryptionKey>,
    observer: Observer<'a>,
    reader: Option<Reader>,
    /// Of the last file that was read completely.
    last: Option<(Start, Manifest)>,
    /// Of the files that were opened.
    pub(crate) ids: Vec<u64>,
    bytes: u64,
}

impl<'a> Replay<'a> {
    pub(crate) fn new(
        target: &'a Target,
        point: &'a Point,
        key: Option<&'a EncryptionKey>,
        (observer, phase): (Observer<'a>, Phase),
    ) -> Self {
        let total = point.files.iter().map(|file| file.bytes).sum();
        observer(Event::Began(phase, Some(total).filter(|total| *total > 0)));
        Self { target, point, key, observer, reader: None, last: None, ids: Vec::new(), bytes: 0 }
    }

    /// The entries of the next block. `None`: all files are read.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Entry>>, Error> {
        self.read().await.map_err(|error| match (error, &self.last) {
            (Error::Damaged(why), Some((_, last))) => Error::Damaged(format!(
                "{why}. The last sound point before it is --at {}",
                format_time(last.unix_ms)
            )),
            (error, _) => error,
        })
    }

    pub(crate) fn finish(self) -> Result<Verified, Error> {
        let (start, manifest) =
            self.last.ok_or_else(|| Error::Damaged("there is no file".into()))?;
        Ok(Verified {
            name: start.name,
            cluster_id: start.origin.cluster_id,
            unix_ms: manifest.unix_ms,
            keys: manifest.keys(),
            bytes: self.bytes,
            incomplete: manifest.incomplete().cloned(),
            manifest,
            ids: self.ids,
        })
    }

    async fn read(&mut self) -> Result<Option<Vec<Entry>>, Error> {
        loop {
            let (mut reader, before) = match self.reader.take() {
                Some(reader) => {
                    let before = reader.offset;
                    (reader, before)
                }
                None if self.ids.len() == self.point.files.len() => return Ok(None),
                None => (self.open().await?, 0),
            };
            let entries = reader.next().await?;
            self.bytes += reader.offset - before;
            (self.observer)(Event::Advanced(reader.offset - before));
            match reader.manifest.take() {
                Some(manifest) => self.last = Some((reader.start, manifest)),
                None => {
                    self.reader = Some(reader);
                    return Ok(entries);
                }
            }
        }
    }

    async fn open(&mut self) -> Result<Reader, Error> {
        let reader =
            Reader::open(self.target.read(&self.point.files[self.ids.len()])?, self.key).await?;
        let (name, start) = (reader.name(), &reader.start);
        let problem = match &self.last {
            None if start.sequence > 0 => {
                format!("{name} has only changes: name the directory of its full backup")
            }
            Some((last, _)) if *start != (Start { sequence: start.sequence, ..last.clone() }) => {
                format!("{name} belongs to another backup")
            }
            Some((last, _)) if start.sequence != last.sequence + 1 => {
                format!(
                    "{} is missing",
                    self.target.name_of(&repository::path_of(&last.name, last.sequence + 1))
                )
            }
            _ => {
                self.ids.push(reader.id());
                return Ok(reader);
            }
        };
        Err(Error::Damaged(problem))
    }
}
