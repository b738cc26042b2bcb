//! Small file systems, each backed by a file. Tests fill them up, freeze them or cut their power. Mounting
//! requires root.

use std::fs::File;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use harness::printed;
use nix::sys::statvfs::statvfs;

/// Bytes per write.
const PIECE: usize = 64 << 10;

/// The program that [`Disk::cut_power`] needs, with its Debian package.
pub(crate) const CUTS_POWER: (&str, &str) = ("xfs_io -V", "xfsprogs");

/// A mounted file system. Dropping it unmounts and deletes it.
pub(crate) struct Disk {
    mounted_at: PathBuf,
    image: PathBuf,
}

impl Disk {
    /// Creates a file system of `bytes` bytes and mounts it at `folder`. It is visible only to this thread, and to the
    /// threads and processes that it starts from now on.
    ///
    /// # Errors
    /// Fails if there is no space for the file, if `mkfs.ext4` is missing, or if this process may not mount.
    pub(crate) fn mount(folder: PathBuf, bytes: u64) -> Result<Disk> {
        #[cfg(target_os = "linux")]
        isolate_mounts()?;
        std::fs::create_dir_all(&folder)?;
        let image = folder.with_extension("img");
        File::create(&image)?.set_len(bytes)?;
        // Reserve no blocks for root, and remount read-only on errors instead of panicking the kernel.
        let mut make = Command::new("mkfs.ext4");
        printed(make.args(["-q", "-m", "0", "-e", "remount-ro"]).arg(&image))?;
        let disk = Disk { mounted_at: folder, image };
        disk.attach().context("cannot mount a file system; this requires root and loop devices")?;
        Ok(disk)
    }

    fn attach(&self) -> Result<()> {
        printed(Command::new("mount").args(["-o", "loop"]).arg(&self.image).arg(&self.mounted_at)).map(drop)
    }

    /// Returns the space that files take.
    ///
    /// # Errors
    /// Fails if the file system does not report it.
    pub(crate) fn used_bytes(&self) -> Result<u64> {
        let space = statvfs(&self.mounted_at)?;
        Ok((space.blocks() - space.blocks_free()) * space.fragment_size())
    }

    /// Returns the space that files can still take.
    ///
    /// # Errors
    /// Fails if the file system does not report it.
    pub(crate) fn free_bytes(&self) -> Result<u64> {
        let space = statvfs(&self.mounted_at)?;
        Ok(space.blocks_available() * space.fragment_size())
    }

    fn ballast(&self) -> PathBuf {
        self.mounted_at.join("ballast")
    }

    /// Fills the disk until `left` bytes are free. With 0, writes until the disk is full.
    ///
    /// # Errors
    /// Fails on any error other than a full disk.
    pub(crate) fn fill(&self, left: u64) -> Result<()> {
        let mut ballast = File::options().create(true).append(true).open(self.ballast())?;
        let free = self.free_bytes()?;
        let taken = if left == 0 { u64::MAX } else { free.saturating_sub(left) };
        let zeros = std::io::repeat(0).take(taken);
        let filled = std::io::copy(&mut std::io::BufReader::with_capacity(PIECE, zeros), &mut ballast);
        let is_full = |error: &std::io::Error| error.kind() == std::io::ErrorKind::StorageFull;
        match filled.and_then(|_| ballast.flush()).and_then(|()| ballast.sync_all()) {
            Err(error) if !is_full(&error) => Err(error).context("cannot fill the disk"),
            _ => Ok(()),
        }
    }

    /// Deletes the file that [`Disk::fill`] wrote.
    ///
    /// # Errors
    /// Fails if the disk was not filled.
    pub(crate) fn make_room(&self) -> Result<()> {
        Ok(std::fs::remove_file(self.ballast())?)
    }

    /// Blocks all writes, as a disk that does not respond, until the returned guard is dropped.
    ///
    /// # Errors
    /// Fails if `fsfreeze` fails.
    pub(crate) fn freeze(&self) -> Result<Frozen<'_>> {
        printed(Command::new("fsfreeze").arg("--freeze").arg(&self.mounted_at))?;
        Ok(Frozen(self))
    }

    /// Drops the writes that have not reached the disk, as a power loss does. Requires [`CUTS_POWER`].
    ///
    /// # Errors
    /// Fails if `xfs_io` fails.
    pub(crate) fn cut_power(&self) -> Result<()> {
        // ext4 has the same ioctl as XFS. Without `-f`, it flushes neither data nor the journal.
        printed(Command::new("xfs_io").args(["-x", "-c", "shutdown"]).arg(&self.mounted_at)).map(drop)
    }

    /// Mounts the file system again after [`Disk::cut_power`], which replays its journal.
    ///
    /// # Errors
    /// Fails if a process still uses the file system.
    pub(crate) fn restore_power(&self) -> Result<()> {
        printed(Command::new("umount").arg(&self.mounted_at))?;
        self.attach()
    }
}

/// Moves this thread into a new mount namespace.
///
/// A container that starts on this machine briefly holds a copy of each of the machine's mounts. Meanwhile, `umount`
/// succeeds without closing the file system, and `mount` attaches the same one again, even if it is shut down.
#[cfg(target_os = "linux")]
fn isolate_mounts() -> Result<()> {
    use nix::sched::{CloneFlags, unshare};

    unshare(CloneFlags::CLONE_NEWNS).context("cannot create a mount namespace; this requires root")?;
    // With systemd, new mounts would otherwise propagate back to the machine.
    printed(Command::new("mount").args(["--make-rslave", "/"])).map(drop)
}

/// A frozen disk. Dropping it unfreezes the disk.
pub(crate) struct Frozen<'a>(&'a Disk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        // Ignore errors: the disk may already be unfrozen.
        let _ = Command::new("fsfreeze").arg("--unfreeze").arg(&self.0.mounted_at).status();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Ignore errors: a file that remains is in the build folder.
        let _ = Command::new("umount").arg("--lazy").arg(&self.mounted_at).status();
        let _ = std::fs::remove_file(&self.image);
    }
}
