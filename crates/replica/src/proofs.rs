//! The positions in a shard's history that its mirrors have (`docs/rfd/0062-mirrors-that-fall-behind.md`). They are a part of the state.
//!
//! A leader adds a position only after it has found the position's fingerprint in the history. The position then proves that the shard
//! continues the mirror's data, even after that part of the history was trimmed. Disks from before that position lack the proof.

use std::cmp::Reverse;

use ringfort_request::{MirrorReader, Seen};

const MIRRORS_MAX: usize = 8;
/// A mirror has an applied cut and a staged cut. The other places are for the reads of a runner that was paused.
const POSITIONS_MAX: usize = 4;

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Proofs {
    /// The mirror that has advanced most recently is last.
    #[prost(message, repeated, tag = 1)]
    mirrors: Vec<Proof>,
}

/// The positions of one mirror.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Proof {
    #[prost(fixed64, tag = 1)]
    pub(crate) mirror: u64,
    /// Whether this is the latest mirror that has read as the paired one. Nothing displaces that mirror.
    #[prost(bool, tag = 2)]
    pub(crate) is_paired: bool,
    #[prost(message, repeated, tag = 3)]
    pub(crate) positions: Vec<Seen>,
}

impl Proofs {
    pub(crate) fn has(&self, position: Seen) -> bool {
        self.mirrors.iter().any(|known| known.positions.contains(&position))
    }

    /// Whether [`Self::add`] would add anything.
    pub(crate) fn lacks(&self, new: &Proof) -> bool {
        let is_enough = |known: &Proof| {
            known.mirror == new.mirror
                && (known.is_paired || !new.is_paired)
                && new.positions.iter().all(|position| known.positions.contains(position))
        };
        !new.positions.is_empty() && !self.mirrors.iter().any(is_enough)
    }

    /// Adds the positions of a mirror, and drops its earlier positions.
    pub(crate) fn add(&mut self, new: &Proof) {
        let known = self.mirrors.extract_if(.., |known| known.mirror == new.mirror).next();
        let (known, mut positions) = (known.unwrap_or_default(), new.positions.clone());
        let first = positions.iter().map(|seen| seen.position).min().unwrap_or(0);
        let is_later = |seen: &Seen| seen.position > first && !new.positions.contains(seen);
        positions.extend(known.positions.into_iter().filter(is_later));
        positions.truncate(POSITIONS_MAX);
        // A replaced mirror may go on following, and must not keep the place of its successor.
        self.mirrors.iter_mut().for_each(|other| other.is_paired &= !new.is_paired);
        let is_paired = known.is_paired || new.is_paired;
        self.mirrors.push(Proof { mirror: new.mirror, is_paired, positions });
        if self.mirrors.len() > MIRRORS_MAX {
            self.mirrors.remove(self.displaced());
        }
    }

    /// The mirror that gives way is the oldest one of the user with the most mirrors, so one user's drills displace only each other.
    /// The paired mirror never gives way.
    fn displaced(&self) -> usize {
        let others = || (0..self.mirrors.len()).filter(|index| !self.mirrors[*index].is_paired);
        let user = |index: usize| MirrorReader::user_of(self.mirrors[index].mirror);
        let count = |index| others().filter(|other| user(*other) == user(index)).count();
        others().min_by_key(|index| Reverse(count(*index))).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(position: u64) -> Seen {
        Seen { position, fingerprint: 100 + position }
    }

    fn proof(mirror: u64, positions: [u64; 2]) -> Proof {
        Proof { mirror, is_paired: mirror == 0, positions: positions.map(at).into() }
    }

    #[test]
    fn a_late_read_does_not_drop_the_proof_of_a_later_cut() {
        let mut proofs = Proofs::default();
        for positions in [[1, 2], [2, 3], [3, 4], [1, 2]] {
            assert!(proofs.lacks(&proof(0, positions)));
            proofs.add(&proof(0, positions));
        }
        assert!(!proofs.lacks(&proof(0, [3, 4])));
        proofs.add(&proof(0, [4, 5]));
        assert_eq!([3, 4, 5].map(|position| proofs.has(at(position))), [false, true, true]);
        assert!(!proofs.has(Seen { fingerprint: 7, ..at(4) }));
    }

    #[test]
    fn neither_drills_nor_replaced_mirrors_displace_the_mirror_of_another_user() {
        for is_paired in [false, true] {
            let of = |user, id| {
                let reader = MirrorReader { id, applied: None, cut: None, is_awaited: false };
                proof(reader.id_for(user, false), [id; 2])
            };
            let mut proofs = Proofs::default();
            proofs.add(&of("third-site", 1));
            (2..100).for_each(|id| proofs.add(&Proof { is_paired, ..of("other", id) }));
            assert_eq!([1, 2, 99].map(|position| proofs.has(at(position))), [true, false, true]);
        }
    }

    #[test]
    fn a_replaced_mirror_that_still_follows_does_not_keep_the_place_of_its_successor() {
        let mut proofs = Proofs::default();
        proofs.add(&Proof { is_paired: true, ..proof(1, [1; 2]) });
        proofs.add(&proof(0, [0; 2]));
        proofs.add(&proof(1, [2; 2]));
        (3..100).for_each(|drill| proofs.add(&proof(drill, [drill; 2])));
        assert_eq!([0, 2].map(|position| proofs.has(at(position))), [true, false]);
    }

    #[test]
    fn drills_do_not_displace_the_paired_mirror() {
        let mut proofs = Proofs::default();
        (0..100).for_each(|mirror| proofs.add(&proof(mirror, [mirror; 2])));
        assert_eq!([0, 1, 99].map(|position| proofs.has(at(position))), [true, false, true]);
        assert_eq!(proofs.mirrors.len(), MIRRORS_MAX);
    }
}
