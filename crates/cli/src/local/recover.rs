//! `codeq recover`: recovers a cluster that has permanently lost a majority of its nodes.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use server::offline;
use server::offline::{Choice, Recovery, Survivor};

use crate::exit::failed;
use crate::local::new_cluster::{next_steps, now};
use crate::output;
use crate::output::table::columns;

#[derive(Subcommand)]
pub(crate) enum RecoverCommand {
    /// Inspect the data directories of stopped nodes and recommend one to recover from. Changes nothing.
    #[command(after_help = "Example:\n  codeq recover plan /var/lib/codeq-a /var/lib/codeq-b")]
    Plan(PlanArgs),
    /// Convert one data directory into a new cluster with one node. Saves a copy of the old data in that directory
    /// first.
    ///
    /// Use this command only if a majority of the nodes is permanently lost, or if the data is damaged on all nodes.
    /// Otherwise the cluster recovers automatically and loses nothing.
    #[command(after_help = "Example:\n  codeq recover apply /var/lib/codeq-a /var/lib/codeq-b")]
    Apply(ApplyArgs),
}

#[derive(Args)]
pub(crate) struct PlanArgs {
    /// Data directories of the remaining nodes of the cluster. Stop their servers first.
    #[arg(required = true, value_name = "DIR")]
    directories: Vec<PathBuf>,
}

#[derive(Args)]
pub(crate) struct ApplyArgs {
    /// Data directories of the remaining nodes of the cluster. Stop their servers first.
    #[arg(required = true, value_name = "DIR")]
    directories: Vec<PathBuf>,
    /// If no directory has the latest data of every shard, combine the shards from several directories.
    #[arg(long)]
    merge: bool,
    /// If the data is damaged in every directory, drop the damaged rows and list the affected tasks.
    #[arg(long)]
    drop_damaged: bool,
}

pub(crate) fn run(command: &RecoverCommand) -> ExitCode {
    match command {
        RecoverCommand::Plan(args) => plan(args),
        RecoverCommand::Apply(args) => apply(args),
    }
}

fn look<E: ToString>(directories: &[PathBuf], look: fn(&Path) -> Result<Survivor, E>) -> Result<Vec<Survivor>, String> {
    directories.iter().map(|directory| look(directory).map_err(|error| error.to_string())).collect()
}

/// Explains why no directory can be chosen, with the way out if the reason is damage.
fn no_choice(why: &str, survivors: &[Survivor]) -> ExitCode {
    let has_problem = |survivor: &Survivor| survivor.groups.iter().any(|group| group.problem.is_some());
    match survivors.iter().all(has_problem) {
        true => failed(&format!("{why}, or give up the damaged rows with codeq recover apply --drop-damaged")),
        false => failed(why),
    }
}

fn plan(args: &PlanArgs) -> ExitCode {
    let survivors = match look(&args.directories, offline::look) {
        Ok(survivors) => survivors,
        Err(error) => return failed(&error),
    };
    for survivor in &survivors {
        output::data(&format!(
            "{}: node {} of cluster {:032x}",
            survivor.path().display(),
            survivor.identity.node,
            survivor.identity.cluster
        ));
        let headings = ["Shard", "Term", "Last term", "Last index", "Committed", "Checkpoint", "State"];
        let mut rows = vec![headings.map(str::to_owned).to_vec()];
        rows.extend(survivor.groups.iter().map(|group| {
            vec![
                group.shard.to_string(),
                group.term.0.to_string(),
                group.last_term.0.to_string(),
                group.last.to_string(),
                group.commit.to_string(),
                group.checkpoint.to_string(),
                group.problem.clone().unwrap_or_else(|| "intact".into()),
            ]
        }));
        output::data(&columns(&rows).join("\n"));
        survivor.incomplete_log().iter().for_each(|text| output::data(text));
    }
    let named = |number: usize| survivors[number].path().display().to_string();
    match offline::choose(&survivors) {
        Err(why) => return no_choice(&why, &survivors),
        Ok(Choice::One(number)) => {
            output::data(&format!("recommended: {}, which has the latest entries of every shard", named(number)));
        }
        Ok(Choice::Several(sources)) => {
            let each =
                sources.iter().enumerate().map(|(group, source)| format!("shard {group} from {}", named(*source)));
            output::data(&format!(
                "no directory has the latest entries of every shard; with --merge: {}",
                each.collect::<Vec<_>>().join(", ")
            ));
        }
    }
    output::data(POSSIBLE_LOSS);
    let all: Vec<String> = args.directories.iter().map(|directory| directory.display().to_string()).collect();
    output::data(&format!("next step:  codeq recover apply {}", all.join(" ")));
    ExitCode::SUCCESS
}

const POSSIBLE_LOSS: &str = "\
    possible loss: acknowledged operations that only the missing nodes have stored\n\
    possible reappearance: operations that were logged but never acknowledged; their clients received an unknown \
    outcome\n\
    all leases end, and their tasks are delivered again";

fn apply(args: &ApplyArgs) -> ExitCode {
    let inspect = if args.drop_damaged { offline::look_despite_damage } else { offline::look };
    let survivors = match look(&args.directories, inspect) {
        Ok(survivors) => survivors,
        Err(error) => return failed(&error),
    };
    let (target, sources) = match offline::choose(&survivors) {
        Ok(Choice::One(number)) => (number, vec![number; usize::from(survivors[number].identity.shards)]),
        Ok(Choice::Several(sources)) if args.merge => (sources[0], sources),
        Ok(Choice::Several(_)) => {
            return failed(
                "no directory has the latest entries of every shard: run codeq recover plan, then add --merge",
            );
        }
        Err(why) if args.drop_damaged => return failed(&why),
        Err(why) => return no_choice(&why, &survivors),
    };
    match offline::recover(&survivors, target, &sources, now()) {
        Ok(Recovery { cluster, copy, losses, .. }) => {
            output::data(&format!("the old data was copied to {}", copy.display()));
            losses.iter().for_each(|loss| output::data(loss));
            output::data(&next_steps(&cluster, survivors[target].path()));
            for other in survivors.iter().enumerate().filter(|(number, _)| *number != target).map(|(_, other)| other) {
                output::data(&format!(
                    "node {}: move {} away, then join the new cluster with an empty data directory",
                    other.identity.node,
                    other.path().display()
                ));
            }
            ExitCode::SUCCESS
        }
        Err(error) => failed(&error.to_string()),
    }
}
