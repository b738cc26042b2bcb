//! Builds the archive and the packages with `tar`, `dpkg-deb` and `rpmbuild`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::binary::Binary;
use crate::dist::content::{DOCUMENTS, File, SHARED, write};
use crate::dist::release::Release;
use crate::docker::printed;
use crate::programs::Folder;

const SUMMARY: &str = "durable, multi-tenant task queue over HTTP";

/// Creates the system user. `useradd` is the same program on Debian and on Red Hat.
const CREATE_USER: &str = "\
getent group codeq >/dev/null || groupadd --system codeq
getent passwd codeq >/dev/null || useradd --system --gid codeq --home-dir /var/lib/codeq --no-create-home \
    --shell /usr/sbin/nologin codeq
";
/// The packages neither start nor restart the service: the operator decides when a node of a cluster restarts.
const RELOAD: &str = "if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi\n";
const STOP: &str = "if [ -d /run/systemd/system ]; then systemctl disable --now codeq.service; fi\n";

/// Places that differ between Debian and Red Hat.
const RED_HAT: [(&str, &str); 3] = [
    ("zsh/vendor-completions", "zsh/site-functions"),
    ("doc/codeq/copyright", "licenses/codeq/LICENSE"),
    ("doc/codeq/THIRD-PARTY", "licenses/codeq/THIRD-PARTY"),
];

/// Folders that belong to the RPM package with all their content.
const OWN_FOLDERS: [&str; 4] = ["etc/codeq", DOCUMENTS, SHARED, "usr/share/licenses/codeq"];

pub(super) fn deb_name(release: &Release) -> String {
    let arch = release.arch.replace("x86_64", "amd64").replace("aarch64", "arm64");
    format!("codeq_{}_{arch}.deb", release.sortable())
}

pub(super) fn rpm_name(release: &Release) -> String {
    format!("codeq-{}-1.{}.rpm", release.sortable(), release.arch)
}

/// Builds the tar archive.
///
/// # Errors
/// Fails if `tar` fails.
pub(super) fn tar(release: &Release, files: &[File], dist: &Path) -> Result<PathBuf> {
    let folder = Folder::new("dist-tar")?;
    let name = release.name();
    write(files, &folder.within(&name), |file| file.portable.clone())?;
    let to = dist.join(format!("{name}.tar.gz"));
    let mut command = Command::new("tar");
    command.args(["--sort=name", "--owner=root:0", "--group=root:0", "--use-compress-program=gzip -n"]);
    command.arg(format!("--mtime=@{}", release.seconds)).arg("-C").arg(folder.within("")).arg("-cf").arg(&to);
    printed(command.arg(name))?;
    Ok(to)
}

/// Builds the Debian package.
///
/// # Errors
/// Fails if the binary does not use the GNU C library, or if `dpkg-deb` fails.
pub(super) fn deb(release: &Release, files: &[File], binary: &Binary, dist: &Path) -> Result<PathBuf> {
    let folder = Folder::new("dist-deb")?;
    let to = dist.join(deb_name(release));
    write(files, &folder.within(""), |file| file.installed.clone())?;
    let version = release.sortable();
    let libc = libc(&binary.needs)?;
    let arch = to.file_stem().and_then(|name| name.to_str()?.rsplit('_').next()).unwrap_or_default();
    let kibibytes = installed_kibibytes(files);
    let control = format!(
        "Package: codeq\nVersion: {version}\nArchitecture: {arch}\nMaintainer: codeq\n\
         Installed-Size: {kibibytes}\nDepends: libc6 (>= {libc}), libgcc-s1, passwd\n\
         Section: net\nPriority: optional\nDescription: {SUMMARY}\n"
    );
    // The package does not contain the data folder, because dpkg would try to delete it on removal.
    let data = "[ -d /var/lib/codeq ] || install -d -m 700 -o codeq -g codeq /var/lib/codeq\n";
    let when = |action: &str, lines: &str| format!("if [ \"$1\" = {action} ]; then\n{lines}fi\n");
    let about = folder.within("DEBIAN");
    fs::create_dir(&about)?;
    fs::write(about.join("control"), control)?;
    fs::write(about.join("conffiles"), "/etc/codeq/codeq.env\n")?;
    for (name, lines) in [
        ("postinst", when("configure", &format!("{CREATE_USER}{data}{RELOAD}"))),
        ("prerm", when("remove", STOP)),
        ("postrm", format!("{}{RELOAD}", when("purge", "rm -rf /var/lib/codeq\n"))),
    ] {
        fs::write(about.join(name), format!("#!/bin/sh\nset -e\n{lines}"))?;
        printed(Command::new("chmod").arg("755").arg(about.join(name)))?;
    }
    let mut command = Command::new("dpkg-deb");
    command.env("SOURCE_DATE_EPOCH", release.seconds.to_string()).args(["--build", "--root-owner-group"]);
    printed(command.args(["-Zgzip", "-z6"]).arg(folder.within("")).arg(&to))?;
    Ok(to)
}

