//! A path in a bucket of S3.

use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path as Location;
use object_store::{
    BackoffConfig, ClientConfigKey, MultipartUpload, ObjectStore, ObjectStoreExt, PutPayload,
    RetryConfig,
};
use tokio::task::JoinSet;

use super::Stored;
use crate::Error;

/// The size of the first parts, and of each read. An upload has at most 10,000 parts, so they double after each thousand.
const PART_BYTES: usize = 8 << 20;
const FIRST_RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const ABORT_TIME: Duration = Duration::from_secs(5);

/// A wrong address is reported soon. Once the server has answered, an outage is waited for.
struct Clients {
    builder: AmazonS3Builder,
    first: AmazonS3,
    retrying: OnceCell<AmazonS3>,
    retry_timeout: Cell<Duration>,
}

#[derive(Clone)]
pub(super) struct Bucket {
    clients: Rc<Clients>,
    name: String,
    root: Location,
    /// The removals of uploads that were given up.
    aborts: Rc<RefCell<JoinSet<()>>>,
}

impl Bucket {
    pub(super) fn open(name: &str, root: &str, instance_role: bool) -> Result<Self, Error> {
        let wrong =
            |why: &dyn std::fmt::Display| Error::Usage(format!("s3://{name}/{root}: {why}"));
        let builder = configured(
            std::env::vars_os().filter_map(|(name, value)| {
                Some((name.into_string().ok()?, value.into_string().ok()?))
            }),
            instance_role,
        );
        let builder = builder.map_err(|why| wrong(&why))?.with_bucket_name(name);
        let retry = RetryConfig {
            max_retries: 3,
            retry_timeout: FIRST_RETRY_TIMEOUT,
            ..RetryConfig::default()
        };
        let first = builder.clone().with_retry(retry).build().map_err(|error| wrong(&error))?;
        let root = Location::parse(root).map_err(|error| wrong(&error))?;
        let clients = Rc::new(Clients {
            builder,
            first,
            retrying: OnceCell::new(),
            retry_timeout: Cell::new(FIRST_RETRY_TIMEOUT),
        });
        Ok(Self { clients, name: name.into(), root, aborts: Rc::default() })
    }

    pub(super) fn retry_for(&self, retry_timeout: Duration) {
        self.clients.retry_timeout.set(retry_timeout);
    }

    /// Fails soon if the server cannot be reached. A user who may only put objects passes.
    pub(super) async fn probe(&self, path: &Path) -> Result<(), Error> {
        if self.clients.retrying.get().is_none() {
            match self.client().head(&self.location(path)).await {
                Err(error @ object_store::Error::Generic { .. }) => {
                    return Err(self.failed(path, "written", &error));
                }
                _ => self.note_answer(),
            }
        }
        Ok(())
    }

    fn client(&self) -> &AmazonS3 {
        self.clients.retrying.get().unwrap_or(&self.clients.first)
    }

    fn note_answer(&self) {
        let Clients { builder, first, retrying, retry_timeout } = &*self.clients;
        let backoff = BackoffConfig {
            init_backoff: Duration::from_millis(500),
            max_backoff: Duration::from_secs(5),
            base: 3.0,
        };
        let retry =
            RetryConfig { backoff, max_retries: usize::MAX, retry_timeout: retry_timeout.get() };
        // The same settings were built before.
        retrying.get_or_init(|| {
            builder.clone().with_retry(retry).build().unwrap_or_else(|_| first.clone())
        });
    }

    pub(super) fn url(&self, path: &Path) -> String {
        format!("s3://{}/{}", self.name, self.location(path))
    }

    pub(super) fn create(&self, path: &Path, is_new_name: bool) -> Upload {
        Upload {
            bucket: self.clone(),
            path: path.into(),
            is_new_name,
            buffer: Vec::new(),
            parts: 0,
            upload: None,
            sending: JoinSet::new(),
        }
    }

    pub(super) fn read(&self, file: &Stored) -> Download {
        Download {
            bucket: self.clone(),
            file: file.clone(),
            asked: 0,
            part: Bytes::new(),
            next: JoinSet::new(),
        }
    }

