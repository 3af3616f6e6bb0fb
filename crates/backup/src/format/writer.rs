//! Writes one file.

use prost::Message;

use super::frames::{Footer, Frames, Kind};
use super::header::{Header, RANDOM_BYTES};
use super::records::BLOCK_BYTES;
use super::{EncryptionKey, Entry, Manifest, Start};
use crate::Error;
use crate::target::Sink;

/// A file that is being written. If it is dropped, the target has nothing of it.
pub(crate) struct Writer {
    sink: Sink,
    frames: Frames,
    /// Of the full backup.
    name: String,
    /// The entries of the next block, encoded, and their size by [`ringfort_request::Change::bytes`].
    block: Vec<u8>,
    block_bytes: usize,
    block_kind: Kind,
    /// Frames that the sink does not have yet.
    out: Vec<u8>,
    written: u64,
}

impl Writer {
    pub(crate) fn new(
        sink: Sink,
        key: Option<&EncryptionKey>,
        start: &Start,
        random: [u8; RANDOM_BYTES],
    ) -> Result<Self, Error> {
        let header = Header::new(key, start.is_partial, random);
        let (mut frames, mut out) = (Frames::create(key, &header), header.encode());
        frames.seal(Kind::Start, &start.encode_to_vec(), &mut out)?;
        Ok(Self {
            sink,
            frames,
            name: start.name.clone(),
            block: Vec::new(),
            block_bytes: 0,
            block_kind: Kind::Block,
            out,
            written: 0,
        })
    }

    pub(crate) async fn add(&mut self, entry: &Entry) -> Result<(), Error> {
        // Ringfort 0.3.0 reads at most 4 MiB in a block with changes of job queues.
        if self.block_kind != Kind::Block && entry.change.bytes() > BLOCK_BYTES / 4 {
            self.end_block()?;
            self.flush().await?;
        }
        if entry.change.has_long_error() {
            let mut stored =
                Entry { whole_value: Some(entry.change.value.clone()), ..entry.clone() };
            stored.change.drop_long_error();
            prost::encoding::message::encode(1, &stored, &mut self.block);
        } else {
            prost::encoding::message::encode(1, entry, &mut self.block);
        }
        self.block_bytes += entry.change.bytes();
        if entry.change.is_cancellation() {
            self.block_kind = Kind::JobBlock;
        } else if entry.change.kind().is_of_queue() && matches!(self.block_kind, Kind::Block) {
            self.block_kind = Kind::QueueBlock;
        }
        if self.block_bytes >= BLOCK_BYTES {
            self.end_block()?;
            self.flush().await?;
        }
        Ok(())
    }

    /// Makes the file durable under its name, and returns its size.
    pub(crate) async fn finish(mut self, manifest: &Manifest) -> Result<u64, Error> {
        self.end_block()?;
        self.frames.seal(Kind::Manifest, &manifest.encode_to_vec(), &mut self.out)?;
        self.out.extend(Footer::of(&self.name, manifest).encode());
        self.flush().await?;
        self.sink.finish().await?;
        Ok(self.written)
    }

    fn end_block(&mut self) -> Result<(), Error> {
        if !self.block.is_empty() {
            self.frames.seal(self.block_kind, &self.block, &mut self.out)?;
        }
        self.block.clear();
        (self.block_bytes, self.block_kind) = (0, Kind::Block);
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Error> {
        self.written += self.out.len() as u64;
        self.sink.write(std::mem::take(&mut self.out)).await
    }
}

#[cfg(test)]
mod tests {
    use bytes::{Buf, Bytes};
    use ringfort_request::{Change, ChangeKind, Cut, JobFailure, ParkedState, ShardCut};

    use super::super::frames::{CHECKSUM_BYTES, FOOTER_BYTES, FRAME_HEAD_BYTES};
    use super::super::header::HEADER_BYTES;
    use super::super::records::Block;
    use super::*;
    use crate::{MemoryStore, Target};

    fn entry(kind: ChangeKind, value: Vec<u8>) -> Entry {
        let (kind, value) = (kind.into(), value.into());
        Entry { change: Change { kind, value, ..Change::default() }, ..Entry::default() }
    }

    fn dead_job(error: Option<&str>) -> Entry {
        let failure =
            error.map(|error| JobFailure { error: error.into(), ..JobFailure::default() });
        let state = ParkedState { is_dead: true, failure, ..ParkedState::default() };
        entry(ChangeKind::Parked, state.encode_to_vec())
    }

    /// Writes a file, and returns the kind and the content of each block.
    async fn blocks(entries: &[Entry]) -> Vec<(Kind, Bytes)> {
        let (store, path) = (MemoryStore::default(), std::path::Path::new("b.rfb"));
        let sink = Target::in_memory(&store).create(path, true).await.unwrap();
        let mut writer = Writer::new(sink, None, &Start::default(), [0; RANDOM_BYTES]).unwrap();
        for entry in entries {
            writer.add(entry).await.unwrap();
        }
        let cut = Cut { shards: vec![ShardCut::default()], ..Cut::default() };
        writer.finish(&Manifest { cut, ..Manifest::default() }).await.unwrap();
        let (mut file, mut all) = (store.remove(path).unwrap(), Vec::new());
        let mut frames = Frames::open(&file.split_to(HEADER_BYTES), &[]).ok().unwrap();
        while file.len() > FOOTER_BYTES {
            let len = FRAME_HEAD_BYTES + (&file[..]).get_u32_le() as usize + CHECKSUM_BYTES;
            all.push(frames.unseal(file.split_to(len).into()).unwrap());
        }
        all.retain(|(kind, _)| !matches!(kind, Kind::Start | Kind::Manifest));
        all
    }

    #[tokio::test]
    async fn a_large_value_shares_no_block_with_a_job_queue() {
        let large = entry(ChangeKind::Put, vec![0; 2 * BLOCK_BYTES]);
        let all = blocks(&[dead_job(None), large]).await;
        assert_eq!(Vec::from_iter(all.iter().map(|it| it.0)), [Kind::QueueBlock, Kind::Block]);
    }

    #[tokio::test]
    async fn version_0_3_0_finds_a_job_without_its_long_error() {
        let failed = [dead_job(Some(&"e".repeat(1024)))];
        let (kind, content) = blocks(&failed).await.remove(0);
        assert_eq!(kind, Kind::QueueBlock);
        assert_eq!(
            Block::decode(content.clone()).unwrap().entries[0].change,
            dead_job(None).change
        );
        assert_eq!(Block::decode_bounded(content).unwrap().entries, failed);
    }
}
