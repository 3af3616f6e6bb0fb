//! Writes one object, with one request or as a multipart upload.
//!
//! The request that makes the object appear is conditional. If its answer is lost, the retry finds an object under the name, or no longer finds
//! the upload. The size and the end of that object then show whose it is: every file ends with the random name of its backup. Unlike ETags
//! and metadata, the content is the same on every server and with every kind of encryption.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use object_store::aws::AmazonS3;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path as Location;
use object_store::{MultipartId, ObjectStoreExt};
use tokio::task::JoinSet;

use super::Bucket;
use super::client::Write;
use super::failure::{Failure, describe};
use super::transport::PART_BYTES;
use crate::Error;
use crate::target::stored::created_meanwhile;

/// So much of the end of an object is compared.
const END_BYTES: usize = 4096;

/// An object that appears when it is complete. One part is sent while the next one fills.
pub(crate) struct Upload {
    bucket: Bucket,
    path: PathBuf,
    /// The name is random, so no other process writes it.
    is_new_name: bool,
    buffer: Vec<u8>,
    /// The size and the last bytes of all that was written.
    bytes: u64,
    end: Vec<u8>,
    multipart: Option<MultipartId>,
    /// The parts that the server has. One more may be in `sending`.
    parts: Vec<PartId>,
    sending: JoinSet<Result<PartId, Failure>>,
}

impl Upload {
    /// Fails soon if the server cannot be reached. A user who may only put objects passes.
    pub(in crate::target) async fn begin(
        bucket: &Bucket,
        path: &Path,
        is_new_name: bool,
    ) -> Result<Self, Error> {
        if !bucket.client.has_answered()
            && let Err(failure) = bucket.head(path).await
            && !matches!(failure.status(), Some(401 | 403 | 404))
        {
            return Err(Error::Target(bucket.explain(path, "written", &failure)));
        }
        Ok(Self {
            bucket: bucket.clone(),
            path: path.into(),
            is_new_name,
            buffer: Vec::new(),
            bytes: 0,
            end: Vec::new(),
            multipart: None,
            parts: Vec::new(),
            sending: JoinSet::new(),
        })
    }

    pub(crate) async fn write(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        self.bytes += bytes.len() as u64;
        self.end.extend_from_slice(&bytes[bytes.len().saturating_sub(END_BYTES)..]);
        self.end.drain(..self.end.len().saturating_sub(END_BYTES));
        while !bytes.is_empty() {
            // Some servers require equal parts.
            let part_bytes = PART_BYTES << ((self.parts.len() + self.sending.len()) / 1000);
            if self.buffer.len() == part_bytes {
                self.send_part().await.map_err(|failure| self.failed(&failure))?;
                continue;
            }
            let (now, later) = bytes.split_at(bytes.len().min(part_bytes - self.buffer.len()));
            self.buffer.extend_from_slice(now);
            bytes = later;
        }
        Ok(())
    }

    pub(crate) async fn finish(mut self) -> Result<(), Error> {
        if self.multipart.is_some() {
            self.send_part().await.map_err(|failure| self.failed(&failure))?;
            self.await_part().await.map_err(|failure| self.failed(&failure))?;
        }
        // Some servers refuse or ignore the condition.
        if !self.is_new_name && self.bucket.size(&self.path).await?.is_some() {
            return Err(created_meanwhile(&self.bucket.url(&self.path)));
        }
        match self.commit().await {
            Err(failure) if failure.is_transient() => return Err(self.failed(&failure)),
            Err(refusal) => self.accept_own_object(&refusal).await?,
            Ok(()) => {}
        }
        self.multipart = None;
        Ok(())
    }

    async fn send_part(&mut self) -> Result<(), Failure> {
        self.await_part().await?;
        let (client, location) = (self.bucket.client.clone(), self.location());
        let id = match &mut self.multipart {
            Some(id) => id.clone(),
            none => none
                .insert(client.retry(|| client.store.create_multipart(&location)).await?)
                .clone(),
        };
        let (index, content) = (self.parts.len(), Bytes::from(std::mem::take(&mut self.buffer)));
        self.sending.spawn(async move {
            let (location, id, content) = (&location, &id, &content);
            let put = |store: AmazonS3| async move {
                store.put_part(location, id, index, content.clone().into()).await
            };
            client.write(Write::Part, content, put).await
        });
        Ok(())
    }

    async fn await_part(&mut self) -> Result<(), Failure> {
        if let Some(sent) = self.sending.join_next().await {
            self.parts.push(sent.map_err(|error| Failure::Unusable(describe(&error)))??);
        }
        Ok(())
    }

    /// Makes the object appear.
    async fn commit(&mut self) -> Result<(), Failure> {
        let content = &Bytes::from(std::mem::take(&mut self.buffer));
        let (client, location, parts) = (&self.bucket.client, &self.location(), &self.parts);
        let stored = match &self.multipart {
            None => {
                let put = |store: AmazonS3| async move {
                    store.put(location, content.clone().into()).await
                };
                client.write(Write::Object, content, put).await
            }
            Some(id) => {
                let complete = |store: AmazonS3| async move {
                    store.complete_multipart(location, id, parts.clone()).await
                };
                client.write(Write::Completion, &[], complete).await
            }
        };
        stored.map(drop)
    }

    /// Succeeds if the commit was refused only because an earlier attempt had taken effect.
    async fn accept_own_object(&self, refusal: &Failure) -> Result<(), Error> {
        let exists = matches!(refusal.status(), Some(304 | 412));
        match self.is_own_object().await {
            Ok(true) => Ok(()),
            Ok(false) => Err(created_meanwhile(&self.bucket.url(&self.path))),
            // This user may only put objects, and nobody else knows the name.
            Err(failure) if exists && self.is_new_name && failure.status() == Some(403) => Ok(()),
            Err(failure) if exists || failure.is_transient() => Err(Error::Target(format!(
                "{} may not have been written: {refusal}. The object under that name cannot be checked: {failure}",
                self.bucket.url(&self.path)
            ))),
            Err(_) => Err(self.failed(refusal)),
        }
    }

    async fn is_own_object(&self) -> Result<bool, Failure> {
        let (client, location) = (&self.bucket.client, self.location());
        if client.retry(|| client.store.head(&location)).await?.size != self.bytes {
            return Ok(false);
        }
        let end = self.bytes - self.end.len() as u64..self.bytes;
        Ok(client.retry(|| client.store.get_range(&location, end.clone())).await? == self.end)
    }

    fn location(&self) -> Location {
        self.bucket.location(&self.path)
    }

    fn failed(&self, failure: &Failure) -> Error {
        Error::Target(self.bucket.explain(&self.path, "written", failure))
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(id) = self.multipart.take() {
            self.bucket.abort(&self.path, id);
        }
    }
}
