//! Runs several nodes until a signal stops them, and reports what happens to them.

use std::process::ExitCode;

use anyhow::Result;
use client::Client;
use tokio::sync::mpsc;

use crate::local::dev::banner::{cluster_banner, new_leader, node_ended};
use crate::local::dev::leader::{self, Leader, PidFile};
use crate::local::dev::node::{Node, ended, start, stop};
use crate::local::dev::options::DevArgs;
use crate::local::dev::plan::{NodePlan, plan, urls};
use crate::local::dev::ready::all_ready;
use crate::output;
use crate::remote::dev_cluster::announce;
use crate::signals::Signals;

/// Runs the cluster until a signal stops it.
pub(super) fn run(args: &DevArgs) -> ExitCode {
    let outcome = plan(args).and_then(|plans| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(until_stopped(args, &plans))
    });
    match outcome {
        Ok(status) => status,
        Err(error) => {
            output::note(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

async fn until_stopped(args: &DevArgs, plans: &[NodePlan]) -> Result<ExitCode> {
    let mut signals = Signals::listen()?;
    let _announced = announce(plans[0].http.port(), &urls(plans));
    let mut running = Vec::new();
    for plan in plans {
        running.push(start(plan, args.log_level == "warn")?);
    }
    let client = |plan: &NodePlan| Client::new(&plan.http.to_string()).expect("an address is one of a server");
    let clients: Vec<Client> = plans.iter().map(client).collect();
    let (sender, mut leaders) = mpsc::channel(1);
    let mut watching = std::pin::pin!(async {
        all_ready(&clients).await;
        leader::watch(&clients, sender).await
    });
    let pid_file = PidFile::new(&args.data_dir);
    let mut latest: Option<Leader> = None;
    loop {
        tokio::select! {
            biased;
            () = signals.next() => {
                drop(pid_file);
                return stop(running, signals).await;
            }
            (place, status) = ended(&mut running) => {
                let gone = running.remove(place);
                pid_file.set(latest.as_ref().and_then(|leader| process_of(leader, &running)));
                let plan = plans.iter().find(|plan| plan.name == gone.name).expect("every node has a plan");
                output::note(&node_ended(&gone, status, plan, running.len()));
                if running.is_empty() {
                    return Ok(ExitCode::FAILURE);
                }
            }
            Some(leader) = leaders.recv() => {
                let process = process_of(&leader, &running);
                pid_file.set(process);
                match latest {
                    None => output::data(&cluster_banner(args, plans, &running, &leader, pid_file.path())),
                    Some(_) => output::note(&new_leader(&leader, process)),
                }
                latest = Some(leader);
            }
            never = &mut watching => match never {},
        }
    }
}

/// The process ID of a leader. `None` if it has ended, or if the user has restarted it.
fn process_of(leader: &Leader, running: &[Node]) -> Option<u32> {
    running.iter().find(|node| node.name == leader.name).map(|node| node.process)
}
