//! Turns the version of a key into the approximate time of its write.

use std::time::Duration;

use ringfort_types::{Monotonic, Version};

/// Older samples lie further apart, so the error of an age is a small part of that age.
const SAMPLES_MAX: usize = 192;
/// Writes that follow each other this closely share a sample.
const RESOLUTION: Duration = Duration::from_millis(5);

/// Samples of the shard's revision, each with the time at which this replica reached that revision.
#[derive(Debug, Default)]
pub(crate) struct Timeline(Vec<(Version, Monotonic)>);

impl Timeline {
    pub(crate) fn note(&mut self, revision: Version, now: Monotonic) {
        match &mut self.0[..] {
            [.., last] if last.0 >= revision => {}
            [.., earlier, last] if now.since(earlier.1) < RESOLUTION => *last = (revision, now),
            _ => self.0.push((revision, now)),
        }
        if self.0.len() > SAMPLES_MAX {
            self.thin_out(now);
        }
    }

    /// Drops samples whose neighbours have nearly the same age. The keys of a dropped sample get the time of the next sample.
    fn thin_out(&mut self, now: Monotonic) {
        let mut parts = 32;
        while self.0.len() > SAMPLES_MAX * 3 / 4 {
            let mut kept: Vec<(Version, Monotonic)> = Vec::with_capacity(SAMPLES_MAX + 1);
            for sample in &self.0 {
                match &mut kept[..] {
                    [.., earlier, last]
                        if sample.1.since(earlier.1) * parts <= now.since(earlier.1) =>
                    {
                        *last = *sample;
                    }
                    _ => kept.push(*sample),
                }
            }
            (self.0, parts) = (kept, parts * 3 / 4);
        }
    }

    /// A time at or after the write of a version.
    pub(crate) fn time_of(&self, version: Version, now: Monotonic) -> Monotonic {
        self.0
            .get(self.0.partition_point(|sample| sample.0 < version))
            .map_or(now, |sample| sample.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_never_looks_older_than_it_is_and_only_a_little_younger() {
        let (mut timeline, at) =
            (Timeline::default(), |version: u64| Monotonic(version * 10_000_000));
        (1..=100_000).for_each(|version| timeline.note(Version(version), at(version)));
        assert!(timeline.0.len() <= SAMPLES_MAX);
        for version in 1..=100_000 {
            let (now, age) = (at(100_000), at(100_000).since(at(version)));
            let shown = now.since(timeline.time_of(Version(version), now));
            assert!((age * 4 / 5..=age).contains(&shown), "{shown:?} for {age:?}");
        }
    }
}
