//! `WATCH`: the state of keys for a connection, and whether that state has changed when the `MULTI` block runs.

use bytes::Bytes;
use ringfort_request::redis::{Ending, Watched, WatchedKeys};
use ringfort_types::Version;

use super::Db;
use crate::error::Result;
use crate::stream_changes;

impl Db<'_> {
    /// Returns the state of keys to the connection. It ignores the buffer, whose writes count as later changes.
    pub(crate) fn watch(&mut self, names: &[Bytes]) -> Result<()> {
        let watched = |name: &Bytes| {
            self.select_name(name, false)?;
            let (version, is_stream) = self.stored_version()?;
            if version == Version::ABSENT {
                self.store.watch(&self.key);
            }
            // Other databases raise the revision while a long program pauses.
            let revision = self.store.revision().0;
            let fingerprint =
                if is_stream { stream_changes::of_entries(self, name)? } else { None };
            Ok(Watched { name: name.clone(), version: version.0, revision, fingerprint })
        };
        let keys = names.iter().map(watched).collect::<Result<_>>()?;
        self.running.ending = Some(Ending::Watched(WatchedKeys { keys }).into());
        Ok(())
    }

    /// Whether a key has been written, removed or has expired since its `WATCH`.
    pub(crate) fn has_changed(&mut self, watched: &Watched) -> Result<bool> {
        if watched.fingerprint.is_some() {
            return Ok(stream_changes::of_entries(self, &watched.name)? != watched.fingerprint);
        }
        self.select_name(&watched.name, false)?;
        if self.buffer.get(&self.key).is_some() {
            return Ok(true);
        }
        let (version, revision) = (self.stored_version()?.0, Version(watched.revision));
        Ok(version.0 != watched.version
            || version == Version::ABSENT && self.store.has_existed_since(&self.key, revision)?)
    }
}
