//! A simulated file: its content for programs, and the content that would survive a power failure.
//!
//! Programs see `visible`. Each change since the last sync is stored together with the bytes that
//! it replaced. A sync is therefore cheap, and a simulated power failure can undo some of the
//! changes. After a failed sync, `stored` contains the bytes that are really on the disk. It
//! differs from `visible` until the lost bytes are written again.

use std::collections::BTreeSet;

use super::Random;

/// Size of a disk sector in bytes. A sector is written as a whole or not at all.
const SECTOR: usize = 512;

#[derive(Clone, Debug, Default)]
pub(super) struct SimFile {
    visible: Vec<u8>,
    changes: Vec<Change>,
    /// The on-disk content before the unsynced `changes`. `None` if undoing the changes in
    /// `visible` gives the same content.
    stored: Option<Vec<u8>>,
}

/// A change that was not synced, with the bytes that it replaced.
#[derive(Clone, Debug)]
enum Change {
    Write { offset: usize, length: usize, old: Vec<u8>, old_length: usize },
    SetLength { length: usize, old_length: usize, cut: Vec<u8> },
}

/// A file change in a form that can be replayed on another copy of the content.
enum Redo {
    Write { offset: usize, bytes: Vec<u8> },
    SetLength { length: usize },
}

impl SimFile {
    pub fn len(&self) -> usize {
        self.visible.len()
    }

    pub fn bytes(&self) -> &[u8] {
        &self.visible
    }

    pub fn write(&mut self, offset: usize, bytes: &[u8]) {
        let old_length = self.visible.len();
        if offset == old_length {
            self.visible.extend_from_slice(bytes);
            self.changes.push(Change::Write {
                offset,
                length: bytes.len(),
                old: Vec::new(),
                old_length,
            });
            return;
        }
        let end = offset + bytes.len();
        let old = self.visible.get(offset..end.min(old_length)).unwrap_or_default().to_vec();
        self.visible.resize(old_length.max(end), 0);
        self.visible[offset..end].copy_from_slice(bytes);
        self.changes.push(Change::Write { offset, length: bytes.len(), old, old_length });
    }

    pub fn set_length(&mut self, length: usize) {
        let old_length = self.visible.len();
        let cut = self.visible.get(length..).unwrap_or_default().to_vec();
        self.visible.resize(length, 0);
        self.changes.push(Change::SetLength { length, old_length, cut });
    }

    /// Simulates a successful sync, which makes all pending changes durable.
    pub fn sync(&mut self) {
        if let Some(mut stored) = self.stored.take() {
            let visible = self.visible.clone();
            self.roll_back().iter().for_each(|redo| redo.apply(&mut stored));
            self.visible = visible;
            self.stored = Some(stored).filter(|stored| *stored != self.visible);
        }
        self.changes.clear();
    }

    /// Simulates a failed sync, which makes only a random part of the pending changes durable.
    /// Reads still see all of the changes.
    pub fn fail_sync(&mut self, random: &mut Random) {
        let visible = self.visible.clone();
        let redo = self.roll_back();
        let rolled_back = std::mem::replace(&mut self.visible, visible);
        let stale = self.stored.take().unwrap_or(rolled_back);
        let mut stored = stale.clone();
        // Length changes always succeed: the file system writes them to its own journal. A failure
        // of that journal is not simulated.
        redo.iter().for_each(|redo| redo.apply(&mut stored));
        lose_sectors(&mut stored, &stale, &redo, random);
        self.stored = Some(stored).filter(|stored| *stored != self.visible);
    }

    /// Simulates a power failure. The file keeps the synced bytes and a random part of the changes.
    pub fn lose_power(&mut self, random: &mut Random) {
        let redo = self.roll_back();
        let rolled_back = std::mem::take(&mut self.visible);
        let before = self.stored.take().unwrap_or(rolled_back);
        self.visible =
            if redo.is_empty() { before } else { choose_crash_content(before, &redo, random) };
    }

    /// Returns whether a power failure would leave the file unchanged.
    pub fn is_settled(&self) -> bool {
        self.changes.is_empty() && self.stored.is_none()
    }

    /// Flips one bit of the file, in both the cached and the durable content.
    pub fn flip(&mut self, bit: u64) {
        let (byte, mask) = ((bit / 8) as usize, 1 << (bit % 8));
        for bytes in std::iter::once(&mut self.visible).chain(self.stored.as_mut()) {
            if let Some(byte) = bytes.get_mut(byte) {
                *byte ^= mask;
            }
        }
    }

