//! Keeps checked records in a temporary file without a name, so that the command sends exactly what it has checked.
//!
//! An entry is two JSON texts, each followed by a zero byte: the line with the fields, and the record.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};

use anyhow::Context;
use serde_json::value::RawValue;

use crate::tasks::records::fields::Fields;

/// A record that has passed the check.
pub(crate) struct Entry {
    pub(crate) line: u64,
    pub(crate) fields: Fields,
    pub(crate) json: Box<RawValue>,
}

pub(super) struct SpoolWriter(BufWriter<File>);

/// The entries, in the order of the input.
pub(crate) struct Spool {
    file: BufReader<File>,
    pub(crate) total: u64,
    taken: u64,
}

impl SpoolWriter {
    pub(super) fn new() -> anyhow::Result<SpoolWriter> {
        Ok(SpoolWriter(BufWriter::new(tempfile::tempfile().with_context(failure)?)))
    }

    pub(super) fn push(&mut self, entry: &Entry) -> anyhow::Result<()> {
        let head = serde_json::to_string(&(entry.line, &entry.fields))?;
        write!(self.0, "{head}\0{}\0", entry.json.get()).with_context(failure)
    }

    pub(super) fn finish(self, total: u64) -> anyhow::Result<Spool> {
        let mut file = self.0.into_inner().map_err(io::IntoInnerError::into_error).with_context(failure)?;
        file.rewind().with_context(failure)?;
        Ok(Spool { file: BufReader::new(file), total, taken: 0 })
    }
}

impl Spool {
    fn read<T: serde::de::DeserializeOwned>(&mut self) -> anyhow::Result<T> {
        let mut bytes = Vec::new();
        self.file.read_until(0, &mut bytes).with_context(failure)?;
        bytes.pop();
        serde_json::from_slice(&bytes).with_context(failure)
    }
}

impl Iterator for Spool {
    type Item = anyhow::Result<Entry>;

    fn next(&mut self) -> Option<anyhow::Result<Entry>> {
        (self.taken < self.total).then(|| {
            self.taken += 1;
            let (line, fields) = self.read()?;
            Ok(Entry { line, fields, json: self.read()? })
        })
    }
}

fn failure() -> String {
    format!("cannot keep the records in a temporary file in {} (TMPDIR)", std::env::temp_dir().display())
}
