//! Installs each package in an empty root folder and runs the server there, in a network namespace that has only a
//! loopback interface.
//!
//! The root folder contains the programs that the packages' scripts call, and their shared libraries. Nothing is
//! mounted in it.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{Client, Process, Server, Signal};
use pulldown_cmark::{Event, Options, Parser, Tag};
use serde_json::Value;

use crate::dist::content::DOCUMENTS;
use crate::dist::release::Release;
use crate::dist::{licences, packages};
use crate::docker::printed;
use crate::image::Rootfs;
use crate::programs::Folder;

/// Programs that the scripts of the packages call.
const PROGRAMS: [&str; 6] =
    ["/bin/sh", "/usr/bin/getent", "/usr/bin/install", "/usr/bin/rm", "/usr/sbin/groupadd", "/usr/sbin/useradd"];

const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

const SETTINGS: &str = "etc/codeq/codeq.env";

/// The folder of the generated credentials.
const CREDENTIALS: &str = "tmp/credentials";

/// User and group that need no entry in /etc/passwd.
const ROOT: &str = "0:0";

/// Time limit for a server to stop.
const STOP_MAX: Duration = Duration::from_secs(20);

/// A file that stands for the data of a server.
const KEPT: &str = "var/lib/codeq/kept";

/// Runs the checks in a child process that has its own network namespace.
///
/// # Errors
/// Fails if a package does not work.
pub(super) fn run() -> Result<()> {
    let mut command = Command::new("unshare");
    command.args(["--net", "--"]).arg(std::env::current_exe()?).args(["dist", "--apart"]);
    let status = command.status().context("cannot run unshare; install util-linux")?;
    ensure!(status.success(), "a package does not work; see the error above");
    Ok(())
}

/// Checks the packages in `dist`.
///
/// # Errors
/// Fails if a package does not work.
pub(super) fn apart(release: &Release, dist: &Path) -> Result<()> {
    printed(Command::new("ip").args(["link", "set", "lo", "up"]))?;
    let name = release.name();
    unpacked(&dist.join(format!("{name}.tar.gz")), &name).context("the tar archive")?;
    debian(&dist.join(packages::deb_name(release))).context("the Debian package")?;
    red_hat(&dist.join(packages::rpm_name(release))).context("the RPM package")
}

fn unpacked(archive: &Path, name: &str) -> Result<()> {
    let root = Root::new("tar", &[])?;
    printed(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(&root.path))?;
    root.copy_libraries(&root.path.join(name).join("codeq"))?;
    check_links(&root.path.join(name))?;
    ensure!(root.path.join(name).join(licences::FILE).exists(), "the licences of the dependencies are missing");
    ensure!(root.path.join(name).join("proto/producer.proto").exists(), "the .proto files are missing");
    root.serves(&format!("/{name}/codeq"), ROOT, &format!("{name}/systemd/codeq.env"))?;
    println!("tar: unpacked, ran");
    Ok(())
}

fn debian(package: &Path) -> Result<()> {
    let root = Root::new("deb", &PROGRAMS)?;
    for folder in ["info", "updates", "triggers"] {
        fs::create_dir_all(root.path.join("var/lib/dpkg").join(folder))?;
    }
    fs::write(root.path.join("var/lib/dpkg/status"), "")?;
    let dpkg = |arguments: &[&str]| {
        let mut command = Command::new("dpkg");
        // The root folder has the libraries, but not the packages to which they belong.
        command.arg(format!("--root={}", root.path.display())).args(["--force-depends", "--force-confold"]);
        printed(command.args(arguments))
    };
    let package = package.display().to_string();
    let kibibytes: u64 = dpkg(&["--field", &package, "Installed-Size"])?.trim().parse().context("no Installed-Size")?;
    dpkg(&["--install", &package])?;
    let binary = fs::metadata(root.path.join("usr/bin/codeq"))?.len() / 1024;
    ensure!(
        (binary..2 * binary).contains(&kibibytes),
        "Installed-Size is {kibibytes}, and the binary has {binary} KiB"
    );
    root.is_installed()?;
    root.changed(|| dpkg(&["--install", &package]))?;
    dpkg(&["--remove", "codeq"])?;
    root.is_removed()?;
    ensure!(root.path.join(SETTINGS).exists(), "removal deleted the settings");
    dpkg(&["--purge", "codeq"])?;
    let left = ["var/lib/codeq", "etc/codeq"].map(|path| root.path.join(path).exists());
    ensure!(left == [false, false], "purging left data or settings");
    println!("deb: installed, ran, upgraded, removed, purged");
    Ok(())
}

