//! The file of a shard's [spill](SpillJob). It loses its name before the first write, so its content never outlives the
//! process and needs no sync.
//!
//! ```text
//! chunk  for each entry: index, term (varints), data
//! ```

use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use base::checksum::crc32c;
use base::codec::{Malformed, Reader, Write as _};
use base::log::{Entry, SpillJob};
use base::{Index, ShardId, Term};
use bytes::Bytes;

/// Chunks of entries in a temporary file.
pub struct SpillFile {
    path: PathBuf,
    file: Option<File>,
    chunks: Vec<Chunk>,
}

struct Chunk {
    offset: u64,
    length: usize,
    checksum: u32,
}

impl SpillFile {
    /// Returns an empty spill. Its first chunk creates a file in `directory`.
    pub fn new(directory: &Path, shard: ShardId) -> SpillFile {
        SpillFile { path: directory.join(format!("spill-{}.tmp", shard.0)), file: None, chunks: Vec::new() }
    }

    /// Performs a job, and returns the entries that it has read.
    ///
    /// # Errors
    /// The disk failed, or the chunk is damaged.
    pub fn run(&mut self, job: SpillJob) -> io::Result<Vec<Entry>> {
        match job {
            SpillJob::Append(entries) => self.append(entries)?,
            SpillJob::Read(chunk) => return self.read(chunk),
            SpillJob::Clear => (self.file, self.chunks) = (None, Vec::new()),
        }
        Ok(Vec::new())
    }

    fn append(&mut self, entries: Vec<Entry>) -> io::Result<()> {
        let mut bytes: Vec<u8> = Vec::new();
        for entry in entries {
            bytes.put_varint(entry.index.0);
            bytes.put_varint(entry.term.0);
            bytes.put_bytes(&entry.data);
        }
        // After a failure, closing the file frees its space at once.
        let mut file = self.file.take().map_or_else(|| self.create(), Ok)?;
        let offset = file.seek(SeekFrom::End(0))?;
        io::Write::write_all(&mut file, &bytes)?;
        self.chunks.push(Chunk { offset, length: bytes.len(), checksum: crc32c(0, &bytes) });
        self.file = Some(file);
        Ok(())
    }

    fn create(&self) -> io::Result<File> {
        let file = File::options().read(true).write(true).create(true).truncate(true).mode(0o600).open(&self.path)?;
        std::fs::remove_file(&self.path)?;
        Ok(file)
    }

    fn read(&mut self, number: usize) -> io::Result<Vec<Entry>> {
        let damaged = || io::Error::new(ErrorKind::InvalidData, format!("chunk {number} is damaged"));
        let (file, chunk) = self.file.as_mut().zip(self.chunks.get(number)).ok_or_else(damaged)?;
        let mut bytes = vec![0_u8; chunk.length];
        file.seek(SeekFrom::Start(chunk.offset))?;
        file.read_exact(&mut bytes)?;
        if crc32c(0, &bytes) != chunk.checksum {
            return Err(damaged());
        }
        decode(&Bytes::from(bytes)).map_err(|Malformed| damaged())
    }
}

fn decode(bytes: &Bytes) -> Result<Vec<Entry>, Malformed> {
    let mut reader = Reader::new(bytes);
    let mut entries = Vec::new();
    while !reader.is_empty() {
        let (index, term) = (Index(reader.varint()?), Term(reader.varint()?));
        entries.push(Entry { index, term, data: bytes.slice_ref(reader.bytes()?) });
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: chunks read back from a file without a name, damage is an error, and a cleared spill counts from 0.
    #[test]
    fn chunks_read_back_unless_they_are_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let mut spill = SpillFile::new(directory.path(), ShardId(0));
        let chunk = |n: usize| vec![Entry { index: Index(n as u64), term: Term(2), data: vec![7_u8; n].into() }; 2];
        for number in 0..3 {
            spill.run(SpillJob::Append(chunk(number))).unwrap();
            assert_eq!(spill.run(SpillJob::Read(number)).unwrap(), chunk(number));
            assert_eq!(spill.run(SpillJob::Read(0)).unwrap(), chunk(0));
        }
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
        let file = spill.file.as_mut().unwrap();
        file.seek(SeekFrom::End(-1)).unwrap();
        io::Write::write_all(file, &[8]).unwrap();
        assert_eq!(spill.run(SpillJob::Read(2)).unwrap_err().kind(), ErrorKind::InvalidData);
        spill.run(SpillJob::Clear).unwrap();
        spill.run(SpillJob::Append(chunk(5))).unwrap();
        assert_eq!(spill.run(SpillJob::Read(0)).unwrap(), chunk(5));
    }
}
