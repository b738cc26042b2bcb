//! Backups and exports through standard input and standard output.

use std::process::Output;

use server::offline::verify_stream;

use crate::backup::{create, shown, stop};
use crate::process::{Codeq, codeq};
use crate::task::{MemoryServer, feed};

/// Checks the exit status and a text on standard error, and returns standard output.
#[track_caller]
fn check(end: Output, status: i32, note: &str) -> Vec<u8> {
    let notes = String::from_utf8_lossy(&end.stderr);
    assert!(end.status.code() == Some(status) && notes.contains(note), "{}: {notes}", end.status);
    end.stdout
}

/// Goal: a backup passes through pipes without leaving a file, and an incomplete one never succeeds.
#[test]
fn a_backup_passes_through_pipes() {
    let (data, temporary) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (server, addr) = Codeq::serve(&shown(&data.path().join("old")), &["--shards", "2"]);
    let command = |args: &[&str]| {
        let mut command = codeq(args, &[("CODEQ_ENDPOINTS", &addr), ("TMPDIR", &shown(temporary.path()))]);
        command.current_dir(temporary.path());
        command
    };
    let run = |args: &[&str], input: &[u8]| feed(command(args), input).join().unwrap();
    let saved = create(&addr, "mail");
    let backup = check(run(&["snapshot", "save", "-"], b""), 0, "saved 1 task in 2 shards");
    let late = create(&addr, "mail");

    let half = &backup[..backup.len() / 3];
    check(run(&["snapshot", "verify", "-"], &backup), 0, "");
    check(run(&["snapshot", "inspect", "/dev/stdin"], &backup), 0, "");
    check(run(&["snapshot", "verify", "-"], half), 6, "");
    check(run(&["snapshot", "verify", "-"], b""), 1, "the input is empty");
    check(run(&["snapshot", "restore", "-", "--yes"], half), 1, "the file ends in the middle");
    check(run(&["snapshot", "restore", "-", "--yes"], &[b"age-encryption.org/v1", half].concat()), 1, "age --decrypt");
    check(run(&["task", "get", &late], b""), 0, "");
    check(run(&["snapshot", "restore", "-", "--yes"], &backup), 0, "");
    check(run(&["task", "get", &saved], b""), 0, "");
    check(run(&["task", "get", &late], b""), 10, "task_not_found");
    let new = shown(&data.path().join("new"));
    assert!(
        check(run(&["snapshot", "restore", "-", "--data-dir", &new], &backup), 0, "").starts_with(b"restored 1 task")
    );

    let mut damaged = backup.clone();
    damaged[backup.len() / 4] ^= 1;
    assert_eq!(verify_stream(&*damaged).unwrap_err().to_string(), "shard-0.sqlite differs from its checksum");
    assert!(verify_stream(half).is_err());
    let (_, closed) = std::io::pipe().unwrap();
    let unread = command(&["snapshot", "save", "-"]).stdout(closed).output().unwrap();
    check(unread, 1, "cannot write to standard output");
    assert_eq!(temporary.path().read_dir().unwrap().count(), 0);
    stop(server);
}

/// Goal: an export that was cut off in its pipe creates no task.
#[test]
fn an_export_passes_through_pipes() {
    let (source, target) = (MemoryServer::start(&[]), MemoryServer::start(&[]));
    source.create("mail", "[7]", &[]);
    let export = String::from_utf8(check(source.with_input(&["export", "-"], ""), 0, "exported: tasks 1")).unwrap();
    let (without_end, _) = export.trim_end().rsplit_once('\n').unwrap();
    check(target.with_input(&["import", "-"], without_end), 1, "is incomplete");
    let edited = format!("\u{feff}{}", export.replace('\n', "\r\n"));
    assert!(check(target.with_input(&["import", "-"], edited), 0, "").starts_with(b"imported: tasks 1,"));
    assert_eq!(target.line("task claim mail --field payload"), "[7]\n");
    source.stop();
    target.stop();
}