fn red_hat(package: &Path) -> Result<()> {
    let root = Root::new("rpm", &PROGRAMS)?;
    let rpm = |arguments: &[&str]| {
        let mut command = Command::new("rpm");
        printed(command.arg("--root").arg(&root.path).args(arguments))
    };
    let package = package.display().to_string();
    // The root folder has the libraries, but not the packages to which they belong.
    rpm(&["--install", "--nodeps", &package])?;
    rpm(&["--verify", "--nodeps", "codeq"])?;
    root.is_installed()?;
    root.changed(|| rpm(&["--upgrade", "--force", "--nodeps", &package]))?;
    rpm(&["--erase", "codeq"])?;
    root.is_removed()?;
    println!("rpm: installed, ran, upgraded, removed");
    Ok(())
}

/// Checks that the links and images of the pages below `folder` lead to installed files.
fn check_links(folder: &Path) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            check_links(&path)?;
        } else if path.extension().is_some_and(|ending| ending == "md") {
            for event in Parser::new_ext(&fs::read_to_string(&path)?, Options::ENABLE_TABLES) {
                let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event else { continue };
                let file = dest_url.split('#').next().unwrap_or_default();
                ensure!(file.contains(':') || folder.join(file).exists(), "{} links to {file}", path.display());
            }
        }
    }
    Ok(())
}

/// A root folder with a few programs. Dropping it deletes the folder.
struct Root {
    path: PathBuf,
    _folder: Folder,
}

impl Root {
    fn new(name: &str, programs: &[&str]) -> Result<Root> {
        let folder = Folder::new(&format!("dist-{name}"))?;
        let root = Root { path: folder.within("root"), _folder: folder };
        for (path, text) in [
            ("etc/passwd", "root:x:0:0:root:/:/bin/sh\n"),
            ("etc/group", "root:x:0:\n"),
            ("etc/shadow", "root:*:::::::\n"),
            ("etc/nsswitch.conf", "passwd: files\ngroup: files\n"),
            ("dev/null", ""),
        ] {
            fs::create_dir_all(root.path.join(path).parent().context("a file has a parent folder")?)?;
            fs::write(root.path.join(path), text)?;
        }
        for program in programs {
            Rootfs(root.path.clone()).copy(Path::new(program), Path::new(program))?;
            root.copy_libraries(Path::new(program))?;
        }
        fs::create_dir_all(root.path.join("tmp"))?;
        fs::set_permissions(root.path.join("tmp"), fs::Permissions::from_mode(0o1777))?;
        Ok(root)
    }

    fn copy_libraries(&self, program: &Path) -> Result<()> {
        Rootfs(self.path.clone()).copy_libraries(program).map(drop)
    }

    /// Returns a command that runs a program in this root folder.
    fn command(&self, owner: &str, program: &str) -> Command {
        let mut command = Command::new("chroot");
        command
            .arg(format!("--userspec={owner}"))
            .arg(&self.path)
            .arg(program)
            .env_clear()
            .envs([("HOME", "/tmp"), ("PATH", PATH)]);
        command
    }

