//! Files in memory, for the simulator. They need no runtime, thread or clock, and every access can be delayed or made to fail.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;

use super::stored::{Stored, created_meanwhile};
use crate::Error;

/// What a target is about to do with a file or a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Begin a file.
    Create,
    /// Give a complete file its name.
    Commit,
    /// Read a file, its end or its size.
    Read,
    /// List a directory.
    List,
    /// Delete a file.
    Delete,
}

/// How an access fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The store does not answer, and nothing changes. The error is [`Error::Target`].
    Outage,
    /// The store refuses this one file, as if the file were archived or locked. The error is [`Error::File`].
    Refusal,
    /// A commit or a deletion takes effect, but its answer is lost. The error is [`Error::Target`].
    LostAnswer,
}

type Gate = dyn Fn(Access, &Path) -> LocalBoxFuture<'static, Option<Fault>>;

/// A directory in memory. Its clones have the same files.
#[derive(Clone, Default)]
pub struct MemoryStore {
    files: Rc<RefCell<BTreeMap<PathBuf, Bytes>>>,
    gate: Option<Rc<Gate>>,
}

impl MemoryStore {
    /// The same files, with a function that is awaited before each access and decides whether the access fails.
    #[must_use]
    pub fn with_faults<F: Future<Output = Option<Fault>> + 'static>(
        &self,
        gate: impl Fn(Access, &Path) -> F + 'static,
    ) -> Self {
        let gate: Rc<Gate> = Rc::new(move |access, path: &Path| gate(access, path).boxed_local());
        Self { files: Rc::clone(&self.files), gate: Some(gate) }
    }

    /// All complete files, by path.
    #[must_use]
    pub fn files(&self) -> BTreeMap<PathBuf, Bytes> {
        self.files.borrow().clone()
    }

    /// Adds or replaces a file, as another program would.
    pub fn insert(&self, path: PathBuf, content: Bytes) {
        self.files.borrow_mut().insert(path, content);
    }

    /// Removes a file, as another program would, and returns its content.
    pub fn remove(&self, path: &Path) -> Option<Bytes> {
        self.files.borrow_mut().remove(path)
    }

    pub(super) async fn create(&self, path: &Path) -> Result<MemorySink, Error> {
        self.access(Access::Create, path, || Ok(())).await?;
        Ok(MemorySink { store: self.clone(), path: path.into(), content: Vec::new() })
    }

    pub(super) fn read(&self, path: &Path) -> MemorySource {
        MemorySource { store: self.clone(), path: path.into(), rest: None }
    }

    pub(super) async fn get(&self, path: &Path) -> Result<Option<Bytes>, Error> {
        self.access(Access::Read, path, || Ok(self.files.borrow().get(path).cloned())).await
    }

    pub(super) async fn content(&self, path: &Path) -> Result<Bytes, Error> {
        let absent =
            || Error::File(format!("{} cannot be read: it does not exist", path.display()));
        self.get(path).await?.ok_or_else(absent)
    }

    pub(super) async fn list(&self, directory: &Path) -> Result<Vec<Stored>, Error> {
        self.access(Access::List, directory, || {
            let files = self.files.borrow();
            let inside = files.iter().filter(|(path, _)| path.parent() == Some(directory));
            Ok(inside
                .map(|(path, content)| Stored { path: path.clone(), bytes: content.len() as u64 })
                .collect())
        })
        .await
    }

    pub(super) async fn delete(&self, path: &Path) -> Result<(), Error> {
        self.access(Access::Delete, path, || Ok(self.remove(path))).await.map(drop)
    }

    async fn access<T>(
        &self,
        access: Access,
        path: &Path,
        effect: impl FnOnce() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let fault = match &self.gate {
            Some(gate) => gate(access, path).await,
            None => None,
        };
        let text = |why: &str| format!("{access:?} of {} fails: {why}", path.display());
        match fault {
            None => effect(),
            Some(Fault::Outage) => Err(Error::Target(text("the store does not answer"))),
            Some(Fault::Refusal) => Err(Error::File(text("the store refuses the file"))),
            Some(Fault::LostAnswer) => effect().and(Err(Error::Target(text("the answer is lost")))),
        }
    }
}

/// A file that appears when it is complete.
pub(crate) struct MemorySink {
    store: MemoryStore,
    path: PathBuf,
    content: Vec<u8>,
}

impl MemorySink {
    pub(super) fn write(&mut self, bytes: &[u8]) {
        self.content.extend_from_slice(bytes);
    }

    pub(super) async fn finish(self) -> Result<(), Error> {
        let Self { store, path, content } = self;
        let commit = || {
            if store.files.borrow().contains_key(&path) {
                return Err(created_meanwhile(&path.display().to_string()));
            }
            store.insert(path.clone(), content.into());
            Ok(())
        };
        store.access(Access::Commit, &path, commit).await
    }
}

/// Fetches its file at the first read.
pub(crate) struct MemorySource {
    store: MemoryStore,
    path: PathBuf,
    rest: Option<Bytes>,
}

impl MemorySource {
    pub(super) async fn read(&mut self, count: usize, out: &mut Vec<u8>) -> Result<(), Error> {
        let rest = match &mut self.rest {
            Some(rest) => rest,
            none => none.insert(self.store.content(&self.path).await?),
        };
        out.extend_from_slice(&rest.split_to(count.min(rest.len())));
        Ok(())
    }
}
