//! The nodes of a test cluster as processes: starts and stops them, and merges their logs.

use std::process::{ExitCode, ExitStatus, Stdio};

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, Command};

use crate::local::dev::plan::NodePlan;
use crate::output;
use crate::signals::Signals;

/// A running node.
pub(super) struct Node {
    pub(super) name: String,
    pub(super) process: u32,
    child: Child,
}

/// Starts a node. With `is_brief`, its log lines about the cluster lose their fields.
pub(super) fn start(plan: &NodePlan, is_brief: bool) -> Result<Node> {
    let program = std::env::current_exe().context("cannot determine the path of this program")?;
    let mut command = Command::new(program);
    command.args(&plan.args).env_clear().stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // A group of its own keeps Ctrl-C from the node. This process stops the nodes.
    command.process_group(0).kill_on_drop(true);
    let mut child = command.spawn().with_context(|| format!("cannot start {}", plan.name))?;
    tokio::spawn(forward_output(plan.name.clone(), child.stdout.take().expect("it is piped"), is_brief));
    tokio::spawn(forward_output(plan.name.clone(), child.stderr.take().expect("it is piped"), is_brief));
    let process = child.id().context("the node ended immediately after its start")?;
    Ok(Node { name: plan.name.clone(), process, child })
}

/// Prints the output of a node, with its name before each line.
async fn forward_output(name: String, from: impl AsyncRead + Unpin, is_brief: bool) {
    let mut lines = BufReader::new(from).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        output::note(&format!("{name} | {}", if is_brief { without_fields(&line) } else { &line }));
    }
}

/// Removes the fields from a log line about the cluster, whose message says the same. Its event is the first field.
fn without_fields(line: &str) -> &str {
    line.split_once(" event=\"raft.").map_or(line, |(message, _)| message)
}

/// Waits until a node ends. Returns its index and exit status.
pub(super) async fn ended(running: &mut [Node]) -> (usize, Option<ExitStatus>) {
    let mut ends: Vec<_> = running.iter_mut().map(|node| Box::pin(node.child.wait())).collect();
    std::future::poll_fn(|context| {
        for (place, end) in ends.iter_mut().enumerate() {
            if let std::task::Poll::Ready(status) = end.as_mut().poll(context) {
                return std::task::Poll::Ready((place, status.ok()));
            }
        }
        std::task::Poll::Pending
    })
    .await
}

/// Sends SIGTERM to all nodes, again after each further signal, and waits until they end.
pub(super) async fn stop(mut running: Vec<Node>, mut signals: Signals) -> Result<ExitCode> {
    ask_to_stop(&running);
    let mut is_clean = true;
    while !running.is_empty() {
        tokio::select! {
            (place, status) = ended(&mut running) => {
                let gone = running.remove(place);
                if !status.is_some_and(|status| status.success()) {
                    is_clean = false;
                    output::note(&format!("{} {}", gone.name, describe_end(status)));
                }
            }
            () = signals.next() => ask_to_stop(&running),
        }
    }
    Ok(if is_clean { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn ask_to_stop(running: &[Node]) {
    for node in running {
        // The process may have ended already.
        let _ = kill(Pid::from_raw(node.process as i32), Signal::SIGTERM);
    }
}

pub(super) fn describe_end(status: Option<ExitStatus>) -> String {
    match status {
        Some(status) => format!("ended: {status}"),
        None => "ended".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_about_the_cluster_keeps_its_message() {
        let line = r#"WARN raft: peer node-1 down event="raft.peer.down" node="node-3" seq=12"#;
        assert_eq!(without_fields(line), "WARN raft: peer node-1 down");
        let other = r#"WARN delivery failed event="webhook.failed" task=7"#;
        assert_eq!(without_fields(other), other);
    }
}
