//! Disk faults other than stalls and failed syncs: a full disk and damaged data.

use ringfort_disk::FileName;

use super::Run;
use super::faults::Undo;
use super::machine::Place;
use super::mix::{MILLI, SECOND};
use super::queue::Event;
use super::report::Count;

/// Disks lose whole sectors, in bytes.
const SECTOR: u64 = 512;
/// How many random places are tried.
const TRIES: usize = 16;

/// What happens to a range of bytes.
#[derive(Clone, Copy, Debug)]
enum DamageKind {
    Flipped,
    Lost,
    Misdirected,
    Unreadable,
}

impl DamageKind {
    fn count(self) -> Count {
        match self {
            Self::Flipped => Count::BitsFlipped,
            Self::Lost => Count::SectorsLost,
            Self::Misdirected => Count::SectorsMisdirected,
            Self::Unreadable => Count::Unreadable,
        }
    }
}

impl Run {
    pub(super) fn fill_disk(&mut self, node: usize) {
        self.totals.add(Count::FullDisks, 1);
        let left = [0, 4 << 10, 300 << 10, 2 << 20][self.random.index(4)];
        let disk = &mut self.machines[node].disk;
        disk.set_capacity(Some(disk.used() + left));
        disk.set_full_at_sync(self.random.one_in(2));
        self.machines[node].tables.set_full(true);
        let until = self.now + self.random.between(SECOND, 10 * SECOND);
        self.queue.push(until, Event::Undo(Undo::Empty(node)));
    }

    /// Takes the machine down and damages synced data, on a minority of each group's replicas only.
    pub(super) fn damage(&mut self, node: usize) {
        if !self.may_lose(node) || self.machines[node].process.is_none() {
            return;
        }
        if self.damages_tables(node) || self.random.one_in(2) && self.isolate_laggards(node) {
            return;
        }
        // Damage often affects several places.
        let wanted = 1 + self.random.index(4);
        let places: Vec<_> = (0..TRIES).filter_map(|_| self.any_place(node)).take(wanted).collect();
        if places.is_empty() {
            return;
        }
        self.end_process(node, true);
        for place in places {
            self.damage_place(node, &place);
        }
    }

    /// The first part of an attack on acknowledged writes: some replicas are cut off and miss them, as many as a quorum
    /// can do without.
    fn isolate_laggards(&mut self, node: usize) -> bool {
        let shard = self.any_shard();
        let mut others: Vec<_> = self.holders(shard).filter(|at| *at != node).collect();
        if others.len() < 2 || !self.holders(shard).any(|at| at == node) {
            return false;
        }
        let swap = self.random.index(others.len());
        others.swap(0, swap);
        let whole = others.split_off(others.len() / 2);
        let up_to_date = || whole.iter().chain([&node]);
        let pairs: Vec<_> = others
            .iter()
            .flat_map(|late| up_to_date().flat_map(move |other| [(*late, *other), (*other, *late)]))
            .collect();
        // Long enough to miss some writes, but not more than the later damage removes.
        let time = self.random.between(100 * MILLI, SECOND);
        self.partition_for(pairs, time);
        self.queue.push(self.now + time, Event::Undo(Undo::Damage { node, whole }));
        true
    }

    /// The second part: the node loses some acknowledged writes, and the up-to-date replicas are down. The damaged
    /// replica and those that never had the writes could form a quorum.
    pub(super) fn damage_newest(&mut self, node: usize, whole: &[usize]) {
        if !self.may_lose(node) || self.machines[node].process.is_none() {
            return;
        }
        let newest: Vec<Place> =
            self.machines[node].proven_writes().rev().take(4).cloned().collect();
        self.end_process(node, true);
        let until = self.now + 6 * self.mix.election() + self.random.below(2 * SECOND);
        for node in whole {
            self.end_process(*node, false);
            self.machines[*node].held_until = until;
        }
        for batch in newest {
            let from = batch.from + self.random.below((batch.to - batch.from).max(1));
            self.damage_place(node, &Place { from, to: from + 1, ..batch });
        }
    }

    /// Flips a bit, zeroes a sector, puts other data there, or makes the range unreadable for a while.
    fn damage_place(&mut self, node: usize, place: &Place) {
        let kind = match self.random.below(8) {
            0 | 1 => DamageKind::Unreadable,
            2 => DamageKind::Misdirected,
            _ if place.to - place.from > 1 => DamageKind::Lost,
            _ => DamageKind::Flipped,
        };
        let elsewhere = self.written_elsewhere(node, place);
        let disk = &mut self.machines[node].disk;
        let Place { file, from, to } = place;
        let is_damaged = match kind {
            DamageKind::Flipped => disk.flip_bit(file, *from, u8::try_from(from % 8).unwrap_or(0)),
            DamageKind::Lost => {
                disk.overwrite(file, *from, &vec![0; usize::try_from(to - from).unwrap_or(0)])
            }
            DamageKind::Misdirected => disk.overwrite(file, from / SECTOR * SECTOR, &elsewhere),
            DamageKind::Unreadable => {
                let until = self.now + self.random.between(200 * MILLI, 3 * SECOND);
                self.queue.push(until, Event::Undo(Undo::ReadAgain(node)));
                disk.fail_reads_of(file, *from..*to)
            }
        };
        if is_damaged {
            self.machines[node].damaged = true;
            self.totals.add(Count::Damages, 1);
            self.totals.add(kind.count(), 1);
            self.trace(|| format!("node {node}: {file} is damaged from {from} to {to}: {kind:?}"));
        }
    }

    /// A sector from another place of the same disk, as a misdirected write leaves it. It is cut at the end of the
    /// file.
    fn written_elsewhere(&mut self, node: usize, place: &Place) -> Vec<u8> {
        let machine = &self.machines[node];
        let files = machine.disk.files();
        let (file, length) = &files[self.random.index(files.len())];
        let at = self.random.below(length / SECTOR + 1) * SECTOR;
        let bytes =
            machine.disk.content(file).and_then(|content| content.get(usize::try_from(at).ok()?..));
        let available = machine.disk.content(&place.file).map_or(0, |content| {
            content.len().saturating_sub(usize::try_from(place.from / SECTOR * SECTOR).unwrap_or(0))
        });
        let sector = usize::try_from(SECTOR).unwrap_or(0);
        bytes.unwrap_or_default().iter().take(sector.min(available)).copied().collect()
    }

    /// A random bit or sector whose damage can be told from a torn tail. Most choices are in files that a start needs.
    fn any_place(&mut self, node: usize) -> Option<Place> {
        let machine = &self.machines[node];
        let whole = |(file, to): (FileName, u64)| Place { file, from: 0, to };
        let within = match self.random.index(4) {
            0 | 1 => {
                let batches = machine.proven_writes();
                let chosen = self.random.index(batches.len().max(1));
                machine.proven_writes().nth(chosen).cloned()
            }
            kind => {
                let mut files = machine.disk.files();
                files.retain(|(file, _)| kind == 3 || file.as_str().ends_with(".snap"));
                let chosen = self.random.index(files.len().max(1));
                files.into_iter().nth(chosen).map(whole)
            }
        }?;
        let length = within.to.checked_sub(within.from).filter(|length| *length > 0)?;
        let offset = within.from + self.random.below(length);
        let place = match self.random.one_in(3) {
            true => {
                let from = offset / SECTOR * SECTOR;
                let end = machine.disk.content(&within.file)?.len() as u64;
                Place { from, to: (from + SECTOR).min(end), ..within }
            }
            false => Place { from: offset, to: offset + 1, ..within },
        };
        machine.is_proven(&place).then_some(place)
    }
}