    /// Undoes all unsynced changes in `visible`. Returns the changes in their original order, ready
    /// to be replayed.
    fn roll_back(&mut self) -> Vec<Redo> {
        let mut redo = Vec::with_capacity(self.changes.len());
        for change in self.changes.drain(..).rev() {
            match change {
                Change::Write { offset, length, old, old_length } => {
                    redo.push(Redo::Write {
                        offset,
                        bytes: self.visible[offset..offset + length].to_vec(),
                    });
                    self.visible[offset..offset + old.len()].copy_from_slice(&old);
                    self.visible.truncate(old_length);
                }
                Change::SetLength { length, old_length, cut } => {
                    redo.push(Redo::SetLength { length });
                    self.visible.truncate(old_length);
                    self.visible.extend_from_slice(&cut);
                }
            }
        }
        redo.reverse();
        redo
    }
}

impl Redo {
    fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Redo::Write { offset, bytes: written } => write(bytes, *offset, written),
            Redo::SetLength { length } => bytes.resize(*length, 0),
        }
    }
}

fn write(to: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let end = offset + bytes.len();
    to.resize(to.len().max(end), 0);
    to[offset..end].copy_from_slice(bytes);
}

/// Randomly picks the content that a file has after a power failure.
///
/// There are four outcomes: no change survives, all changes survive, the changes stop partway
/// through a write, or the earliest changes survive with some sectors lost. Length changes persist
/// in order, but written bytes may not.
fn choose_crash_content(before: Vec<u8>, redo: &[Redo], random: &mut Random) -> Vec<u8> {
    let mut bytes = before;
    match random.below(4) {
        0 => {}
        1 => redo.iter().for_each(|redo| redo.apply(&mut bytes)),
        2 => {
            let whole = random.below(redo.len() as u64) as usize;
            redo[..whole].iter().for_each(|redo| redo.apply(&mut bytes));
            if let Redo::Write { offset, bytes: written } = &redo[whole] {
                let torn = random.below(written.len() as u64 + 1) as usize;
                write(&mut bytes, *offset, &written[..torn]);
            }
        }
        _ => {
            let whole = 1 + random.below(redo.len() as u64) as usize;
            let stale = bytes.clone();
            redo[..whole].iter().for_each(|redo| redo.apply(&mut bytes));
            lose_sectors(&mut bytes, &stale, &redo[..whole], random);
        }
    }
    bytes
}

/// Simulates lost writes by reverting some written sectors to their old content or zeroing them.
/// The file length does not change.
fn lose_sectors(bytes: &mut [u8], stale: &[u8], redo: &[Redo], random: &mut Random) {
    let mut sectors = BTreeSet::new();
    for redo in redo {
        if let Redo::Write { offset, bytes: written } = redo {
            sectors.extend(offset / SECTOR..(offset + written.len()).div_ceil(SECTOR));
        }
    }
    for sector in sectors {
        if random.one_in(3) {
            for at in sector * SECTOR..((sector + 1) * SECTOR).min(bytes.len()) {
                bytes[at] = stale.get(at).copied().unwrap_or(0);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(synced: &[u8]) -> SimFile {
        let mut file = SimFile::default();
        file.write(0, synced);
        file.sync();
        file
    }

    #[test]
    fn synced_bytes_survive_power_failure() {
        for seed in 0..500 {
            let mut random = Random::new(seed);
            let mut file = file(b"synced");
            file.write(6, &vec![b'x'; random.below(3000) as usize]);
            file.write(6 + 100, b"over");
            file.lose_power(&mut random);
            assert_eq!(&file.bytes()[..6], b"synced", "seed {seed}");
            assert!(file.is_settled());
        }
    }

    #[test]
    fn power_failures_lose_none_some_or_all_bytes() {
        let (mut lost, mut kept, mut torn) = (0, 0, 0);
        for seed in 0..200 {
            let mut file = file(b"");
            file.write(0, &[b'x'; 2000]);
            file.lose_power(&mut Random::new(seed));
            match file.bytes().iter().filter(|byte| **byte == b'x').count() {
                0 => lost += 1,
                2000 => kept += 1,
                _ => torn += 1,
            }
        }
        assert!(lost > 20 && kept > 20 && torn > 20, "{lost} {kept} {torn}");
    }

    #[test]
    fn later_sync_does_not_restore_lost_bytes() {
        let mut lost = 0;
        for seed in 0..100 {
            let mut random = Random::new(seed);
            let mut file = file(b"");
            file.write(0, &[b'1'; SECTOR]);
            file.fail_sync(&mut random);
            assert_eq!(file.bytes(), [b'1'; SECTOR]);
            file.write(SECTOR, b"second");
            file.sync();
            let mut rewritten = file.clone();
            file.lose_power(&mut random);
            lost += usize::from(file.bytes()[0] != b'1');
            assert_eq!(&file.bytes()[SECTOR..], b"second", "seed {seed}");
            rewritten.write(0, &[b'1'; SECTOR]);
            rewritten.sync();
            rewritten.lose_power(&mut random);
            assert_eq!(&rewritten.bytes()[..SECTOR], [b'1'; SECTOR]);
        }
        assert!(lost > 20, "{lost}");
    }
}
