//! Integration tests: nodes on the loopback interface with real threads, sockets and files.

mod addresses;
mod alone;
mod away;
mod buffered;
mod consistency;
mod founder;
mod full_disk;
mod memory;
mod operate;
mod peer_tls;
mod readiness;
mod register;
mod restoring;
mod story;
mod threads;
mod three_nodes;
mod time;
mod tokens;

/// Sends the log of the nodes to the test output and to the buffer of [`logged`].
fn log() {
    // Another test may have installed the subscriber already.
    let _ = tracing_subscriber::fmt().with_ansi(false).with_writer(Log::default).try_init();
}

/// Returns all log lines of the nodes in this process.
fn logged() -> Vec<String> {
    String::from_utf8_lossy(&LOG.lock().expect("nothing panics while it holds this lock"))
        .lines()
        .map(Into::into)
        .collect()
}

static LOG: std::sync::Mutex<Vec<u8>> = std::sync::Mutex::new(Vec::new());

/// Stores the log output and forwards it to the test output.
#[derive(Default)]
struct Log(tracing_subscriber::fmt::TestWriter);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        LOG.lock().expect("nothing panics while it holds this lock").extend_from_slice(bytes);

        self.0.write_all(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.0.flush()
    }
}