    pub(super) async fn size(&self, path: &Path) -> Result<Option<u64>, Error> {
        match self.client().head(&self.location(path)).await {
            Ok(object) => {
                self.note_answer();
                Ok(Some(object.size))
            }
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failed(path, "read", &error)),
        }
    }

    pub(super) async fn range(&self, path: &Path, range: Range<u64>) -> Result<Bytes, Error> {
        self.client()
            .get_range(&self.location(path), range)
            .await
            .map_err(|error| self.failed(path, "read", &error))
    }

    pub(super) async fn files(&self, directory: &Path) -> Result<Vec<Stored>, Error> {
        let listed = self.client().list_with_delimiter(Some(&self.location(directory))).await;
        let objects = listed.map_err(|error| self.failed(directory, "listed", &error))?.objects;
        self.note_answer();
        let stored = objects.iter().filter_map(|object| {
            Some(Stored { path: directory.join(object.location.filename()?), bytes: object.size })
        });
        Ok(stored.collect())
    }

    pub(super) async fn delete(&self, all: &[Stored]) -> Result<(), Error> {
        let locations = Vec::from_iter(all.iter().map(|file| Ok(self.location(&file.path))));
        let deleted = self
            .client()
            .delete_stream(stream::iter(locations).boxed())
            .try_for_each(async |_| Ok(()));
        deleted.await.map_err(|error| self.failed(Path::new(""), "cleaned up", &error))
    }

    pub(super) async fn settle(&self) {
        self.aborts.take().join_all().await;
    }

    fn location(&self, path: &Path) -> Location {
        let joined = format!("{}/{}", self.root, path.display());
        // The root is valid, and the rest is a name of ours or was listed.
        Location::parse(&joined).unwrap_or_else(|_| joined.into())
    }

    fn failed(&self, path: &Path, verb: &str, error: &(dyn std::error::Error + 'static)) -> Error {
        let text = error.to_string();
        let element =
            |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
        let cause = std::iter::successors(Some(error), |error| error.source())
            .last()
            .map(ToString::to_string);
        let why = match (element("Code"), cause) {
            (Some(code), _) => {
                format!("the server answers {code}: {}", element("Message").unwrap_or_default())
            }
            (None, Some(cause)) if !text.contains(&cause) => format!("{text}: {cause}"),
            (None, _) => text.clone(),
        };
        let why: String = why.chars().filter(|char| !char.is_control()).take(600).collect();
        Error::Target(format!("{} cannot be {verb}: {why}", self.url(path)))
    }
}

/// Reads the `AWS_` variables. Without credentials, the library would ask the metadata service of a cloud.
fn configured(
    variables: impl Iterator<Item = (String, String)>,
    instance_role: bool,
) -> Result<AmazonS3Builder, &'static str> {
    use AmazonS3ConfigKey as Key;
    let timeout = Key::Client(ClientConfigKey::Timeout);
    let mut builder = AmazonS3Builder::new().with_config(timeout, "45s");
    for (name, value) in
        variables.filter(|(name, value)| name.starts_with("AWS_") && !value.trim().is_empty())
    {
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            // The library panics if it cannot make a header of it.
            if value.trim().contains(char::is_control) {
                return Err("an AWS_ variable has a control character");
            }
            builder = builder.with_config(key, value.trim());
        }
    }
    let has = |key| builder.get_config_value(&key).is_some();
    let has_credentials = has(Key::AccessKeyId) && has(Key::SecretAccessKey)
        || has(Key::WebIdentityTokenFile) && has(Key::RoleArn)
        || has(Key::ContainerCredentialsRelativeUri)
        || has(Key::ContainerCredentialsFullUri) && has(Key::ContainerAuthorizationTokenFile);
    if !has_credentials && !instance_role {
        return Err(
            "there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or allow the machine's role with --instance-role or backup.instance_role",
        );
    }
    let endpoint = builder
        .get_config_value(&Key::S3Endpoint)
        .or_else(|| builder.get_config_value(&Key::Endpoint));
    let is_name = |region: String| {
        region.chars().all(|char| char.is_ascii_alphanumeric() || "_-".contains(char))
    };
    if !builder.get_config_value(&Key::Region).is_none_or(is_name) {
        return Err("AWS_REGION has other characters than letters, digits and hyphens");
    }
    let Some(endpoint) = endpoint else { return Ok(builder) };
    // The library panics on others, and its errors would show a password.
    let is_plain =
        endpoint.chars().all(|char| char.is_ascii_alphanumeric() || ":/._-[]".contains(char))
            && endpoint.contains("://");
    match url::Url::parse(&endpoint).ok().filter(|_| is_plain).as_ref().map(url::Url::scheme) {
        Some("https") => Ok(builder),
        Some("http") => Ok(builder.with_allow_http(true)),
        _ => Err(
            "AWS_ENDPOINT_URL is not a URL such as https://host:9000, without a user or a password",
        ),
    }
}

/// An object that appears when it is complete. One part is sent while the next one fills.
pub(crate) struct Upload {
    bucket: Bucket,
    path: Box<Path>,
    is_new_name: bool,
    buffer: Vec<u8>,
    parts: usize,
    upload: Option<Box<dyn MultipartUpload>>,
    sending: JoinSet<object_store::Result<()>>,
}

