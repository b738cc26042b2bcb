//! What `codeq dev` prints: the first steps, the end of a node and a new leader.

use std::fmt::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitStatus;

use crate::local::dev::leader::Leader;
use crate::local::dev::node::{Node, describe_end};
use crate::local::dev::options::{DevArgs, HTTP_ADDR};
use crate::local::dev::plan::{NodePlan, urls};

/// The text that is printed when the server is ready.
pub(super) fn banner(addr: SocketAddr, directory: &Path) -> String {
    let commands = if addr.to_string() == HTTP_ADDR { String::new() } else { export_hint(&format!("http://{addr}")) };
    format!(
        "codeq {} test server: http://{addr}, accessible only from this machine, no token required; data in {}\n\
         Dashboard: http://{addr}/ui/\n\n{}\n\n{commands}Ctrl-C stops the server.",
        env!("CARGO_PKG_VERSION"),
        directory.display(),
        first_steps([addr; 3])
    )
}

/// How to configure other commands for these servers.
fn export_hint(urls: &str) -> String {
    format!("To use codeq commands in another terminal:\n\n  export CODEQ_ENDPOINTS={urls}\n\n")
}

/// Three commands that create, claim and complete a task, each at another node. They share a shell variable with the
/// task ID.
fn first_steps([create, claim, complete]: [SocketAddr; 3]) -> String {
    let tasks = |addr: SocketAddr| format!("http://{addr}/v1/codeq/tasks");
    format!(
        r#"Create a task, claim it as a worker, and complete it, in another terminal:

  curl -sw '\n' {} -d '{{"command":"greet","payload":{{"name":"Ada"}}}}'
  id=$(curl -s {}/claim -d '{{"commands":["greet"]}}' | cut -d'"' -f4); echo "claimed $id"
  curl -sw '\n' {}/$id/result -d '{{"status":"COMPLETED","result":{{"greeting":"Hello, Ada!"}}}}'"#,
        tasks(create),
        tasks(claim),
        tasks(complete)
    )
}

/// Reports the result of an election.
pub(super) fn new_leader(Leader { name, term }: &Leader, process: Option<u32>) -> String {
    let process = process.map(|process| format!(" (process {process})")).unwrap_or_default();
    format!("new leader: {name}{process} in term {term}")
}

/// Reports the end of a node and how to restart it.
pub(super) fn node_ended(gone: &Node, status: Option<ExitStatus>, plan: &NodePlan, left: usize) -> String {
    let program = std::env::current_exe().map_or_else(|_| "codeq".into(), |path| path.display().to_string());
    let words = std::iter::once(&program).chain(&plan.args).map(|word| quoted(word)).collect::<Vec<_>>();
    let (name, process) = (&gone.name, gone.process);
    format!(
        "{name} (process {process}) {}; nodes still running: {left}. To restart it: {}",
        describe_end(status),
        words.join(" ")
    )
}

/// A word, quoted for a shell if necessary.
fn quoted(word: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:=,".contains(&byte);
    if !word.is_empty() && word.bytes().all(is_plain) {
        word.into()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// The text that is printed when all nodes are ready.
pub(super) fn cluster_banner(
    args: &DevArgs,
    plans: &[NodePlan],
    running: &[Node],
    leader: &Leader,
    pid_file: &Path,
) -> String {
    let mut text = format!(
        "codeq {} test cluster: {} nodes, accessible only from this machine, no token required; data in {}\n",
        env!("CARGO_PKG_VERSION"),
        plans.len(),
        args.data_dir.display()
    );
    for node in running {
        let plan = plans.iter().find(|plan| plan.name == node.name).expect("every node has a plan");
        let role = if node.name == leader.name { "  leader" } else { "" };
        write!(text, "\n  {}  http://{}  process {}{role}", node.name, plan.http, node.process)
            .expect("writing to a String never fails");
    }
    let at = [0, 1, 2].map(|place| plans[place % plans.len()].http);
    // The page of a follower stays open when the user kills the leader.
    let follower = plans.iter().find(|plan| plan.name != leader.name).expect("a cluster has several nodes");
    write!(
        text,
        "\n\nDashboard: http://{}/ui/ (every node serves it)\n\n{}\n\n{}\
         Every node accepts all requests, even if another node fails. To test this, kill the leader, and look at \
         the election:\n\n  \
         kill -9 $(cat {})\n  \
         codeq cluster timeline --last 1\n\n\
         Ctrl-C stops all nodes.",
        follower.http,
        first_steps(at),
        export_hint(&urls(plans).join(",")),
        quoted(&pid_file.display().to_string())
    )
    .expect("writing to a String never fails");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_come_back_from_a_shell() {
        assert_eq!(quoted("--data-dir"), "--data-dir");
        assert_eq!(quoted("a b"), "'a b'");
        assert_eq!(quoted("it's"), r"'it'\''s'");
        assert_eq!(quoted(""), "''");
    }
}
