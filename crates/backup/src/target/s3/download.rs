//! Reads one object.

use bytes::{Buf, Bytes};
use tokio::task::JoinSet;

use super::Bucket;
use super::transport::PART_BYTES;
use crate::Error;
use crate::target::stored::Stored;

/// Reads an object in ranges, one ahead. A small object takes one request.
pub(crate) struct Download {
    bucket: Bucket,
    file: Stored,
    asked: u64,
    part: Bytes,
    next: JoinSet<Result<Bytes, Error>>,
}

impl Download {
    pub(in crate::target) fn new(bucket: Bucket, file: Stored) -> Self {
        Self { bucket, file, asked: 0, part: Bytes::new(), next: JoinSet::new() }
    }

    pub(crate) async fn read(&mut self, mut count: usize, out: &mut Vec<u8>) -> Result<(), Error> {
        out.reserve_exact(count);
        while count > 0 {
            if self.part.is_empty() {
                self.ask();
                let Some(part) = self.next.join_next().await else { break };
                self.part = part.map_err(|error| {
                    let url = self.bucket.url(&self.file.path);
                    Error::Target(format!("{url} cannot be read: {error}"))
                })??;
                self.ask();
            }
            let taken = count.min(self.part.len());
            out.extend_from_slice(&self.part[..taken]);
            self.part.advance(taken);
            count -= taken;
        }
        Ok(())
    }

    fn ask(&mut self) {
        let range = self.asked..self.file.bytes.min(self.asked + PART_BYTES as u64);
        if self.next.is_empty() && !range.is_empty() {
            let (bucket, path) = (self.bucket.clone(), self.file.path.clone());
            self.asked = range.end;
            self.next.spawn(async move { bucket.range(&path, range).await });
        }
    }
}