    /// Checks the version, starts a server with the example settings and new credentials, and completes a task.
    fn serves(&self, codeq: &str, owner: &str, settings: &str) -> Result<()> {
        let version = printed(self.command(owner, codeq).arg("--version"))?;
        ensure!(version.trim() == concat!("codeq ", env!("CARGO_PKG_VERSION")), "unexpected version {version}");
        let text = fs::read_to_string(self.path.join(settings))?;
        let examples = text.lines().filter_map(|line| line.strip_prefix('#')?.split_once('='));
        let create = ["credentials", "create", "--format", "env", "--out", &format!("/{CREDENTIALS}")];
        printed(self.command(owner, codeq).args(create))?;
        let read = |name: &str| fs::read_to_string(self.path.join(CREDENTIALS).join(name));
        let (credentials, producer, worker) = (read("codeq.env")?, read("producer.token")?, read("worker.token")?);
        fs::remove_dir_all(self.path.join(CREDENTIALS))?;
        let mut command = self.command(owner, codeq);
        command.envs(credentials.lines().filter_map(|line| line.split_once('=')));
        command.env("CODEQ_AUTH_MODE", "configured").envs(examples.filter(|(name, _)| !name.contains(' ')));
        command.args(["serve", "--http-addr", "127.0.0.1:0", "--disk-low", "0", "--disk-critical", "0"]);
        command.args(["--data-dir", if owner == ROOT { "/tmp/data" } else { "/var/lib/codeq" }]);
        let mut server = Server::ready(Process::start(command, None)?)?;
        let health = Client::connect(server.addr())?.get("/healthz")?;
        ensure!(health.status == 200, "/healthz: {health}");

        let ask = |token: &str, arguments: &[&str]| -> Result<Value> {
            let mut command = self.command(owner, codeq);
            command.env("CODEQ_TOKEN", token.trim()).args(["--endpoints", &server.url()]).args(arguments);
            let printed = printed(command.args(["--output", "json"]))?;
            serde_json::from_str(&printed).with_context(|| format!("not JSON: {printed}"))
        };
        let created = ask(&producer, &["task", "create", "mail", "{}"])?;
        let claimed = ask(&worker, &["task", "claim", "mail"])?;
        let text = |name: &str| claimed[name].as_str().with_context(|| format!("no {name} in {claimed}"));
        let id = text("id")?;
        let token = text("leaseToken")?;
        ensure!(created["id"] == id, "created {created}, claimed {claimed}");
        ask(&worker, &["task", "complete", id, "--lease-token", token])?;
        let task = ask(&producer, &["task", "get", id])?;
        ensure!(task["status"] == "COMPLETED", "the task is not completed: {task}");
        server.process.signal(Signal::SIGTERM)?;
        let end = server.process.end(STOP_MAX)?;
        ensure!(end.status == Some(0), "the server exited with {:?}", end.status);
        Ok(())
    }

    /// Checks an installed package: owners, files, and the server as the user `codeq`.
    fn is_installed(&self) -> Result<()> {
        let passwd = fs::read_to_string(self.path.join("etc/passwd"))?;
        let user = passwd.lines().find_map(|line| line.strip_prefix("codeq:x:")).context("there is no user codeq")?;
        let uid: u32 = user.split(':').next().unwrap_or_default().parse()?;
        let data = fs::metadata(self.path.join("var/lib/codeq"))?;
        ensure!(data.uid() == uid && data.mode() & 0o777 == 0o700, "wrong owner or mode of /var/lib/codeq");
        let settings = fs::metadata(self.path.join(SETTINGS))?;
        ensure!(settings.uid() == 0 && settings.mode() & 0o777 == 0o600, "wrong owner or mode of the settings");
        for path in [
            "usr/lib/systemd/system/codeq.service",
            "usr/share/man/man1/codeq.1",
            "usr/share/doc/codeq/README.md",
            "usr/share/codeq/proto/worker.proto",
        ] {
            ensure!(self.path.join(path).exists(), "/{path} is not installed");
        }
        check_links(&self.path.join(DOCUMENTS))?;
        let has_licences = |folder: &&str| self.path.join(folder).join(licences::FILE).exists();
        ensure!([DOCUMENTS, "usr/share/licenses/codeq"].iter().any(has_licences), "the licences are not installed");
        // The machine that runs the check has the libraries of the binary.
        self.copy_libraries(&self.path.join("usr/bin/codeq"))?;
        self.serves("/usr/bin/codeq", "codeq:codeq", SETTINGS)
    }

    /// Checks that an upgrade keeps changed settings and data.
    fn changed(&self, upgrade: impl FnOnce() -> Result<String>) -> Result<()> {
        let changed = "CODEQ_HTTP_ADDR=127.0.0.1:8081\n";
        fs::write(self.path.join(SETTINGS), changed)?;
        fs::write(self.path.join(KEPT), "")?;
        upgrade()?;
        ensure!(fs::read_to_string(self.path.join(SETTINGS))? == changed, "an upgrade replaced the settings");
        ensure!(self.path.join(KEPT).exists(), "an upgrade deleted the data");
        Ok(())
    }

    fn is_removed(&self) -> Result<()> {
        ensure!(!self.path.join("usr/bin/codeq").exists(), "removal left the binary");
        ensure!(!self.path.join(DOCUMENTS).exists(), "removal left the manual");
        ensure!(self.path.join(KEPT).exists(), "removal deleted the data");
        Ok(())
    }
}
