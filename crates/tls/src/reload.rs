//! A value that is made from several files, and replaced as a whole when they change.
//!
//! Contents are compared, not times or inodes, so it does not matter how files are replaced: in place, by renaming, or by swapping a
//! symbolic link. A change counts when two polls in a row see the same contents, because a part of a file can be valid by itself.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use crate::files;
use crate::setting::{FileSetting, SettingError};

/// Refused files are tried again after this many polls: a certificate can become valid with time alone.
const RETRY_POLLS: u32 = 10;

/// A hash of each file's content. `None`: the file cannot be read.
type Contents = Vec<Option<u64>>;

/// A value that follows its files. Shared by all threads; readers never wait for a file.
pub struct Reloadable<T, E> {
    files: Vec<FileSetting>,
    load: Box<dyn Fn() -> Result<T, E> + Send + Sync>,
    hasher: RandomState,
    current: watch::Sender<Arc<T>>,
    /// Why the files differ from the value in use.
    failure: Mutex<Option<String>>,
    /// Locked for a whole reload, so that an older one cannot overwrite a newer one.
    history: Mutex<History>,
}

#[derive(Default)]
struct History {
    in_use: Contents,
    polled: Contents,
    refused: Option<Contents>,
    polls_since_attempt: u32,
}

impl<T, E> fmt::Debug for Reloadable<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloadable").field("files", &self.files).finish_non_exhaustive()
    }
}

impl<T, E: From<SettingError> + fmt::Display> Reloadable<T, E> {
    /// Makes the first value. `load` reads only these files.
    ///
    /// # Errors
    /// `load` fails.
    pub fn new(
        files: Vec<FileSetting>,
        load: impl Fn() -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<Self, E> {
        let hasher = RandomState::new();
        // Taken first: polls notice a change during the load.
        let in_use = contents(&files, &hasher);
        let current = watch::Sender::new(Arc::new(load()?));
        let history = Mutex::new(History { in_use, ..History::default() });
        Ok(Self {
            files,
            load: Box::new(load),
            hasher,
            current,
            failure: Mutex::default(),
            history,
        })
    }

    /// The value in use.
    #[must_use]
    pub fn current(&self) -> Arc<T> {
        Arc::clone(&self.current.borrow())
    }

    /// Follows the value in use.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<T>> {
        self.current.subscribe()
    }

    /// Why the present files are not in use, if they were refused.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        lock(&self.failure).clone()
    }

    /// Reads the files now, changed or not. Blocks.
    ///
    /// # Errors
    /// The files cannot be used. The value in use stays.
    pub fn reload(&self) -> Result<(), E> {
        let mut history = lock(&self.history);
        self.replace(&mut history, contents(&self.files, &self.hasher))
    }

    /// Looks for a change, and returns whether the value was replaced. Call it at an interval. Blocks.
    ///
    /// # Errors
    /// The changed files cannot be used. The value in use stays. The same contents cause only one error.
    pub fn poll(&self) -> Result<bool, E> {
        let mut history = lock(&self.history);
        let found = contents(&self.files, &self.hasher);
        let is_stable = std::mem::replace(&mut history.polled, found.clone()) == found;
        if found == history.in_use {
            history.refused = None;
            *lock(&self.failure) = None;
            return Ok(false);
        }
        if history.refused.as_ref() == Some(&found) {
            history.polls_since_attempt += 1;
            let is_due = history.polls_since_attempt >= RETRY_POLLS;
            // The error was returned before, and `failure` has it.
            return Ok(is_due && self.replace(&mut history, found).is_ok());
        }
        if is_stable {
            self.replace(&mut history, found)?;
        }
        Ok(is_stable)
    }

    fn replace(&self, history: &mut History, found: Contents) -> Result<(), E> {
        let loaded = self.load_unchanged(&found);
        *lock(&self.failure) = loaded.as_ref().err().map(ToString::to_string);
        history.refused = loaded.is_err().then(|| found.clone());
        history.polls_since_attempt = 0;
        self.current.send_replace(Arc::new(loaded?));
        history.in_use = found;
        Ok(())
    }

    /// Fails if the value may be a mix of old and new files.
    fn load_unchanged(&self, before: &Contents) -> Result<T, E> {
        let value = (self.load)()?;
        let after = contents(&self.files, &self.hasher);
        match before.iter().zip(&after).position(|(before, after)| before != after) {
            Some(index) => Err(self.files[index].unusable("it changed while it was read").into()),
            None => Ok(value),
        }
    }
}

fn contents(all: &[FileSetting], hasher: &RandomState) -> Contents {
    // The load reports why a file cannot be read.
    all.iter().map(|file| Some(hasher.hash_one(file.read(files::read).ok()?))).collect()
}

/// The fields are changed by single assignments, so they are valid even after a panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn a_change_counts_when_it_is_stable_and_a_refusal_is_reported_once() {
        static IS_VALID: AtomicBool = AtomicBool::new(true);
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let file = FileSetting::new("file", &path);
        let value =
            Reloadable::new(vec![file.clone()], move || match IS_VALID.load(Ordering::Relaxed) {
                true => file.read(files::read),
                false => Err(file.unusable("not yet")),
            });
        let value = value.unwrap();
        for content in ["ha", "half"] {
            std::fs::write(&path, content).unwrap();
            assert!(!value.poll().unwrap());
        }
        assert!(value.poll().unwrap());
        assert!(!value.poll().unwrap());

        IS_VALID.store(false, Ordering::Relaxed);
        std::fs::write(&path, "early").unwrap();
        assert_eq!((0..3 * RETRY_POLLS).filter(|_| value.poll().is_err()).count(), 1);
        assert_eq!(*value.current(), b"half");
        assert!(value.failure().unwrap().ends_with("not yet"));

        IS_VALID.store(true, Ordering::Relaxed);
        assert!((0..RETRY_POLLS).any(|_| value.poll().unwrap()));
        assert_eq!((&value.current()[..], value.failure()), (&b"early"[..], None));
    }
}
