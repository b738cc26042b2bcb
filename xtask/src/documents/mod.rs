//! `cargo xtask documents`: runs the commands in the documentation exactly as written, with the same ports, paths and
//! names.
//!
//! Examples are written for readers, and this runner does what a reader would do: it saves files, opens further
//! terminals and looks at their output. The blocks of language `sh` of a document share one shell session. If a block
//! of language `text` follows one, the output must match it. A block whose fence says `python file=mail.py` is saved
//! under that name. A comment before a block has further instructions:
//!
//! ```text
//! <!-- run: stopped; with codeq dev -->
//!
//! skip WHY          do not run the block, for this reason
//! systemd           the block is run by cargo xtask systemd
//! kubernetes NAME   the block is run by cargo xtask kubernetes, which knows it by this name
//! docker            run the block with containers, after all other blocks
//! stopped           stop the servers and background blocks first
//! empty PATH        delete the contents of this folder first
//! env NAME=VALUE    set a variable for this block
//! with COMMAND      start this server first and wait until it is ready
//! ready ADDRESS…    wait until the servers at these addresses are ready
//! server            the block starts a server, which keeps running after it
//! background        the block keeps running, as in another terminal
//! printed           wait until the latest server or background block has printed the lines of this `text` block
//! status N          the last command of the block exits with this status
//! varies N          the output is a sample: compare only its first N lines, and not their numbers
//! ```
//!
//! The commands run in separate network and mount namespaces, so that they do not affect the machine. `/var/lib` and
//! `/mnt` are empty there, and `node-a` to `node-d` are loopback addresses. A command fails on a non-zero exit status,
//! and curl fails on an HTTP error.
//!
//! Commands in the text must exist and have the given flags. The same is checked for `cargo xtask` commands, which are
//! not run.
//!
//! With `--released`, the documents are those of the last release; see `released`.

mod blocks;
mod commands;
mod languages;
mod released;
mod session;
mod shown;

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::docker::{Engine, has_compose_plugin, printed};
use crate::documents::blocks::CONTAINERS;
pub(crate) use crate::documents::blocks::{Block, blocks};
use crate::image;
use crate::programs::{Folder, Program, build_hello};
use crate::repository::root;

#[derive(Args)]
pub(crate) struct DocumentsArgs {
    /// Documents to run. Default: all documents.
    documents: Vec<String>,
    #[command(flatten)]
    program: Program,
    /// Run the documents of the last release whose examples have changed since.
    #[arg(long)]
    released: bool,
    /// Set in the child process that runs in its own namespaces.
    #[arg(long, hide = true)]
    apart: bool,
}

impl DocumentsArgs {
    fn chosen(&self) -> impl Iterator<Item = &'static str> {
        DOCUMENTS
            .iter()
            .copied()
            .filter(|known| self.documents.is_empty() || self.documents.iter().any(|one| one == known))
    }
}

/// The documents to run. `cargo xtask tidy` checks that no document is missing.
pub(crate) const DOCUMENTS: &[&str] = &[
    "README.md",
    "docs/start.md",
    "docs/use/producers.md",
    "docs/use/workers.md",
    "docs/use/worker-protocol.md",
    "docs/use/results.md",
    "docs/use/retries.md",
    "docs/use/dead-letters.md",
    "docs/use/errors.md",
    "docs/use/logs.md",
    "docs/use/tasks.md",
    "docs/use/task-options.md",
    "docs/use/find-tasks.md",
    "docs/use/events.md",
    "docs/use/bulk-operations.md",
    "docs/use/queue-policies.md",
    "docs/use/schedules.md",
    "docs/use/batches.md",
    "docs/use/long-tasks.md",
    "docs/use/webhooks.md",
    "docs/use/web-applications.md",
    "docs/use/testing.md",
    "docs/use/recipes.md",
    "docs/use/relay.md",
    "docs/use/command-line.md",
    "docs/operate/install.md",
    "docs/operate/credentials.md",
    "docs/operate/kubernetes.md",
    "docs/operate/autoscaling.md",
    "docs/operate/cluster.md",
    "docs/operate/security.md",
    "docs/operate/backups.md",
    "docs/operate/move.md",
    "docs/operate/shards.md",
    "docs/operate/failures.md",
    "docs/operate/observe.md",
    "docs/operate/capacity.md",
    "docs/operate/elections.md",
    "docs/upgrade.md",
    "docs/coming-from/celery.md",
    "docs/coming-from/sidekiq.md",
    "docs/coming-from/codeq.md",
    "docs/coming-from/consul.md",
    "docs/coming-from/orchestrator.md",
    "docs/coming-from/etcd.md",
    "docs/benchmarks.md",
    "docs/behaviour/access.md",
    "docs/behaviour/batches.md",
    "docs/behaviour/django.md",
    "docs/behaviour/lists.md",
    "docs/behaviour/monitoring.md",
    "docs/behaviour/queues.md",
    "docs/behaviour/tasks.md",
    "docs/behaviour/workers.md",
    "docs/internals/disk.md",
    "docs/internals/memory.md",
    "docs/internals/history.md",
    "docs/internals/simulation.md",
    "examples/hello-cluster/README.md",
    "bench/peers/README.md",
];

