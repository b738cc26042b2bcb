//! `cargo xtask image`: builds the container image from the `codeq` binary and its shared libraries, without a
//! registry.
//!
//! `dist/rootfs` becomes the root of the image and `dist/home` its data folder. The build has no network. Afterwards
//! the command runs the image to test it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use harness::eventually;
use serde_json::Value;

use crate::binary::Binary;
use crate::docker::{Engine, docker, ended, logs, printed};
use crate::programs::Program;
use crate::repository::root;

/// Tags of the image. The compose files use the first, and the Helm chart the second.
pub(crate) const TAGS: [&str; 3] = ["codeq:latest", concat!("codeq:", env!("CARGO_PKG_VERSION")), "codeq:dev"];

/// Maximum size of the image, in bytes.
const IMAGE_BYTES_MAX: u64 = 60 << 20;

/// Time limit for the server in the image to become ready.
const READY_MAX: Duration = Duration::from_secs(20);

/// Common locations of the CA certificates.
const AUTHORITIES: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

/// The user of the image has no password, shell or privileges.
const PASSWD: &str = "root:x:0:0:root:/:/nologin\ncodeq:x:65532:65532:codeq:/var/lib/codeq:/nologin\n";
const GROUP: &str = "root:x:0:\ncodeq:x:65532:\n";
/// Resolve names from the container's `/etc/hosts` first, then by DNS.
const NSSWITCH: &str = "passwd: files\ngroup: files\nhosts: files dns\n";

/// Libraries that glibc loads at run time to resolve names. Newer versions of glibc include them.
const NAME_SERVICES: [&str; 3] = ["libnss_files.so.2", "libnss_dns.so.2", "libresolv.so.2"];

/// Builds the image and tests it.
///
/// # Errors
/// Fails if the image does not build, does not work or exceeds `IMAGE_BYTES_MAX`.
pub(crate) fn run(program: &Program) -> Result<()> {
    let program = program.optimised()?;
    let _engine = Engine::running()?;
    build(&program)?;
    let mut find = Command::new("find");
    let files = printed(find.arg(root().join("dist/rootfs")).args(["-type", "f", "-printf", "%10s  /%P\n"]))?;
    let mut files: Vec<&str> = files.lines().collect();
    files.sort_unstable();
    println!("{}", files.join("\n"));
    check()?;
    let bytes: u64 = docker(&["image", "inspect", "--format", "{{.Size}}", TAGS[0]])?.trim().parse()?;
    println!("{}: {:.1} MiB", TAGS.join(", "), bytes as f64 / f64::from(1 << 20));
    ensure!(bytes <= IMAGE_BYTES_MAX, "the image has {bytes} bytes, more than the limit of {IMAGE_BYTES_MAX}");
    Ok(())
}

/// Builds the image. Docker must be running.
///
/// # Errors
/// Fails if a required file is missing or the build fails.
pub(crate) fn build(program: &Path) -> Result<()> {
    build_with(program, |_| Ok(()))
}

/// Builds the image with the further files that `add` writes below its root folder.
///
/// # Errors
/// Fails if a required file is missing or the build fails.
pub(crate) fn build_with(program: &Path, add: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let dist = root().join("dist");
    if dist.exists() {
        fs::remove_dir_all(&dist).with_context(|| format!("cannot remove {}", dist.display()))?;
    }
    let rootfs = Rootfs(dist.join("rootfs"));
    rootfs.fill(program)?;
    add(&rootfs.0)?;
    for folder in ["pebble", "artifacts"] {
        fs::create_dir_all(dist.join("home").join(folder))?;
    }
    let mut command = Command::new("docker");
    command.args(["build", "--network", "none", "--file", "deploy/Dockerfile.scratch"]).current_dir(root());
    printed(command.args(TAGS.iter().flat_map(|tag| ["--tag", tag])).arg(".")).map(|_| ())
}

/// Writes the image to a file that `docker load` reads. Docker must be running.
///
/// # Errors
/// Fails if the image was not built.
pub(crate) fn save(to: &Path) -> Result<()> {
    docker(&["save", "--output", &to.display().to_string(), TAGS[0], TAGS[1]]).map(|_| ())
}

