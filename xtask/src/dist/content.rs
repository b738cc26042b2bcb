//! The files of a release: their content, and where packages install them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::binary::Binary;
use crate::dist::dependencies::Dependencies;
use crate::dist::{licences, manual};
use crate::docker::printed;
use crate::interop::PROTO_FILES;
use crate::programs::Folder;
use crate::repository::root;

/// The shells with a completion script: the name of the script, and the folder in which Debian looks for it.
const SHELLS: [(&str, &str, &str); 3] = [
    ("bash", "codeq", "usr/share/bash-completion/completions"),
    ("zsh", "_codeq", "usr/share/zsh/vendor-completions"),
    ("fish", "codeq.fish", "usr/share/fish/vendor_completions.d"),
];

/// Paths in the systemd unit, and what they are in a package.
const UNIT_PATHS: [(&str, &str); 2] =
    [("/etc/systemd/system/", "/usr/lib/systemd/system/"), ("/usr/local/bin/", "/usr/bin/")];

/// The folder in which packages install the manual and the licences.
pub(super) const DOCUMENTS: &str = "usr/share/doc/codeq";

/// The folder in which packages install the files for other programs.
pub(super) const SHARED: &str = "usr/share/codeq";

/// A file of a release.
pub(super) struct File {
    /// Path in the tar archive.
    pub(super) portable: String,
    /// Path after the installation of a package.
    pub(super) installed: String,
    mode: u32,
    pub(super) bytes: Vec<u8>,
}

impl File {
    /// Whether every copy of the binary must have this file.
    pub(super) fn is_licence(&self) -> bool {
        ["LICENSE", licences::FILE].contains(&self.portable.as_str())
    }
}

/// Runs `program` to generate the manual pages and the completion scripts, and reads all other files.
///
/// # Errors
/// Fails if the program fails or a file is missing.
pub(super) fn files(program: &Path, binary: &Binary, dependencies: &Dependencies) -> Result<Vec<File>> {
    let read = |path: &str| fs::read(root().join(path)).with_context(|| format!("cannot read {path}"));
    let file = |portable: &str, installed: &str, mode, bytes| File {
        portable: portable.into(),
        installed: installed.into(),
        mode,
        bytes,
    };
    let mut files = vec![
        file("codeq", "usr/bin/codeq", 0o755, binary.bytes.clone()),
        file("systemd/codeq.env", "etc/codeq/codeq.env", 0o600, read("deploy/systemd/codeq.env")?),
        file("LICENSE", &format!("{DOCUMENTS}/copyright"), 0o644, read("LICENSE")?),
    ];
    let mut documents = manual::files()?;
    documents.push((licences::FILE.into(), licences::collect(dependencies)?.into()));
    for (path, bytes) in documents {
        files.push(file(&path, &format!("{DOCUMENTS}/{path}"), 0o644, bytes));
    }
    for name in PROTO_FILES {
        let bytes = read(&format!("crates/proto/proto/{name}"))?;
        files.push(file(&format!("proto/{name}"), &format!("{SHARED}/proto/{name}"), 0o644, bytes));
    }
    files.push(file(
        "nginx/codeq.conf",
        &format!("{SHARED}/nginx/codeq.conf"),
        0o644,
        read("deploy/nginx/codeq.conf")?,
    ));
    let unit = read("deploy/systemd/codeq.service")?;
    let packaged = UNIT_PATHS.iter().try_fold(String::from_utf8(unit.clone())?, |unit, (own, packaged)| {
        ensure!(unit.contains(own), "codeq.service does not contain {own}");
        Ok(unit.replace(own, packaged))
    })?;
    files.push(file("systemd/codeq.service", "", 0o644, unit));
    files.push(file("", "usr/lib/systemd/system/codeq.service", 0o644, packaged.into()));
    for (shell, name, folder) in SHELLS {
        let script = printed(Command::new(program).args(["completion", shell]))?;
        files.push(file(&format!("completions/{shell}/{name}"), &format!("{folder}/{name}"), 0o644, script.into()));
    }
    let folder = Folder::new("man")?;
    printed(Command::new(program).args(["man", "--out"]).arg(folder.within("")))?;
    for page in fs::read_dir(folder.within(""))? {
        let page = page?;
        let name = format!("man/man1/{}", page.file_name().to_string_lossy());
        files.push(file(&name, &format!("usr/share/{name}"), 0o644, fs::read(page.path())?));
    }
    Ok(files)
}

/// Writes the files below a folder, at the paths that `place` returns. Leaves out files without a path.
///
/// # Errors
/// Fails if a file cannot be written.
pub(super) fn write(files: &[File], folder: &Path, place: impl Fn(&File) -> String) -> Result<()> {
    for (file, path) in files.iter().map(|file| (file, place(file))).filter(|(_, path)| !path.is_empty()) {
        let path = folder.join(path);
        fs::create_dir_all(path.parent().context("a file is in a folder")?)?;
        fs::write(&path, &file.bytes)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(file.mode))?;
    }
    Ok(())
}
