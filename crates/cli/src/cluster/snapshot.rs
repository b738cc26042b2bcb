//! `codeq snapshot`: saves, inspects, verifies and restores backups of a cluster.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use serde::Deserialize;
use server::offline::{Consistency, Manifest, NewFile, SavedGroup};
use server::{StorageError, offline};

use crate::cluster::checkpoint::trigger;
use crate::cluster::snapshot_stream::SnapshotStream;
use crate::exit::{CHECK_FAILED, OUTCOME_UNKNOWN, failed, usage_error};
use crate::interrupt::Notice;
use crate::local::environment::Settings;
use crate::local::new_cluster::{next_steps, now};
use crate::output;
use crate::output::table::columns;
use crate::pipes::{InputFile, is_stdout};
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::{report_failure, report_refusal};

#[derive(Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save all tasks of a running cluster to a file.
    ///
    /// The file is a tar archive with one SQLite database per shard. It contains every write that was acknowledged
    /// before the command started.
    #[command(
        after_help = "Examples:\n  codeq snapshot save backup.tar\n  codeq snapshot save - | gzip > backup.tar.gz"
    )]
    Save(SaveArgs),
    /// Show the contents of a backup. Needs no server.
    #[command(after_help = "Example:\n  codeq snapshot inspect backup.tar")]
    Inspect(FileArgs),
    /// Verify every row of a backup. Needs no server. Exit status 6 if the backup is damaged.
    #[command(after_help = "Example:\n  codeq snapshot verify backup.tar")]
    Verify(FileArgs),
    /// Restore a backup into an empty data directory or, with --yes, into the running cluster.
    ///
    /// An empty data directory becomes a new cluster with one node. Task IDs do not change. All leases end, and their
    /// tasks are delivered again. A running cluster loses all data that is not in the backup. It rejects writes until
    /// every voter has received the backup; if a voter cannot receive it, nothing changes.
    #[command(after_help = "Examples:\n  \
        codeq snapshot restore backup.tar --data-dir /var/lib/codeq\n  \
        codeq snapshot restore backup.tar --yes")]
    Restore(RestoreArgs),
    /// Make all members write a checkpoint now and print its index. Exit status 1 if a member fails.
    #[command(after_help = "Example:\n  codeq snapshot trigger")]
    Trigger(EndpointArgs),
}

#[derive(Args)]
pub(crate) struct SaveArgs {
    /// File to create, or `-` for standard output.
    file: PathBuf,
    /// Save the data of this server without contacting the leader; works without a leader. The backup is marked as
    /// local.
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

#[derive(Args)]
pub(crate) struct FileArgs {
    /// Backup file, or `-` for standard input.
    file: PathBuf,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = OutputFormat::Table)]
    output: OutputFormat,
}

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    /// A table.
    Table,
    /// JSON.
    Json,
}

#[derive(Args)]
pub(crate) struct RestoreArgs {
    /// Backup file, or `-` for standard input.
    file: PathBuf,
    /// Data directory, which must be empty or missing. Default: CODEQ_DATA_DIR.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Replace all data of the running cluster.
    #[arg(long, conflicts_with_all = ["data_dir", "node_id"])]
    yes: bool,
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Name of the node. Default: CODEQ_NODE_ID, or else the node that created the backup.
    #[arg(long, value_name = "NAME")]
    node_id: Option<String>,
}

pub(crate) fn run(command: SnapshotCommand) -> ExitCode {
    match command {
        SnapshotCommand::Save(args) if is_stdout(&args.file) => save_to_stdout(&args),
        SnapshotCommand::Save(args) => save(&args),
        SnapshotCommand::Inspect(args) => with_input(&args.file, |file| inspect(file, args.output)),
        SnapshotCommand::Verify(args) => with_input(&args.file, |file| verify(file, args.output)),
        SnapshotCommand::Restore(args) if args.yes => {
            with_input(&args.file, |file| restore_online(file, &args.endpoint))
        }
        SnapshotCommand::Restore(args) => restore(args),
        SnapshotCommand::Trigger(endpoint) => trigger(&endpoint),
    }
}

fn with_input(name: &Path, command: impl FnOnce(&Path) -> ExitCode) -> ExitCode {
    InputFile::named(name).map_or_else(|error| report_failure(&error), |input| command(input.path()))
}

/// Downloads a backup, or reports why that failed.
fn download(args: &SaveArgs, to: &mut dyn Write) -> Result<(), ExitCode> {
    let path = if args.local { "/cluster/snapshot?local" } else { "/cluster/snapshot" };
    let endpoint = if args.local { &args.endpoint.in_order() } else { &args.endpoint };
    match endpoint.download(path, to, time_for(stored_bytes(endpoint).unwrap_or(0))) {
        Ok(response) if response.status == 200 => Ok(()),
        Ok(response) => Err(report_refusal(&response)),
        Err(error) => {
            let status = report_failure(&error);
            // After the start of the response, the server can only close the connection.
            if status == ExitCode::from(OUTCOME_UNKNOWN) {
                output::note("hint: if the server has aborted the backup, its log says why; check its free disk space");
            }
            Err(status)
        }
    }
}