/// Path of the example binary.
const HELLO: &str = "target/debug/hello-cluster";

/// Host names that resolve to this machine.
const HOSTS: &str = "127.0.0.1 localhost\n127.0.1.1 node-a\n127.0.1.2 node-b\n127.0.1.3 node-c\n127.0.1.4 node-d\n";

/// Search path for the system's programs.
pub(crate) const PROGRAMS: &str = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Runs the documents.
///
/// # Errors
/// Fails if a command fails, does not exist, or prints other output than the document shows.
pub(crate) fn run(args: &DocumentsArgs) -> Result<()> {
    let program = args.program.path()?;
    if args.apart {
        return apart(args, &program);
    }
    if args.released {
        let sources = Folder::new("released-manual")?;
        return run_apart(&released::changed(&sources.0, &args.documents)?, &program, &["--released"]);
    }
    let unknown = args.documents.iter().find(|name| !DOCUMENTS.contains(&name.as_str()));
    let name = unknown.map_or("", String::as_str);
    ensure!(unknown.is_none(), "unknown document {name}; expected one of {}", DOCUMENTS.join(", "));
    run_apart(&args.chosen().map(String::from).collect::<Vec<_>>(), &program, &[])?;
    with_containers(args, &program)
}

/// Starts the child process that runs these documents in its own namespaces.
fn run_apart(documents: &[String], program: &Path, flags: &[&str]) -> Result<()> {
    let all: Vec<Vec<Block>> = documents.iter().map(|document| blocks(document)).collect::<Result<_>>()?;
    languages::install_for(all.iter().flatten())?;
    let own = std::env::current_exe()?;
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "--mount", "--"]).arg(own).args(["documents", "--apart", "--program"]);
    let status = command.arg(program).args(flags).args(documents).status();
    ensure!(status.context("cannot run unshare; install util-linux")?.success(), "a document failed; see above");
    Ok(())
}

/// Runs the blocks that need no containers.
fn apart(args: &DocumentsArgs, program: &Path) -> Result<()> {
    let folder = Folder::new("documents")?;
    let here = folder.within("here");
    set_apart(&folder, &here, program)?;
    let mut failed = Vec::new();
    for document in &args.documents {
        // Every document starts without data.
        for entry in std::fs::read_dir("/var/lib")?.chain(std::fs::read_dir(&here)?) {
            let path = entry?.path();
            if path.is_file() {
                std::fs::remove_file(path)?;
            } else if path != here.join("bin") {
                std::fs::remove_dir_all(path)?;
            }
        }
        let begun = Instant::now();
        // The text of the release also names commands that it has replaced.
        let check_text = || if args.released { Ok(0) } else { commands::check(document, program) };
        match one(document, &here).and_then(|ran| Ok((ran, check_text()?))) {
            Ok((ran, known)) => {
                let seconds = begun.elapsed().as_secs_f64();
                println!("{document}: {seconds:.1} s, {ran} blocks, checked {known} commands in the text");
            }
            Err(error) => failed.push(format!("{document}: {error:#}")),
        }
    }
    ensure!(failed.is_empty(), "{}", failed.join("\n\n"));
    Ok(())
}

