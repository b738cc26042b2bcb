//! What commands show while they wait, and what they say at Ctrl-C.

use std::fs::File;
use std::io::Read;
use std::os::unix::process::ExitStatusExt;
use std::process::Child;

use nix::pty::openpty;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::process::codeq;
use crate::task::MemoryServer;
use crate::vocabulary::words;

/// A command whose standard error is a terminal.
pub(crate) struct OnTerminal {
    child: Child,
    screen: File,
    shown: String,
}

impl OnTerminal {
    pub(crate) fn start(url: &str, line: &str) -> OnTerminal {
        let terminal = openpty(None, None).expect("a terminal can be opened");
        let child = codeq(&words(line), &[("CODEQ_ENDPOINTS", url)]).stderr(terminal.slave).spawn();
        OnTerminal { child: child.expect("it runs"), screen: File::from(terminal.master), shown: String::new() }
    }

    pub(crate) fn wait_for(&mut self, text: &str) {
        let mut bytes = [0; 4096];
        while !self.shown.contains(text) {
            let count = self.screen.read(&mut bytes).ok().filter(|count| *count > 0);
            let count = count.unwrap_or_else(|| panic!("no {text:?} in {:?}", self.shown));
            self.shown += &String::from_utf8_lossy(&bytes[..count]);
        }
    }

    /// Presses Ctrl-C, and expects `text` and an end by the signal. Returns the standard output.
    pub(crate) fn interrupt(mut self, text: &str) -> String {
        kill(Pid::from_raw(self.child.id() as i32), Signal::SIGINT).expect("it runs");
        self.wait_for(text);
        let end = self.child.wait_with_output().expect("it can be waited for");
        assert_eq!(end.status.signal(), Some(Signal::SIGINT as i32), "{}", self.shown);
        String::from_utf8_lossy(&end.stdout).into_owned()
    }
}

/// Goal: a wait for a task shows its ID, its state and the progress that its worker reports. Ctrl-C leaves it running.
#[test]
fn a_wait_for_a_task_shows_its_progress() {
    let server = MemoryServer::start(&[]);
    let mut wait = OnTerminal::start(server.url(), "task create mail 1 --wait");
    wait.wait_for("waits for a worker of queue mail");
    let id = server.line("task claim mail --field id").trim().to_owned();
    server.line(&format!("task heartbeat {id} --progress 40 --progress-text page\u{1b}[2J"));
    wait.wait_for(&format!("task {id}: attempt 1 of 5: 40 % page\\u{{1b}}[2J"));
    assert_eq!(wait.interrupt(&format!("the task continues; to wait again, run codeq task watch {id}")), "");
    assert_eq!(server.state(&id), "LEASED");
    server.stop();
}

/// Goal: Ctrl-C names the command that stops a purge, and the list of operations names its queue and dry runs.
#[test]
fn an_interrupted_purge_continues_and_says_so() {
    let server = MemoryServer::start(&[]);
    assert!(server.with_input(&["task", "create", "bulk", "--lines"], "1\n".repeat(300)).status.success());
    assert!(words(&server.line("queue purge bulk --dry-run")).windows(2).any(|pair| pair == ["wouldChange", "300"]));
    let mut purge = OnTerminal::start(server.url(), "queue purge bulk --yes --rate 1");
    purge.wait_for("queue.purge ");
    let listed = server.line("operation list");
    let rows: Vec<Vec<&str>> = listed.lines().map(words).collect();
    assert_eq!(rows[1][1..4], ["queue.purge", "bulk", "RUNNING"]);
    assert_eq!(rows[2][1..9], ["queue.purge", "(dry", "run)", "bulk", "SUCCEEDED", "0", "of", "300"]);
    let stop = format!("operation stop {}", rows[1][0]);
    purge.interrupt(&format!("the operation continues on the server; to stop it, run codeq {stop}"));
    server.line(&stop);
    server.stop();
}
