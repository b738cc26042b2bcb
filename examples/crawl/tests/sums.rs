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

    let found = Command::new("find").args([folder, "-printf", "%y %s\\n"]).output().expect("find is installed").stdout;
    let found = String::from_utf8(found).expect("it prints text");
    let sizes = |kind| found.lines().filter_map(move |line| line.strip_prefix(kind)?.parse::<u64>().ok());
    let (folders, files, bytes) = (sizes("d ").count(), sizes("f ").count(), sizes("f ").sum::<u64>());
    let printed = String::from_utf8_lossy(&measured.stdout);
    assert_eq!(printed, format!("{folders} folders, {files} files, {bytes} bytes\n"), "{measured:?}");
    server.stop().await;
}
