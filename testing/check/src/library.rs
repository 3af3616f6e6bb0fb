//! Checks which version of a Redis library each call of a function has run.
//!
//! A load without a reply can take effect at any later time, even after the next load. So a version counts as replaced only by a load that was
//! sent when the version was already known to be stored. All times are from one clock, in any unit.

use std::collections::BTreeMap;

use crate::{Breach, Guarantee};

/// The loads of one library. Version 0 stands for the time before the first load.
#[derive(Clone, Debug)]
pub struct Library(BTreeMap<u64, Load>);

#[derive(Clone, Copy, Debug)]
struct Load {
    sent: u64,
    /// When a reply first showed that the version had been stored.
    known: Option<u64>,
}

impl Default for Library {
    fn default() -> Self {
        Self([(0, Load { sent: 0, known: Some(0) })].into())
    }
}

impl Library {
    /// A load is about to be sent. Its version has to be higher than all earlier versions.
    pub fn begin_load(&mut self, version: u64, sent: u64) {
        self.0.insert(version, Load { sent, known: None });
    }

    /// A load has been acknowledged.
    pub fn handle_loaded(&mut self, version: u64, returned: u64) {
        self.0.entry(version).and_modify(|load| _ = load.known.get_or_insert(returned));
    }

    /// A load has got an error.
    ///
    /// # Errors
    /// A call has run that version.
    pub fn handle_refused(&mut self, version: u64) -> Result<(), Breach> {
        if self.0.remove(&version).is_some_and(|load| load.known.is_some()) {
            Guarantee::NewestLibrary.broken(format!("the refused version {version} has run"))?;
        }
        Ok(())
    }

    /// A call has run this version.
    ///
    /// # Errors
    /// The version was refused, was never sent, or had been replaced when the call was sent.
    pub fn handle_call(&mut self, version: u64, sent: u64, returned: u64) -> Result<(), Breach> {
        let Some(load) = self.0.get_mut(&version) else {
            return Guarantee::NewestLibrary
                .broken(format!("no load has stored version {version}"));
        };
        let known = *load.known.get_or_insert(returned);
        let replaces = |load: &Load| load.sent > known && load.known.is_some_and(|it| it < sent);
        match self.0.range(version + 1..).find(|(_, load)| replaces(load)) {
            Some((newer, load)) => Guarantee::NewestLibrary.broken(format!(
                "a call at {sent} has run version {version} after {newer}: {load:?}"
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_version_that_may_still_be_stored_passes() {
        let mut library = Library::default();
        (1..=4).for_each(|version| library.begin_load(version, 10 * version));
        library.handle_loaded(1, 15);
        library.handle_loaded(3, 35);
        library.handle_refused(4).unwrap();
        let passes = |version, sent| library.clone().handle_call(version, sent, 50).is_ok();
        assert_eq!([0, 1, 2, 3, 4].map(|it| passes(it, 12)), [true, true, true, true, false]);
        // The load of version 2 is in doubt.
        assert_eq!([0, 1, 2, 3, 4].map(|it| passes(it, 45)), [false, false, true, true, false]);
        library.handle_call(2, 21, 25).unwrap();
        assert!(library.handle_call(1, 26, 50).is_err(), "another call has run version 2");
        assert!(library.handle_call(2, 45, 50).is_err(), "version 2 was stored before version 3");
        assert!(library.handle_refused(2).is_err());
    }
}