/// The root folder of the image.
pub(crate) struct Rootfs(pub(crate) PathBuf);

impl Rootfs {
    /// Writes the files of the image of `program`.
    pub(crate) fn fill(&self, program: &Path) -> Result<()> {
        let codeq = self.place("/usr/local/bin/codeq")?;
        fs::write(&codeq, Binary::stripped(program)?.bytes)?;
        fs::set_permissions(&codeq, fs::Permissions::from_mode(0o755))?;
        let folder = self.copy_libraries(program)?;
        for service in NAME_SERVICES.map(|name| folder.join(name)).iter().filter(|path| path.exists()) {
            self.copy(service, service)?;
        }
        let authorities = AUTHORITIES.iter().map(Path::new).find(|path| path.exists());
        let authorities = authorities.context("no CA certificates found on this machine; install ca-certificates")?;
        self.copy(authorities, Path::new(AUTHORITIES[0]))?;
        self.copy(&root().join("deploy/image/codeq.toml"), Path::new("/etc/codeq/codeq.toml"))?;
        for (path, text) in [("/etc/passwd", PASSWD), ("/etc/group", GROUP), ("/etc/nsswitch.conf", NSSWITCH)] {
            fs::write(self.place(path)?, text)?;
        }
        let temporary = self.0.join("tmp");
        fs::create_dir_all(&temporary)?;
        Ok(fs::set_permissions(&temporary, fs::Permissions::from_mode(0o1777))?)
    }

    /// Translates a path of the image to its path in `dist`, and creates the parent folders.
    fn place(&self, path: impl AsRef<Path>) -> Result<PathBuf> {
        let path = self.0.join(path.as_ref().strip_prefix("/").context("paths in the image must be absolute")?);
        fs::create_dir_all(path.parent().context("a file path has no parent folder")?)?;
        Ok(path)
    }

    /// Copies a file of this machine. Follows symbolic links.
    pub(crate) fn copy(&self, from: &Path, to: &Path) -> Result<()> {
        fs::copy(from, self.place(to)?).with_context(|| format!("cannot copy {}", from.display()))?;
        Ok(())
    }

    /// Copies the loader and the shared libraries of a binary, and returns the folder of the libraries. It is that of
    /// libc, because the root has no `ld.so.cache` with which the loader would find others, such as a compiler's.
    pub(crate) fn copy_libraries(&self, program: &Path) -> Result<PathBuf> {
        let listed = printed(Command::new("ldd").arg(program))?;
        if let Some(line) = listed.lines().find(|line| line.contains("not found")) {
            bail!("a shared library is missing: {}", line.trim());
        }
        let libraries = libraries_of(&listed);
        let libc = libraries.iter().find(|(name, _)| *name == "libc.so.6");
        let folder = libc.and_then(|(_, path)| path.parent()).context("the binary does not link to libc.so.6")?;
        // The name of the loader is an absolute path, which `join` keeps.
        libraries.iter().try_for_each(|(name, path)| self.copy(path, &folder.join(name)))?;
        Ok(folder.into())
    }
}

/// Parses the output of `ldd` into names and paths: `name => path (address)` for libraries, `path (address)` for the
/// loader, and no path for what the kernel provides.
fn libraries_of(listed: &str) -> Vec<(&str, &Path)> {
    let lines = listed.lines().map(|line| line.split_once("=>").unwrap_or((line, line)));
    let words = lines.filter_map(|(name, path)| name.split_whitespace().next().zip(path.split_whitespace().next()));
    words.map(|(name, path)| (name, Path::new(path))).filter(|(_, path)| path.is_absolute()).collect()
}