fn save_to_stdout(args: &SaveArgs) -> ExitCode {
    let saved = SnapshotStream::open().and_then(|mut stream| {
        if let Err(status) = download(args, &mut stream) {
            output::note("note: standard output has no complete backup; discard it");
            return Ok(status);
        }
        let (manifest, consistency) = stream.finish()?;
        output::note(&format!("saved {}", summary(&manifest)));
        warn_unless_consistent(Ok(consistency));
        Ok(ExitCode::SUCCESS)
    });
    saved.unwrap_or_else(|error| report_failure(&error))
}

fn save(args: &SaveArgs) -> ExitCode {
    let mut file = match NewFile::create(&args.file) {
        Ok(file) => file,
        Err(error) => return failed(&error.to_string()),
    };
    if let Err(status) = download(args, &mut file) {
        return status;
    }
    let manifest = verified_manifest(file.partial());
    match manifest.and_then(|manifest| file.finish().map(|()| manifest).map_err(|error| error.to_string())) {
        Ok(manifest) => {
            output::data(&format!("saved {}: {}", args.file.display(), summary(&manifest)));
            warn_unless_consistent(offline::consistency(&args.file));
            ExitCode::SUCCESS
        }
        Err(error) => failed(&error),
    }
}

/// Slowest rate at which a cluster prepares or restores a backup. Both read all rows several times.
const BYTES_PER_SECOND_MIN: u64 = 512 << 10;

