//! Passes a backup on to standard output, and verifies it on its way.
//!
//! No copy is stored: in a container, it would take the disk or the memory of the server.

use std::fs::File;
use std::io::{self, IsTerminal, PipeWriter, Write};
use std::thread::JoinHandle;

use anyhow::{Context, Result, ensure};
use server::offline::{Consistency, Manifest, verify_stream};

use crate::pipes;

pub(super) struct SnapshotStream {
    stdout: File,
    to_verifier: PipeWriter,
    verifier: JoinHandle<io::Result<(Manifest, Consistency)>>,
}

impl SnapshotStream {
    pub(super) fn open() -> Result<SnapshotStream> {
        let stdout = pipes::stdout()?;
        ensure!(
            !stdout.is_terminal(),
            "standard output is a terminal; redirect it, and use docker exec or kubectl exec without -t"
        );
        let (mut stream, to_verifier) = io::pipe()?;
        let verifier = std::thread::Builder::new().spawn(move || {
            let verified = verify_stream(&mut stream);
            // A closed pipe would hide the reason from the writer.
            io::copy(&mut stream, &mut io::sink()).and(verified)
        })?;
        Ok(SnapshotStream { stdout, to_verifier, verifier })
    }

    /// Describes the written backup, or fails if it is incomplete or damaged.
    pub(super) fn finish(self) -> Result<(Manifest, Consistency)> {
        drop(self.to_verifier);
        self.verifier.join().expect("the verifier does not panic").context("the written backup is damaged")
    }
}

impl Write for SnapshotStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let failed = |cause| io::Error::other(format!("cannot write to standard output: {cause}"));
        self.stdout.write_all(bytes).map_err(failed)?;
        self.to_verifier.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stdout.flush()
    }
}
