//! Strips debug information from a binary and reads which versions of the system's libraries it requires.
//!
//! A machine with a Rust toolchain and a C compiler may lack `strip`, so this uses a library.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result};
use object::build::elf::{Builder, VersionData};

/// A binary without debug information.
pub(crate) struct Binary {
    pub(crate) bytes: Vec<u8>,
    /// Shared libraries with the symbol versions that the binary uses, such as `libc.so.6` and `GLIBC_2.34`.
    pub(crate) needs: BTreeSet<(String, String)>,
}

impl Binary {
    /// Reads an ELF file and removes its debug information. The symbol table remains, because backtraces need it.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is not an ELF file.
    pub(crate) fn stripped(path: &Path) -> Result<Binary> {
        let read = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        let mut builder = Builder::read(&read[..]).with_context(|| format!("cannot parse {}", path.display()))?;
        let mut has_debug_information = false;
        for section in &mut builder.sections {
            section.delete = !section.is_alloc() && section.name.starts_with(b".debug_");
            has_debug_information |= section.delete;
        }
        let mut needs = BTreeSet::new();
        for version in &builder.versions {
            if let VersionData::Need(need) = &version.data {
                let library = builder.version_files.get(need.file).name.to_string();
                needs.insert((library, need.name.to_string()));
            }
        }
        // A package must contain the very bytes that `cargo xtask release` has checked.
        if !has_debug_information {
            return Ok(Binary { bytes: read.clone(), needs });
        }
        let mut bytes = Vec::new();
        builder.write(&mut bytes).with_context(|| format!("cannot strip {}", path.display()))?;
        Ok(Binary { bytes, needs })
    }
}
