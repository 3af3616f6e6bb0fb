//! A path in a bucket of S3 (`docs/operate/backup-s3.md`).
//!
//! ```text
//!   Bucket, Upload, Download ──▶ Client ──▶ object_store ──▶ Transport ──▶ server
//!                                retries,   requests,        progress,
//!                                checksums, signatures,      typed failures,
//!                                conditions credentials      foreign names
//! ```

mod client;
mod download;
mod failure;
mod settings;
#[cfg(test)]
mod tests;
mod transport;
mod upload;
mod xml;

use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::list::{PaginatedListOptions, PaginatedListResult, PaginatedListStore};
use object_store::multipart::MultipartStore;
use object_store::path::Path as Location;
use object_store::{MultipartId, ObjectStore, ObjectStoreExt};
use tokio::task::JoinSet;

use super::stored::{Stored, Undeleted};
use crate::Error;
use client::Client;
pub(super) use download::Download;
use failure::Failure;
use settings::Settings;
pub(super) use upload::Upload;

const ABORT_TIME: Duration = Duration::from_secs(5);
/// S3's limit for one bulk delete.
const BULK_OBJECTS_MAX: usize = 1000;
/// Without bulk deletes, so many objects are deleted at a time.
const DELETES_MAX: usize = 16;

#[derive(Clone)]
pub(super) struct Bucket {
    client: Arc<Client>,
    name: String,
    root: Location,
    /// The removals of incomplete uploads.
    aborts: Arc<Mutex<JoinSet<()>>>,
}

impl Bucket {
    pub(super) fn open(name: &str, root: &str, instance_role: bool) -> Result<Self, Error> {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Settings::read(variables, instance_role)
            .and_then(|settings| Self::new(name, root, settings))
            .map_err(|why| Error::Usage(format!("s3://{name}/{root}: {why}")))
    }

    fn new(name: &str, root: &str, settings: Settings) -> Result<Self, String> {
        Ok(Self {
            client: Arc::new(Client::new(name, settings)?),
            name: name.into(),
            root: Location::parse(root).map_err(|error| error.to_string())?,
            aborts: Arc::default(),
        })
    }

    pub(super) fn retry_for(&self, retry_timeout: Duration) {
        self.client.retry_for(retry_timeout);
    }

    pub(super) fn url(&self, path: &Path) -> String {
        format!("s3://{}/{}", self.name, self.location(path))
    }

