//! Crawls the sources of this repository's crates, and compares the sum with that of `find`.

use std::process::{Command, Stdio};

use codeq_testserver::TestServer;

#[tokio::test]
async fn the_sum_is_that_of_find() {
    let server = TestServer::with(&[("shards", "2")]).await;
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../crates");
    let crawl = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_crawl"));
        command.args(args).env("CODEQ_ENDPOINTS", server.url()).stdin(Stdio::null());
        command
    };
    let mut worker = crawl(&["work"]).spawn().expect("the program can be run");
    let measured = crawl(&["measure", folder]).output().expect("the program can be run");
    worker.kill().and_then(|()| worker.wait()).expect("the worker ends");

    let find = |kind| Command::new("find").args([folder, "-type", kind]).output().expect("find is installed").stdout;
    let [folders, files] = ["d", "f"].map(|kind| String::from_utf8(find(kind)).expect("it prints text"));
    let bytes: u64 = files.lines().map(|file| std::fs::metadata(file).expect("it exists").len()).sum();
    let (folders, files) = (folders.lines().count(), files.lines().count());
    let printed = String::from_utf8_lossy(&measured.stdout);
    assert_eq!(printed, format!("{folders} folders, {files} files, {bytes} bytes\n"), "{measured:?}");
    server.stop().await;
}