/// Tests the binary in the image, without a network and with a read-only root.
fn check() -> Result<()> {
    let image = TAGS[0];
    let alone = ["--network", "none", "--read-only", "--cap-drop", "ALL"];
    let run = |more: &[&str], arguments: &[&str]| {
        let mut command = Command::new("docker");
        ended(command.args(["run", "--rm"]).args(alone).args(more).arg(image).args(arguments))
    };
    let version = run(&[], &["version"])?;
    let version = String::from_utf8_lossy(&version.stdout).trim().to_owned();
    ensure!(version.starts_with("codeq "), "`codeq version` printed {version:?}");
    println!("in the image: {version}");

    // Nothing listens on this port, so "connection refused" shows that the name was resolved.
    let asked = ["health", "--live", "--endpoints", "http://a-name-of-this-container:9"];
    let named = run(&["--add-host", "a-name-of-this-container:127.0.0.1"], &asked)?;
    let said = String::from_utf8_lossy(&named.stderr).into_owned();
    ensure!(said.contains("refused"), "the image cannot resolve a name: {said}");
    let unknown = String::from_utf8_lossy(&run(&[], &asked)?.stderr).into_owned();
    ensure!(!unknown.contains("refused"), "the image resolves an unknown name: {unknown}");
    println!("in the image: names are resolved");

    let refused = run(&[], &["serve"])?;
    let said = String::from_utf8_lossy(&refused.stderr);
    ensure!(said.contains("no credentials are configured"), "the image does not ask for credentials: {said}");
    println!("in the image: the server does not start without credentials");

    let demonstration = ["--volume", "/var/lib/codeq", "--env", "CODEQ_INSECURE=true"];
    let container = Container::create(&[&alone[..], &demonstration, &[image]].concat())?;
    let authorities = container.file(AUTHORITIES[0])?.matches("BEGIN CERTIFICATE").count();
    ensure!(authorities > 0, "the image has no CA certificates");
    println!("in the image: {authorities} CA certificates");

    let first = container.serve()?;
    let again = container.serve()?;
    ensure!(first == again, "the node id changed from {first} to {again} after a restart");
    println!("in the image: node {first} created a data directory and reopened it after a restart");
    Ok(())
}

/// A container of the image. Dropping it removes the container.
struct Container(String);

impl Container {
    fn create(arguments: &[&str]) -> Result<Container> {
        Ok(Container(docker(&[&["create"], arguments].concat())?.trim().to_owned()))
    }

    /// Reads a file from the container.
    fn file(&self, path: &str) -> Result<String> {
        let copied = root().join("dist/copied");
        docker(&["cp", "--follow-link", &format!("{}:{path}", self.0), &copied.display().to_string()])?;
        let text = fs::read_to_string(&copied)?;
        fs::remove_file(&copied)?;
        Ok(text)
    }

    /// Starts the server, waits until it is ready, reads its node id and stops it.
    fn serve(&self) -> Result<String> {
        docker(&["start", &self.0])?;
        let asked = eventually(READY_MAX, || docker(&["exec", &self.0, "codeq", "health", "--ready"]));
        asked.with_context(|| logs(&self.0, None).unwrap_or_default().join("\n"))?;
        let members: Value =
            serde_json::from_str(&docker(&["exec", &self.0, "codeq", "member", "list", "-o", "json"])?)?;
        docker(&["stop", &self.0])?;
        let status = docker(&["inspect", "--format", "{{.State.ExitCode}}", &self.0])?;
        ensure!(status.trim() == "0", "the server exited with status {}", status.trim());
        Ok(members["nodes"][0]["id"].as_str().context("`codeq member list` shows no node id")?.to_owned())
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // Ignore errors: the container may already be gone.
        let _ = docker(&["rm", "--force", "--volumes", &self.0]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the parser of `ldd`'s output returns the loader and the libraries, and skips entries without a file.
    #[test]
    fn libraries_are_found_in_what_ldd_prints() {
        let printed = "\tlinux-vdso.so.1 (0x00007f)\n\tlibc.so.6 => /lib/x86_64-linux-gnu/libc.so.6 (0x00007e)\n\
                       \t/lib64/ld-linux-x86-64.so.2 (0x00007d)\n";
        let loader = "/lib64/ld-linux-x86-64.so.2";
        let expected = [("libc.so.6", Path::new("/lib/x86_64-linux-gnu/libc.so.6")), (loader, Path::new(loader))];
        assert_eq!(libraries_of(printed), expected);
        assert!(libraries_of("\tstatically linked\n").is_empty());
    }
}