/// Runs a document. Returns the number of blocks that were run.
fn one(document: &str, here: &Path) -> Result<usize> {
    let all = blocks(document)?;
    let all: Vec<&Block> = all.iter().filter(|block| block.runs_apart()).collect();
    if all.iter().any(|block| block.text.contains(HELLO)) {
        std::fs::create_dir_all(here.join("target/debug"))?;
        std::os::unix::fs::symlink(build_hello()?, here.join(HELLO))?;
    }
    let (home, own) = (here.display().to_string(), here.join("bin").display().to_string());
    let path = format!("{own}:{}:{PROGRAMS}", languages::python().join("bin").display());
    let mut variables = vec![("PATH", &*path), ("HOME", &home), ("CURL_HOME", &own)];
    // The free space of this machine's disk must not affect the examples.
    variables.extend([("CODEQ_DISK_LOW", "0"), ("CODEQ_DISK_CRITICAL", "0")]);
    session::run(here, "", &variables, &all)?;
    Ok(all.len())
}

/// Emulates `docker compose` with the older `docker-compose`, which does not support `--wait`.
const OLDER_COMPOSE: &str = r#"
docker() {
    if [ "$1" != compose ]; then command docker "$@"; return; fi
    shift
    local word words=() waits=
    for word; do if [ "$word" = --wait ]; then waits=yes; else words+=("$word"); fi; done
    docker-compose "${words[@]}"
    [ -n "$waits" ] || return 0
    for word in $(docker-compose ps -q); do
        until [ "$(command docker inspect -f '{{.State.Health.Status}}' "$word")" = healthy ]; do sleep 0.2; done
    done
}
"#;

const NOTHING_LEFT: &str = "at_end() { docker compose down --volumes --remove-orphans; }";

/// Runs the blocks that need containers, with an image of `program`.
fn with_containers(args: &DocumentsArgs, program: &Path) -> Result<()> {
    let is_one = |block: &&Block| block.how == CONTAINERS;
    let documents: Vec<(&str, Vec<Block>)> =
        args.chosen().map(|document| Ok((document, blocks(document)?))).collect::<Result<_>>()?;
    if !documents.iter().any(|(_, blocks)| blocks.iter().any(|block| is_one(&block))) {
        return Ok(());
    }
    let _engine = Engine::running().context("the blocks that need containers cannot run")?;
    image::build(program)?;
    let first = format!("{}{NOTHING_LEFT}", if has_compose_plugin() { "" } else { OLDER_COMPOSE });
    // A separate project name protects the containers and volumes of a user of the same files.
    let home = std::env::var("HOME").unwrap_or_default();
    let variables = [("PATH", PROGRAMS), ("HOME", &home), ("COMPOSE_PROJECT_NAME", "codeq-documents")];
    for (document, blocks) in documents {
        let blocks: Vec<&Block> = blocks.iter().filter(is_one).collect();
        if blocks.is_empty() {
            continue;
        }
        let begun = Instant::now();
        session::run(&root(), &first, &variables, &blocks).with_context(|| document)?;
        println!("{document}: {:.1} s, {} blocks with containers", begun.elapsed().as_secs_f64(), blocks.len());
    }
    Ok(())
}

/// Sets up a loopback interface, host names and empty data folders.
fn set_apart(folder: &Folder, here: &Path, program: &Path) -> Result<()> {
    std::fs::create_dir_all(here.join("bin"))?;
    std::os::unix::fs::symlink(program, here.join("bin/codeq"))?;
    // Make curl fail on an HTTP error.
    std::fs::write(here.join("bin/.curlrc"), "fail-with-body\n")?;
    let hosts = folder.within("hosts");
    std::fs::write(&hosts, HOSTS)?;
    printed(Command::new("ip").args(["link", "set", "lo", "up"]))?;
    printed(Command::new("mount").arg("--bind").arg(&hosts).arg("/etc/hosts"))?;
    for path in ["/var/lib", "/mnt"] {
        printed(Command::new("mount").args(["-t", "tmpfs", "tmpfs", path]))?;
    }
    Ok(std::fs::create_dir("/mnt/backup")?)
}