/// Builds the RPM package.
///
/// # Errors
/// Fails if `rpmbuild` fails.
pub(super) fn rpm(release: &Release, files: &[File], dist: &Path) -> Result<PathBuf> {
    let folder = Folder::new("dist-rpm")?;
    let place = |file: &File| RED_HAT.iter().fold(file.installed.clone(), |path, (from, to)| path.replace(from, to));
    write(files, &folder.within("files"), place)?;
    let plain =
        files.iter().map(place).filter(|path| !path.is_empty() && !OWN_FOLDERS.iter().any(|own| path.starts_with(own)));
    let plain: String = plain.map(|path| format!("/{path}\n")).collect();
    let version = release.sortable();
    let from = folder.within("files").display().to_string();
    // An upgrade runs the scripts of the old package too, with an argument above 0.
    let spec = format!(
        "Name: codeq\nVersion: {version}\nRelease: 1\nSummary: {SUMMARY}\nLicense: Apache-2.0\n\
         Requires(pre): /usr/sbin/useradd\n\
         %description\n{SUMMARY}\n%install\nmkdir -p %{{buildroot}}/var/lib/codeq\ncp -a {from}/. %{{buildroot}}\n\
         %pre\n{CREATE_USER}%post\n{RELOAD}%preun\nif [ \"$1\" = 0 ]; then\n{STOP}fi\n%postun\n{RELOAD}%files\n\
         %defattr(-, root, root)\n%dir /etc/codeq\n%config(noreplace) /etc/codeq/codeq.env\n\
         %dir %attr(700, codeq, codeq) /var/lib/codeq\n%doc /{DOCUMENTS}\n%license /usr/share/licenses/codeq\n\
         /{SHARED}\n{plain}"
    );
    fs::write(folder.within("codeq.spec"), spec)?;
    let mut command = Command::new("rpmbuild");
    command.env("SOURCE_DATE_EPOCH", release.seconds.to_string()).arg("-bb");
    for (name, value) in [
        ("_topdir", folder.within("top").display().to_string()),
        ("_rpmdir", dist.display().to_string()),
        ("_rpmfilename", rpm_name(release)),
        ("_buildhost", "localhost".into()),
        ("_binary_payload", "w6.gzdio".into()),
        ("use_source_date_epoch_as_buildtime", "1".into()),
        ("clamp_mtime_to_source_date_epoch", "1".into()),
        // The files are installed as they are.
        ("__os_install_post", "%{nil}".into()),
        ("debug_package", "%{nil}".into()),
    ] {
        command.args(["--define", &format!("{name} {value}")]);
    }
    printed(command.arg(folder.within("codeq.spec")))?;
    Ok(dist.join(rpm_name(release)))
}

/// The disk space of the installed files as Debian estimates it: each is rounded up to 1 KiB, and a folder takes 1 KiB.
fn installed_kibibytes(files: &[File]) -> usize {
    let installed = || files.iter().filter(|file| !file.installed.is_empty());
    let folders: BTreeSet<&Path> =
        installed().flat_map(|file| Path::new(&file.installed).ancestors().skip(1)).collect();
    folders.len() + installed().map(|file| file.bytes.len().div_ceil(1024)).sum::<usize>()
}

/// Returns the oldest version of the C library with which the binary runs.
fn libc(needs: &BTreeSet<(String, String)>) -> Result<String> {
    let numbers = |(_, version): &(String, String)| {
        let mut parts = version.strip_prefix("GLIBC_")?.split('.').map(str::parse);
        Some((parts.next()?.ok()?, parts.next()?.ok()?))
    };
    let (major, minor): (u32, u32) =
        needs.iter().filter_map(numbers).max().context("the binary does not use the GNU C library")?;
    Ok(format!("{major}.{minor}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: versions are compared as numbers, and names that are not versions are ignored.
    #[test]
    fn package_needs_the_newest_version_of_libc() {
        let needs = ["GLIBC_2.9", "GLIBC_2.34", "GLIBC_2.2.5", "GLIBC_PRIVATE", "GCC_3.0"];
        let needs = needs.map(|version| ("a library".to_owned(), version.to_owned())).into();
        assert_eq!(libc(&needs).expect("there are versions"), "2.34");
        assert!(libc(&BTreeSet::new()).is_err());
    }
}