    pub(super) async fn size(&self, path: &Path) -> Result<Option<u64>, Error> {
        match self.head(path).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(failure) if failure.status() == Some(404) => Ok(None),
            Err(failure) => Err(self.failed(path, "read", &failure).await),
        }
    }

    pub(super) async fn range(&self, path: &Path, range: Range<u64>) -> Result<Bytes, Error> {
        let location = self.location(path);
        match self.client.retry(|| self.client.store.get_range(&location, range.clone())).await {
            Ok(bytes) => Ok(bytes),
            Err(failure) => Err(self.failed(path, "read", &failure).await),
        }
    }

    pub(super) async fn files(&self, directory: &Path) -> Result<Vec<Stored>, Error> {
        let (mut found, mut options) = (Vec::new(), PaginatedListOptions::default());
        loop {
            let page = self.client.retry(|| self.page(directory, options.clone())).await;
            let page = page.map_err(|failure| {
                let text = self.explain(directory, "listed", &failure);
                match failure.is_about_one_object() && directory != Path::new("") {
                    true => Error::File(text),
                    false => Error::Target(text),
                }
            })?;
            found.extend(page.result.objects.iter().filter_map(|object| {
                let path = directory.join(object.location.filename()?);
                Some(Stored { path, bytes: object.size })
            }));
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            if options.page_token.is_none() {
                return Ok(found);
            }
        }
    }

    pub(super) async fn delete(&self, all: &[Stored]) -> Result<(), Error> {
        let mut undeleted = Undeleted::default();
        for batch in all.chunks(BULK_OBJECTS_MAX) {
            let locations = Vec::from_iter(batch.iter().map(|file| Ok(self.location(&file.path))));
            let bulk = self.client.store.delete_stream(stream::iter(locations).boxed());
            let Err(error) = bulk.try_collect::<Vec<_>>().await else { continue };
            // Single deletes work on every server, are retried, and tell which objects are refused.
            tracing::debug!("objects are deleted one by one: {}", Failure::from(error));
            let mut results = stream::iter(batch)
                .map(async |file| (file, self.delete_one(&file.path).await))
                .buffered(DELETES_MAX);
            while let Some((file, result)) = results.next().await {
                let Err(failure) = result else { continue };
                undeleted.note(Err(self.failed(&file.path, "deleted", &failure).await))?;
                // Each further object could take the whole retry timeout too.
                if failure.is_transient() {
                    return undeleted.into_result();
                }
            }
        }
        undeleted.into_result()
    }

    pub(super) async fn settle(&self) {
        let aborts =
            std::mem::take(&mut *self.aborts.lock().unwrap_or_else(PoisonError::into_inner));
        aborts.join_all().await;
    }

    /// Removes the parts of an incomplete upload in the background.
    fn abort(&self, path: &Path, id: MultipartId) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (client, location, url) = (self.client.clone(), self.location(path), self.url(path));
        let abort = async move {
            let abort = client.retry(|| client.store.abort_multipart(&location, &id));
            match tokio::time::timeout(ABORT_TIME, abort).await {
                Ok(Ok(()) | Err(Failure::Refused { status: 404, .. })) => {}
                _ => {
                    tracing::warn!("the parts of the incomplete upload {url} remain in the bucket");
                }
            }
        };
        self.aborts.lock().unwrap_or_else(PoisonError::into_inner).spawn_on(abort, &runtime);
    }

    async fn head(&self, path: &Path) -> Result<u64, Failure> {
        let location = self.location(path);
        Ok(self.client.retry(|| self.client.store.head(&location)).await?.size)
    }

    async fn page(
        &self,
        directory: &Path,
        options: PaginatedListOptions,
    ) -> object_store::Result<PaginatedListResult> {
        let prefix = Some(format!("{}/", self.location(directory))).filter(|prefix| prefix != "/");
        let options = PaginatedListOptions { delimiter: Some("/".into()), ..options };
        self.client.store.list_paginated(prefix.as_deref(), options).await
    }

    async fn delete_one(&self, path: &Path) -> Result<(), Failure> {
        let location = self.location(path);
        match self.client.retry(|| self.client.store_without_bulk.delete(&location)).await {
            // Some servers report that the object is already gone.
            Err(failure) if failure.status() == Some(404) && failure.is_about_one_object() => {
                Ok(())
            }
            result => result,
        }
    }

    fn location(&self, path: &Path) -> Location {
        let joined = format!("{}/{}", self.root, path.display());
        // The root is valid, and the rest is a name of ours or was listed.
        Location::parse(&joined).unwrap_or_else(|_| joined.into())
    }

    /// Tells the fault of one object from an outage. A server that has lost an object's data answers 5xx for it, but still lists the bucket.
    async fn failed(&self, path: &Path, verb: &str, failure: &Failure) -> Error {
        let shortest = PaginatedListOptions { max_keys: Some(1), ..Default::default() };
        let is_one_object = failure.is_about_one_object()
            || matches!(failure.status(), Some(500 | 503))
                && self.page(Path::new(""), shortest).await.is_ok();
        let text = self.explain(path, verb, failure);
        if is_one_object { Error::File(text) } else { Error::Target(text) }
    }

    fn explain(&self, path: &Path, verb: &str, failure: &Failure) -> String {
        let remedy = match failure {
            Failure::Unanswered(_) if !self.client.has_answered() => Some(
                "Check AWS_ENDPOINT_URL and AWS_REGION, and set AWS_CA_BUNDLE if a private authority has signed the server's certificate",
            ),
            Failure::Unanswered(_) => Some("Check the server and the network, and try again"),
            _ => failure.remedy(),
        };
        let remedy = remedy.map_or_default(|remedy| format!(". {remedy}"));
        format!("{} cannot be {verb}: {failure}{remedy}", self.url(path))
    }
}
