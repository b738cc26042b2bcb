//! The user who owns the data directory.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::process::geteuid;
use server::{Data, Exit, NodeError, StartError, StorageError};

/// Returns an error message if this process would create files that the owner of its data directory cannot open.
pub(super) fn refusal(data: &Data) -> Option<String> {
    let Data::Directory(directory) = data else { return None };
    let owners: Vec<u32> = owners(directory).chain(owners(&directory.join("wal"))).collect();
    let owner = locked_out(geteuid().as_raw(), &owners)?;
    let directory = directory.display();
    Some(format!(
        "the data in {directory} belongs to user id {owner}, who could not open the files that root creates; run the \
         server as that user, or give the data to root with: chown -R 0 {directory}"
    ))
}

/// The owners of the files in a folder. The server reports a folder that cannot be read.
fn owners(folder: &Path) -> impl Iterator<Item = u32> + use<> {
    let files = folder.read_dir().into_iter().flatten().filter_map(|entry| entry.ok()?.metadata().ok());
    files.filter(std::fs::Metadata::is_file).map(|file| file.uid())
}

/// The owner whom a server of `user` would lock out. A directory in which root has written before is root's.
fn locked_out(user: u32, owners: &[u32]) -> Option<u32> {
    owners.first().copied().filter(|_| user == 0 && !owners.contains(&0))
}

/// The command that gives this process its data directory, if the server has failed for lack of access.
pub(super) fn remedy(exit: &Exit, data: &Data) -> Option<String> {
    let (Exit::Start(StartError::Storage(error)) | Exit::Node(NodeError::Storage(error))) = exit else { return None };
    match (error, data) {
        (StorageError::Failed { cause, .. }, Data::Directory(path)) if cause.kind() == ErrorKind::PermissionDenied => {
            let command = if path.exists() { "chown -R" } else { "install -d -m 700 -o" };
            Some(format!("{command} {} {}", geteuid().as_raw(), path.display()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_is_refused_only_among_the_files_of_another_user() {
        assert_eq!(locked_out(0, &[65532, 65532]), Some(65532));
        assert_eq!([locked_out(0, &[]), locked_out(0, &[65532, 0]), locked_out(1000, &[65532])], [None; 3]);
    }

    #[test]
    fn only_missing_access_has_a_remedy() {
        let of = |kind: ErrorKind| {
            let error = StorageError::Failed { doing: "open", file: "wal/1".into(), cause: kind.into() };
            remedy(&Exit::Node(NodeError::Storage(error)), &Data::Directory("src".into()))
        };
        assert_eq!(of(ErrorKind::PermissionDenied), Some(format!("chown -R {} src", geteuid().as_raw())));
        assert_eq!(of(ErrorKind::StorageFull), None);
    }
}
