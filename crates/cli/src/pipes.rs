//! Standard input, standard output and other pipes in the place of a file.

use std::fs::{File, Permissions};
use std::io::{self, IsTerminal, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt, FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;

use crate::interrupt::Notice;

/// The first bytes of files that contain a backup or an export, what they are, and the command that unwraps them.
const WRAPPERS: [(&[u8], &str, &str); 4] = [
    (b"age-encryption.org/", "encrypted", "age --decrypt"),
    (b"-----BEGIN AGE ENCRYPTED", "encrypted", "age --decrypt"),
    (b"\x1f\x8b", "compressed", "gzip -d"),
    (b"\x28\xb5\x2f\xfd", "compressed", "zstd -d"),
];

/// Refuses an input with these first bytes if it is still encrypted or compressed.
pub(crate) fn refuse_wrapped(head: &[u8]) -> Result<()> {
    match WRAPPERS.iter().find(|(magic, ..)| head.starts_with(magic)) {
        Some((_, state, command)) => bail!("the input is {state}; pass it through {command} first"),
        None => Ok(()),
    }
}

/// Whether the name of a file to write means standard output.
pub(crate) fn is_stdout(name: &Path) -> bool {
    name == "-" || name == "/dev/stdout"
}

/// Standard output as a file. Unlike with `output`, a reader that closes the pipe causes an error.
pub(crate) fn stdout() -> Result<File> {
    Ok(io::stdout().as_fd().try_clone_to_owned().context("cannot write to standard output")?.into())
}

/// A file that a command can read several times: the named one, or a temporary copy of a pipe.
pub(crate) struct InputFile {
    path: PathBuf,
    _copy: Option<(TempDir, Notice)>,
}

impl InputFile {
    /// `-` means standard input. Refuses a file that is still encrypted or compressed, which would look damaged.
    pub(crate) fn named(name: &Path) -> Result<InputFile> {
        let (input, mut head) = (InputFile::open(name)?, [0; 32]);
        // The command reports a file that cannot be read.
        let _ = File::open(input.path()).and_then(|file| file.read_exact_at(&mut head, 0));
        refuse_wrapped(&head).map(|()| input)
    }

    fn open(name: &Path) -> Result<InputFile> {
        if name == "-" {
            ensure!(!io::stdin().is_terminal(), "standard input is a terminal; redirect a file to it, or use a pipe");
            InputFile::copy(io::stdin().lock())
        } else if name.metadata().is_ok_and(|found| found.file_type().is_fifo()) {
            InputFile::copy(File::open(name).with_context(|| format!("cannot open {}", name.display()))?)
        } else {
            Ok(InputFile { path: name.into(), _copy: None })
        }
    }

    fn copy(mut pipe: impl Read) -> Result<InputFile> {
        let input = InputFile::temporary()?;
        let bytes = File::create(&input.path).and_then(|mut file| io::copy(&mut pipe, &mut file));
        let bytes = bytes.with_context(copy_failure)?;
        ensure!(bytes > 0, "the input is empty; docker exec and kubectl exec pass it on only with -i");
        Ok(input)
    }

    /// Reserves the path of a temporary copy, which the caller creates.
    pub(crate) fn temporary() -> Result<InputFile> {
        let folder = tempfile::Builder::new().prefix("codeq-").permissions(Permissions::from_mode(0o700)).tempdir();
        let folder = folder.with_context(copy_failure)?;
        let notice = Notice::new(format!("delete {}, which has a copy of the input", folder.path().display()));
        let path = folder.path().join("copy-of-input");
        Ok(InputFile { path, _copy: Some((folder, notice)) })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

fn copy_failure() -> String {
    format!("cannot copy the input to {} (TMPDIR)", std::env::temp_dir().display())
}
