//! `cargo xtask kubernetes`: starts a Kubernetes with one machine, and runs the commands of the manual on it while a
//! client creates tasks. docs/internals/kubernetes.md lists what it checks and what it leaves out.

mod client;
mod cluster;
mod images;
mod isolation;
mod manual;
mod operator;
mod scenarios;
mod shell;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use crate::documents::PROGRAMS;
use crate::kubernetes::cluster::{Cluster, HOME};
use crate::kubernetes::operator::Operator;
use crate::kubernetes::scenarios::Scenario;
use crate::programs::{Folder, Program, install, target};
use crate::release;
use crate::tools::{AGE, COREDNS, ETCD, HELM, KUBECTL, RCLONE};

#[derive(Args)]
pub(crate) struct KubernetesArgs {
    /// Scenario to run; may be repeated. Default: all scenarios.
    #[arg(long, value_enum)]
    only: Vec<Scenario>,
    /// Run no scenario, and keep Kubernetes running until Ctrl-C. Print the command that opens a shell in it.
    #[arg(long, conflicts_with = "only")]
    keep: bool,
    #[command(flatten)]
    program: Program,
    /// Set in the child process that runs in its own namespaces: the folder for its files.
    #[arg(long, hide = true)]
    apart: Option<PathBuf>,
}

const NEEDS: [(&str, &str); 6] = [
    ("containerd --version", "containerd"),
    ("test -x /usr/lib/cni/bridge", "containernetworking-plugins"),
    ("iptables --version", "iptables"),
    ("ip -Version", "iproute2"),
    ("openssl version", "openssl"),
    ("/bin/busybox true && ! ldd /bin/busybox", "busybox-static"),
];

/// Set in the shell of `--keep`, where the command uses the running Kubernetes.
const KEPT: &str = "XTASK_KUBERNETES";

/// Runs the selected scenarios.
///
/// # Errors
/// Fails if Kubernetes does not start or a scenario fails.
pub(crate) fn run(args: &KubernetesArgs) -> Result<()> {
    if std::env::var_os(KEPT).is_some() {
        return run_scenarios(&args.only);
    }
    let program = args.program.optimised()?;
    let Some(folder) = &args.apart else { return prepare(&program) };
    let begun = Instant::now();
    let cgroup = isolation::enter(folder)?;
    let _cluster = Cluster::start(&program, &cgroup, &target().join("kubernetes"))?;
    println!("Kubernetes is ready after {} s", begun.elapsed().as_secs());
    if args.keep { keep(folder) } else { run_scenarios(&args.only) }
}

/// Installs the programs, which needs the machine's network, and then runs this command again without it.
fn prepare(program: &Path) -> Result<()> {
    install(&NEEDS)?;
    release::program()?;
    let folder = Folder::new("kubernetes")?;
    fs::create_dir(folder.within("bin"))?;
    symlink(program, folder.within("bin/codeq"))?;
    symlink(std::env::current_exe()?, folder.within("bin/xtask"))?;
    let mut path = vec![folder.within("bin")];
    for tool in [KUBECTL, HELM, ETCD, COREDNS, AGE, RCLONE] {
        path.push(tool.path()?.parent().context("a program is in a folder")?.into());
    }
    path.extend(std::env::split_paths(PROGRAMS));
    let variables = [
        ("PATH", std::env::join_paths(path)?),
        ("HOME", HOME.into()),
        ("KUBECONFIG", format!("{HOME}/kubeconfig.yaml").into()),
        ("CODEQ", program.into()),
        ("CARGO_TARGET_DIR", target().into()),
    ];
    isolation::run_apart(&folder.0, &variables)
}

fn run_scenarios(only: &[Scenario]) -> Result<()> {
    let mut failed = Vec::new();
    for scenario in if only.is_empty() { Scenario::value_variants() } else { only } {
        let name = format!("{scenario:?}").to_lowercase();
        println!("{name}");
        let operator = Operator::new(&format!("{name}-{}", std::process::id()))?;
        if let Err(error) = scenario.run(&operator) {
            let file = target().join(format!("kubernetes/{name}.log"));
            eprintln!("error: {error:#}\nthe events and the logs of the pods are in {}", file.display());
            fs::write(file, operator.diagnostics()?)?;
            failed.push(name);
        }
        operator.delete_cluster()?;
    }
    ensure!(failed.is_empty(), "failed scenarios: {}", failed.join(", "));
    Ok(())
}

/// Prepares a namespace for a person, and waits until the parent process ends this one.
fn keep(folder: &Path) -> Result<()> {
    let here = Operator::new("demo")?.path("");
    let (here, path, parent) = (here.display(), std::env::var("PATH")?, isolation::parent_id(folder)?);
    let script = format!(
        "exec nsenter --target {parent} --net --mount --uts --pid=/proc/{parent}/ns/pid_for_children \
         env -i --chdir={here} TERM=\"$TERM\" PATH='{path}' HOME={HOME} KUBECONFIG={here}kubeconfig.yaml {KEPT}=1 \
         bash \"$@\"\n"
    );
    let file = target().join("kubernetes/shell");
    fs::write(&file, script)?;
    println!("open a shell with: sh {}", file.canonicalize()?.display());
    loop {
        std::thread::park();
    }
}
