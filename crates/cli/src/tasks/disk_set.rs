//! A set of texts in a temporary file, because a queue can have more tasks than fit into memory.
//!
//! The file is a hash table with linear probing that is at most half full. A slot holds a digest, or zeros.

use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::Context;

const SLOT_BYTES: u64 = 16;
const SLOTS_MIN: u64 = 256;

pub(super) struct DiskSet<'a> {
    directory: &'a Path,
    hasher: RandomState,
    table: Table,
    count: u64,
}

impl<'a> DiskSet<'a> {
    /// Creates an empty set. Its file has no name, so it does not outlast the process.
    pub(super) fn new(directory: &'a Path) -> anyhow::Result<DiskSet<'a>> {
        let table = Table::new(directory, SLOTS_MIN).with_context(|| failure(directory))?;
        Ok(DiskSet { directory, hasher: RandomState::new(), table, count: 0 })
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Adds a text, and returns whether it is new.
    pub(super) fn insert(&mut self, text: &str) -> anyhow::Result<bool> {
        if self.count == self.table.slots / 2 {
            self.table = self.table.doubled(self.directory).with_context(|| failure(self.directory))?;
        }
        let is_new = self.table.insert(self.digest(text)).with_context(|| failure(self.directory))?;
        self.count += u64::from(is_new);
        Ok(is_new)
    }

    pub(super) fn contains(&self, text: &str) -> anyhow::Result<bool> {
        Ok(self.table.free_slot(self.digest(text)).with_context(|| failure(self.directory))?.is_none())
    }

    fn digest(&self, text: &str) -> u128 {
        let [high, low] = [0_u8, 1].map(|half| u128::from(self.hasher.hash_one((half, text))));
        ((high << 64) | low).max(1)
    }
}

fn failure(directory: &Path) -> String {
    format!("cannot write a temporary file in {}", directory.display())
}

struct Table {
    file: File,
    slots: u64,
}

impl Table {
    fn new(directory: &Path, slots: u64) -> io::Result<Table> {
        let file = tempfile::tempfile_in(directory)?;
        file.set_len(slots * SLOT_BYTES)?;
        Ok(Table { file, slots })
    }

    fn insert(&self, digest: u128) -> io::Result<bool> {
        let Some(slot) = self.free_slot(digest)? else { return Ok(false) };
        self.file.write_all_at(&digest.to_le_bytes(), slot * SLOT_BYTES).map(|()| true)
    }

    /// Returns the slot for a digest, or `None` if the table has it.
    fn free_slot(&self, digest: u128) -> io::Result<Option<u64>> {
        let (mut slot, mut bytes) = (digest as u64 % self.slots, [0; SLOT_BYTES as usize]);
        loop {
            self.file.read_exact_at(&mut bytes, slot * SLOT_BYTES)?;
            match u128::from_le_bytes(bytes) {
                0 => return Ok(Some(slot)),
                found if found == digest => return Ok(None),
                _ => slot = (slot + 1) % self.slots,
            }
        }
    }

    fn doubled(&self, directory: &Path) -> io::Result<Table> {
        let larger = Table::new(directory, self.slots * 2)?;
        let (mut reader, mut bytes) = (BufReader::new(&self.file), [0; SLOT_BYTES as usize]);
        for _ in 0..self.slots {
            reader.read_exact(&mut bytes)?;
            if let digest @ 1.. = u128::from_le_bytes(bytes) {
                larger.insert(digest)?;
            }
        }
        Ok(larger)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_new_once_although_the_table_grows() {
        let directory = std::env::temp_dir();
        let mut set = DiskSet::new(&directory).unwrap();
        for is_new in [true, false] {
            assert!((0..4 * SLOTS_MIN).all(|number| set.insert(&number.to_string()).unwrap() == is_new));
            assert_eq!(set.count(), 4 * SLOTS_MIN);
        }
    }
}