impl Upload {
    pub(super) async fn write(&mut self, bytes: Vec<u8>) -> Result<(), Error> {
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            // Some servers require equal parts.
            let part_bytes = PART_BYTES << (self.parts / 1000);
            if self.buffer.len() == part_bytes {
                self.send().await.map_err(|error| self.failed(&*error))?;
                continue;
            }
            let (now, later) = rest.split_at(rest.len().min(part_bytes - self.buffer.len()));
            self.buffer.extend_from_slice(now);
            rest = later;
        }
        Ok(())
    }

    pub(super) async fn finish(mut self) -> Result<(), Error> {
        if !self.is_new_name && self.bucket.size(&self.path).await?.is_some() {
            return Err(Error::Target(format!(
                "{} was created by another process meanwhile",
                self.bucket.url(&self.path)
            )));
        }
        self.complete().await.map_err(|error| self.failed(&*error))
    }

    async fn complete(&mut self) -> Result<(), Box<dyn std::error::Error>> {
        if self.upload.is_none() {
            let payload = PutPayload::from(std::mem::take(&mut self.buffer));
            self.bucket.client().put(&self.bucket.location(&self.path), payload).await?;
            return Ok(());
        }
        self.send().await?;
        self.sending.join_next().await.transpose()?.transpose()?;
        if let Some(upload) = &mut self.upload {
            upload.complete().await?;
        }
        self.upload = None;
        Ok(())
    }

    async fn send(&mut self) -> Result<(), Box<dyn std::error::Error>> {
        self.sending.join_next().await.transpose()?.transpose()?;
        let upload = match &mut self.upload {
            Some(upload) => upload,
            none => none.insert(
                self.bucket.client().put_multipart(&self.bucket.location(&self.path)).await?,
            ),
        };
        self.sending.spawn(upload.put_part(std::mem::take(&mut self.buffer).into()));
        self.parts += 1;
        Ok(())
    }

    fn failed(&self, error: &(dyn std::error::Error + 'static)) -> Error {
        self.bucket.failed(&self.path, "written", error)
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let (Some(mut upload), Ok(runtime)) =
            (self.upload.take(), tokio::runtime::Handle::try_current())
        else {
            return;
        };
        let url = self.bucket.url(&self.path);
        let abort = async move {
            if !matches!(tokio::time::timeout(ABORT_TIME, upload.abort()).await, Ok(Ok(()))) {
                tracing::warn!("the parts of the incomplete upload {url} remain in the bucket");
            }
        };
        self.bucket.aborts.borrow_mut().spawn_on(abort, &runtime);
    }
}

/// Reads an object in ranges, one ahead.
pub(crate) struct Download {
    bucket: Bucket,
    file: Stored,
    asked: u64,
    part: Bytes,
    next: JoinSet<object_store::Result<Bytes>>,
}

impl Download {
    pub(super) async fn read(&mut self, mut count: usize, out: &mut Vec<u8>) -> Result<(), Error> {
        out.reserve_exact(count);
        while count > 0 {
            if self.part.is_empty() {
                self.ask();
                let Some(part) = self.next.join_next().await else { break };
                let failed = |error: &(dyn std::error::Error + 'static)| {
                    self.bucket.failed(&self.file.path, "read", error)
                };
                self.part =
                    part.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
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
            let (client, location) =
                (self.bucket.client().clone(), self.bucket.location(&self.file.path));
            self.asked = range.end;
            self.next.spawn(async move { client.get_range(&location, range).await });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nothing is built from the result, so nothing is asked.
    fn is_accepted(variables: &[(&str, &str)], instance_role: bool) -> bool {
        configured(
            variables.iter().map(|(name, value)| (format!("AWS_{name}"), (*value).into())),
            instance_role,
        )
        .is_ok()
    }

    #[test]
    fn the_machine_s_role_is_used_only_on_request() {
        let keys = [("ACCESS_KEY_ID", "a"), ("SECRET_ACCESS_KEY", "b\r\n")];
        assert!(is_accepted(&keys, false) && is_accepted(&[], true));
        for lacking in
            [&[][..], &keys[..1], &[keys[0], ("SECRET_ACCESS_KEY", " ")], &[("ROLE_ARN", "r")]]
        {
            assert!(!is_accepted(lacking, false), "{lacking:?}");
        }
        for (url, is_valid) in [
            ("http://127.0.0.1:9000/", true),
            ("127.0.0.1:9000", false),
            ("http://a b", false),
            ("https://", false),
            ("http://a:90000", false),
            ("http://u:p@a", false),
        ] {
            assert_eq!(
                is_accepted(&[keys[0], keys[1], ("ENDPOINT_URL", url)], false),
                is_valid,
                "{url}"
            );
        }
    }
}
