//! The socket in a data directory, for local commands. Only the user that owns it can connect: its mode is 0600 before
//! it listens.

use std::fs::Permissions;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use socket2::{Domain, SockAddr, Socket, Type};

/// Maximum number of connections that wait to be accepted.
const BACKLOG: i32 = 128;

/// Returns the path of the socket of a data directory. The socket need not exist.
pub fn path(directory: &Path) -> PathBuf {
    directory.join("codeq.sock")
}

/// A listening socket. Dropping it removes its name.
#[derive(Debug)]
pub struct LocalSocket {
    path: PathBuf,
    listener: UnixListener,
}

impl LocalSocket {
    /// Listens in a directory that this process has locked. Replaces the socket of an earlier process. Accepting
    /// connections does not block.
    ///
    /// # Errors
    /// Those of the operating system. The path of a socket can have about 100 bytes.
    pub fn bind(directory: &Path) -> io::Result<LocalSocket> {
        let path = path(directory);
        match std::fs::remove_file(&path) {
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => return Err(cause),
            _ => {}
        }
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.bind(&SockAddr::unix(&path)?)?;
        std::fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        socket.listen(BACKLOG)?;
        Ok(LocalSocket { path, listener: UnixListener::from(OwnedFd::from(socket)) })
    }

    /// Returns the socket's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a listener that accepts connections.
    ///
    /// # Errors
    /// The process has no file descriptors left.
    pub fn listener(&self) -> io::Result<UnixListener> {
        self.listener.try_clone()
    }
}

impl Drop for LocalSocket {
    fn drop(&mut self) {
        // The directory may already be removed.
        let _ = std::fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileTypeExt;
    use std::os::unix::net::UnixStream;

    use super::*;

    /// Goal: only the owner can connect, a socket of a killed process is replaced, and a dropped socket leaves no file.
    #[test]
    fn a_socket_is_its_owners_and_goes_with_its_server() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let name = path(folder.path());
        // A listener of the standard library does not remove its name, like a killed process.
        drop(UnixListener::bind(&name).expect("it can be made"));
        assert!(name.exists());
        let socket = LocalSocket::bind(folder.path()).expect("it replaces the old one");
        let found = std::fs::metadata(&name).expect("it is there");
        assert!(found.file_type().is_socket());
        assert_eq!(found.permissions().mode() & 0o777, 0o600);
        UnixStream::connect(&name).expect("it listens");
        drop(socket);
        assert!(!name.exists());
        let long = folder.path().join("x".repeat(120));
        std::fs::create_dir(&long).expect("it can be made");
        assert!(LocalSocket::bind(&long).is_err());
    }
}
