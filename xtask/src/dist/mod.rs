//! `cargo xtask dist`: builds everything that a release publishes, without a network: archive, packages, container
//! image, bill of materials and checksums. Requires the programs `dpkg-deb` and `rpmbuild`, and for the image a
//! running Docker daemon.
//!
//! All times are the time of the commit, so that two builds of one commit are equal.

mod check;
mod content;
mod dependencies;
mod licences;
mod manual;
mod packages;
mod release;
mod sbom;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::binary::Binary;
use crate::dist::content::File;
use crate::dist::dependencies::Dependencies;
use crate::dist::release::Release;
use crate::docker::{Engine, has_daemon, printed};
use crate::image;
use crate::programs::{Program, install, target};

#[derive(Args)]
pub(crate) struct DistArgs {
    #[command(flatten)]
    program: Program,
    /// Install and run each package in an empty root folder. Requires root. Installs dpkg, rpm and Docker if they are
    /// missing.
    #[arg(long)]
    check: bool,
    /// Do not build the container image, which requires a running Docker daemon.
    #[arg(long)]
    no_image: bool,
    /// Set in the child process that runs in its own network namespace.
    #[arg(long, hide = true)]
    apart: bool,
}

/// Builds the release, and with `--check` installs and runs it.
///
/// # Errors
/// Fails if a part cannot be built, or does not work.
pub(crate) fn run(args: &DistArgs) -> Result<()> {
    let release = Release::current()?;
    let dist = target().join("dist");
    if args.apart {
        return check::apart(&release, &dist);
    }
    let _engine = (args.check && !args.no_image).then(Engine::running).transpose()?;
    ensure!(args.no_image || has_daemon(), "no Docker daemon answers; start one, or omit the image with --no-image");
    let program = args.program.optimised()?;
    if dist.exists() {
        std::fs::remove_dir_all(&dist).with_context(|| format!("cannot remove {}", dist.display()))?;
    }
    std::fs::create_dir_all(&dist)?;
    if args.check {
        install(&[("dpkg-deb --version", "dpkg"), ("rpmbuild --version", "rpm")])?;
    }
    let dependencies = Dependencies::read()?;
    let binary = Binary::stripped(&program)?;
    let files = content::files(&program, &binary, &dependencies)?;
    let mut made = vec![
        packages::tar(&release, &files, &dist)?,
        packages::deb(&release, &files, &binary, &dist)?,
        packages::rpm(&release, &files, &dist)?,
        dist.join(format!("{}.cdx.json", release.name())),
    ];
    std::fs::write(&made[3], sbom::write(&release, &dependencies)?)?;
    if !args.no_image {
        made.push(packed_image(&program, &files, &dist.join(format!("{}-image.tar", release.name())))?);
    }
    let names = made.iter().filter_map(|path| path.file_name());
    let sums = printed(Command::new("sha256sum").args(names).current_dir(&dist))?;
    std::fs::write(dist.join("SHA256SUMS"), sums)?;
    for path in made {
        println!("{:>6.1} MB  {}", std::fs::metadata(&path)?.len() as f64 / 1e6, path.display());
    }
    if args.check { check::run() } else { Ok(()) }
}

/// Builds the container image and writes it in the format of `docker load`, compressed.
fn packed_image(program: &Path, files: &[File], to: &Path) -> Result<PathBuf> {
    let licences = |file: &File| if file.is_licence() { file.installed.clone() } else { String::new() };
    image::build_with(program, |rootfs| content::write(files, rootfs, licences))?;
    image::save(to)?;
    printed(Command::new("gzip").args(["-n9", "--force"]).arg(to))?;
    Ok(to.with_extension("tar.gz"))
}