/// Returns the time that a backup or a restore of this size may take beyond that of an empty one.
fn time_for(bytes: u64) -> Duration {
    Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

/// Returns the size of the checkpoints of the member that has most, if a server reports it.
fn stored_bytes(endpoint: &EndpointArgs) -> Option<u64> {
    let members: serde_json::Value = serde_json::from_str(&endpoint.get("/cluster/nodes").ok()?.body).ok()?;
    members["nodes"].as_array()?.iter().filter_map(|node| node["storage"]["bytes"].as_u64()).max()
}

/// Warns if the batches in a backup may not continue after a restore.
fn warn_unless_consistent(consistency: Result<Consistency, StorageError>) {
    let cause = match consistency {
        Ok(Consistency::Consistent) => return,
        Ok(Consistency::Inconsistent) => "a shard of this backup lags behind the others".to_owned(),
        Ok(Consistency::Unknown) => "an earlier release made this backup, with each shard at another moment".to_owned(),
        Err(error) => error.to_string(),
    };
    output::note(&format!(
        "warning: {cause}; after a restore, a batch that ran during the backup can start a task twice, or never end"
    ));
}

/// Verifies all parts of a backup and returns its manifest.
fn verified_manifest(file: &Path) -> Result<Manifest, String> {
    let verdicts = offline::verify(file).map_err(|error| error.to_string())?;
    // Problems of the whole file come last, and cause those of its parts.
    if let Some(verdict) = verdicts.iter().rfind(|verdict| verdict.problem.is_some()) {
        let problem = verdict.problem.as_deref().unwrap_or_default();
        return Err(format!("{} is damaged: {}: {problem}", file.display(), verdict.part));
    }
    offline::inspect(file).map_err(|error| error.to_string())
}

fn tasks_of(group: &SavedGroup) -> u64 {
    group.counts.iter().filter_map(|line| line.get("tasks")?.as_u64()).sum()
}

/// A number with its noun, for example `1 task` or `2 tasks`.
fn counted(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

fn summary(manifest: &Manifest) -> String {
    let tasks: u64 = manifest.groups.iter().map(tasks_of).sum();
    let bytes: u64 = manifest.groups.iter().map(|group| group.bytes).sum();
    let local = if manifest.local { ", local data of that node only" } else { "" };
    format!(
        "{} in {}, {bytes} bytes, of cluster {} by {}{local}",
        counted(tasks, "task"),
        counted(manifest.groups.len() as u64, "shard"),
        manifest.cluster_id,
        manifest.node
    )
}

fn inspect(file: &Path, format: OutputFormat) -> ExitCode {
    let manifest = match offline::inspect(file) {
        Ok(manifest) => manifest,
        Err(error) => return failed(&error.to_string()),
    };
    warn_unless_consistent(offline::consistency(file));
    if format == OutputFormat::Json {
        output::data(&serde_json::to_string(&manifest).unwrap_or_default());
        return ExitCode::SUCCESS;
    }
    output::data(&summary(&manifest));
    output::data(&format!(
        "cluster incarnation {}, made by codeq {} at {}",
        manifest.cluster_incarnation,
        manifest.build,
        offline::created_at(&manifest)
    ));
    let mut rows = vec![["Shard", "Term", "Index", "Bytes", "Tasks", "SHA-256"].map(str::to_owned).to_vec()];
    rows.extend(manifest.groups.iter().map(|group| {
        vec![
            group.group.to_string(),
            group.term.to_string(),
            group.index.to_string(),
            group.bytes.to_string(),
            tasks_of(group).to_string(),
            group.sha256.clone(),
        ]
    }));
    output::data(&columns(&rows).join("\n"));
    let mut rows = vec![["Shard", "Tenant", "Queue", "State", "Tasks"].map(str::to_owned).to_vec()];
    for group in &manifest.groups {
        rows.extend(group.counts.iter().map(|line| {
            let cell = |name: &str| match line.get(name) {
                Some(serde_json::Value::String(text)) => text.clone(),
                Some(other) => other.to_string(),
                None => "-".into(),
            };
            vec![group.group.to_string(), cell("tenant"), cell("queue"), cell("state"), cell("tasks")]
        }));
    }
    output::data(&columns(&rows).join("\n"));
    ExitCode::SUCCESS
}

fn verify(file: &Path, format: OutputFormat) -> ExitCode {
    let verdicts = match offline::verify(file) {
        Ok(verdicts) => verdicts,
        Err(error) => return failed(&error.to_string()),
    };
    let is_sound = verdicts.iter().all(|verdict| verdict.problem.is_none());
    if format == OutputFormat::Json {
        let body = serde_json::json!({ "ok": is_sound, "parts": verdicts });
        output::data(&body.to_string());
    } else {
        let mut rows = vec![["Part", "Bytes", "Verdict"].map(str::to_owned).to_vec()];
        rows.extend(verdicts.into_iter().map(|verdict| {
            let problem = verdict.problem.map(|problem| format!("damaged: {problem}"));
            vec![verdict.part, verdict.bytes.to_string(), problem.unwrap_or_else(|| "ok".into())]
        }));
        output::data(&columns(&rows).join("\n"));
    }
    if is_sound { ExitCode::SUCCESS } else { ExitCode::from(CHECK_FAILED) }
}

/// The cluster ID in the response of `/cluster/status`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClusterStatus {
    cluster_id: Option<String>,
}

/// Time limit for the server to distribute a backup to all voters, in addition to the time for its size.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(3_600);

fn restore_online(file: &Path, endpoint: &EndpointArgs) -> ExitCode {
    // Verify the backup before sending it.
    let manifest = match verified_manifest(file) {
        Ok(manifest) => manifest,
        Err(error) => return failed(&error),
    };
    let status = match endpoint.get("/cluster/status") {
        Ok(response) if response.status == 200 => response,
        Ok(response) => return report_refusal(&response),
        Err(error) => return report_failure(&error),
    };
    let of: ClusterStatus = match serde_json::from_str(&status.body) {
        Ok(of) => of,
        Err(error) => return failed(&format!("cannot parse the response of the server: {error}")),
    };
    let Some(cluster) = of.cluster_id else {
        return failed("the server is not a member of a cluster yet; see codeq member list");
    };
    let _notice =
        Notice::new("if the server has the whole file, it still restores it; check with codeq cluster events".into());
    let longest = RESTORE_TIMEOUT + time_for(manifest.groups.iter().map(|group| group.bytes).sum());
    match endpoint.upload(&format!("/cluster/snapshot?confirm={cluster}"), file, longest) {
        Ok(response) if response.status == 200 => {
            output::data(&format!("restored {}, into cluster {cluster}", summary(&manifest)));
            warn_unless_consistent(offline::consistency(file));
            ExitCode::SUCCESS
        }
        Ok(response) => report_refusal(&response),
        Err(error) => report_failure(&error),
    }
}

fn restore(args: RestoreArgs) -> ExitCode {
    let settings = Settings::of_environment();
    let Some(directory) = args.data_dir.or_else(|| settings.given_data_dir()) else {
        return usage_error(
            "where to restore? Add --data-dir DIR for a new cluster in an empty directory, or --yes to replace all \
             data of the running cluster",
        );
    };
    with_input(&args.file, |file| restore_offline(file, &directory, args.node_id.or_else(|| settings.node_id())))
}

fn restore_offline(file: &Path, directory: &Path, node: Option<String>) -> ExitCode {
    let restored = offline::inspect(file)
        .and_then(|manifest| offline::restore(file, directory, &node.unwrap_or(manifest.node), now()));
    match restored {
        Ok((cluster, manifest)) => {
            output::data(&format!("restored {}", summary(&manifest)));
            warn_unless_consistent(offline::consistency(file));
            output::data(&next_steps(&cluster, directory));
            ExitCode::SUCCESS
        }
        Err(error) => failed(&error.to_string()),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn nouns_agree_with_their_numbers() {
        assert_eq!([0, 1, 2].map(|number| counted(number, "task")), ["0 tasks", "1 task", "2 tasks"]);
    }
}
