//! Three machines, of which the record names two. The third is switched off, and keeps its disk.

use super::{
    faults::Fault,
    kernel::Image,
    world::{SIDES, World},
};
use crate::{Record, Side};

/// What a machine's disk has.
#[derive(Clone, Debug, Default)]
struct Shelved {
    image: Image,
    pair: u64,
}

pub(super) struct Machines {
    /// For each pair so far, the numbers of the machines on its two sides.
    pairs: Vec<[usize; 2]>,
    /// The disk of each machine when it last left the record.
    disks: [Shelved; 3],
}

impl Machines {
    pub(super) fn new() -> Machines {
        Machines { pairs: vec![[0, 1]], disks: Default::default() }
    }

    fn spare(&self, record: &Record) -> usize {
        let [first, second] = self.pairs[record.pair as usize];
        3 - first - second
    }

    pub(super) fn spare_image(&self, record: &Record) -> &Image {
        &self.disks[self.spare(record)].image
    }
}

impl World {
    /// Gives the standby's place to the third machine, which begins without data.
    pub(super) fn replace_standby(&mut self) {
        let former = self.store.record;
        let machines = &mut self.machines;
        let Some(record) = former.with_new_standby(machines.pairs.len() as u64) else { return };
        let spare = machines.spare(&former);
        let mut members = machines.pairs[former.pair as usize];
        members[former.writer.other() as usize] = spare;
        machines.pairs.push(members);
        machines.disks[spare].image = Image { is_inconsistent: true, ..Image::default() };
        self.put_with_machines(record);
    }

    /// Writes a record that may name other machines. Those boot at once.
    pub(super) fn put_with_machines(&mut self, record: Record) {
        let [before, after] =
            [self.store.record, record].map(|one| self.machines.pairs[one.pair as usize]);
        let is_changed = |side: &Side| before[*side as usize] != after[*side as usize];
        for side in SIDES.into_iter().filter(is_changed) {
            let node = self.node(side);
            let disk = Shelved { image: node.kernel.image.clone(), pair: node.pair };
            self.machines.disks[before[side as usize]] = disk;
        }
        for side in SIDES.into_iter().filter(is_changed) {
            let Shelved { image, pair } = self.machines.disks[after[side as usize]].clone();
            self.node(side).kernel.image = image;
            self.node(side).pair = pair;
            self.inject(Fault::PowerCut(side), 0);
        }
        self.trace(record);
        self.store.put(record);
    }
}
