//! `cargo xtask systemd`: installs the systemd unit on three machines with the commands of docs/operate/install.md.
//! Then it tests a crash, a stop, a reboot, invalid settings and the removal of a node. Each machine is a container
//! that runs Debian's systemd; debootstrap creates its file system.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{ask, eventually};
use serde_json::Value;

use crate::docker::{Engine, docker, ended, printed};
use crate::documents::{Block, blocks};
use crate::programs::{Program, install, target};
use crate::repository::root;

const DOCUMENT: &str = "docs/operate/install.md";

const NAMES: [&str; 3] = ["node-a", "node-b", "node-c"];

/// The address of the first machine in the document. The other addresses follow it.
const FIRST: &str = "10.0.0.1";

const IMAGE: &str = "codeq-machine:latest";

/// A Debian release that includes systemd and its dependencies.
const SUITE: &str = "bookworm";
const PACKAGES: &str = "--include=systemd,systemd-sysv,dbus";

/// Time limit for a machine to start, and for the cluster to form.
const UP_MAX: Duration = Duration::from_secs(60);

/// systemd restarts a crashed service after one second. A service that must not restart is watched for this long.
const QUIET: Duration = Duration::from_secs(4);

/// Installs the unit on three machines and tests it.
///
/// # Errors
/// Fails if the service does not behave as the document describes.
pub(crate) fn run(program: &Program) -> Result<()> {
    let blocks: Vec<Block> = blocks(DOCUMENT)?.into_iter().filter(|block| block.how == "systemd").collect();
    let [install, settings, create, enable] = &blocks[..] else {
        anyhow::bail!("expected four blocks for systemd in {DOCUMENT}, found {}", blocks.len());
    };
    let program = program.optimised()?;
    let system = system()?;
    let _engine = Engine::running()?;
    import(&system)?;
    let mut machines = Machines::start()?;
    println!("started three machines with systemd");
    let addresses = (0..NAMES.len()).map(|place| machines.address(place)).collect::<Result<Vec<_>>>()?;
    for (place, name) in NAMES.iter().enumerate() {
        machines.copy(place, &program.display().to_string(), "/usr/local/bin/codeq")?;
        machines.copy(place, &root().join("deploy").display().to_string(), "/srv/deploy")?;
        machines.shell(place, &install.text)?;
        let mut text = settings.text.clone();
        for (other, address) in addresses.iter().enumerate() {
            text = text.replace(&FIRST.replace(".1", &format!(".{}", other + 1)), address);
        }
        let own = format!("CODEQ_HTTP_ADDR={address}:8080", address = addresses[place]);
        let text = text.replace(&format!("CODEQ_HTTP_ADDR={}:8080", addresses[0]), &own);
        let text = text.replace("CODEQ_NODE_ID=node-a", &format!("CODEQ_NODE_ID={name}"));
        machines.shell(place, &format!("umask 077; cat > /etc/codeq/codeq.env <<'END'\n{text}END\n"))?;
    }
    machines.shell(0, &create.text)?;
    machines.token = machines.shell(0, "cat credentials/admin.token")?;
    let credentials = machines.shell(0, "cat credentials/codeq.env")?;
    let copy = format!("mkdir -p credentials; cat > credentials/codeq.env <<'END'\n{credentials}\nEND\n");
    for place in 0..NAMES.len() {
        machines.shell(place, &copy)?;
        machines.shell(place, &enable.text)?;
    }
    let begun = Instant::now();
    machines.formed(&[0, 1, 2], 3)?;
    println!(
        "installed with the document's commands: three voters and one leader after {:.1} s",
        begun.elapsed().as_secs_f64()
    );
    machines.rights()?;
    machines.crash(0)?;
    machines.stop(1)?;
    machines.restart(2)?;
    machines.wrong_settings(1)?;
    machines.removed(2)?;
    Ok(())
}

/// Creates the Debian file system with systemd once, and reuses it.
fn system() -> Result<PathBuf> {
    let system = target().join("machine/debian");
    if system.join("sbin/init").exists() || system.join("lib/systemd/systemd").exists() {
        return Ok(system);
    }
    install(&[("debootstrap --version", "debootstrap")])?;
    println!("creating {SUITE} with systemd in {}", system.display());
    std::fs::create_dir_all(&system)?;
    printed(Command::new("debootstrap").args(["--variant=minbase", PACKAGES, SUITE]).arg(&system))?;
    Ok(system)
}

fn import(system: &PathBuf) -> Result<()> {
    let mut packed = Command::new("tar").arg("-C").arg(system).args(["-c", "."]).stdout(Stdio::piped()).spawn()?;
    let out = packed.stdout.take().context("tar has no standard output")?;
    let mut import = Command::new("docker");
    import.args(["import", "--change", "CMD [\"/sbin/init\"]", "-", IMAGE]).stdin(out);
    let Output { status, stderr, .. } = import.output()?;
    ensure!(packed.wait()?.success() && status.success(), "{}", String::from_utf8_lossy(&stderr));
    Ok(())
}

/// The machines, in their own network. Dropping it removes them.
struct Machines {
    network: String,
    /// The administrator's token, after the credentials are created.
    token: String,
}

impl Machines {
    fn start() -> Result<Machines> {
        let machines = Machines { network: format!("codeq-systemd-{}", std::process::id()), token: String::new() };
        docker(&["network", "create", &machines.network])?;
        for (place, name) in NAMES.iter().enumerate() {
            // systemd needs to mount file systems and to create control groups. It gets no access to this machine's
            // devices.
            let rights = ["--cap-add", "ALL", "--cap-drop", "SYS_RESOURCE", "--security-opt", "seccomp=unconfined"];
            let rights = [&rights[..], &["--security-opt", "apparmor=unconfined", "--cgroupns", "host"]].concat();
            let folders = ["--volume", "/sys/fs/cgroup:/sys/fs/cgroup:rw", "--tmpfs", "/run", "--tmpfs", "/run/lock"];
            let container = machines.container(place);
            let own = ["--name", &container, "--hostname", name, "--network", &machines.network];
            let own = [&own[..], &["--env", "container=docker", IMAGE]].concat();
            docker(&[&["run", "--detach"], &rights[..], &folders, &own].concat())?;
        }
        (0..NAMES.len()).try_for_each(|place| machines.up(place))?;
        Ok(machines)
    }

    fn container(&self, place: usize) -> String {
        format!("{}-{}", self.network, NAMES[place])
    }

    /// Waits until systemd has finished starting.
    fn up(&self, place: usize) -> Result<()> {
        eventually(UP_MAX, || {
            let said = self.try_shell(place, "systemctl is-system-running")?;
            let said = String::from_utf8_lossy(&said.stdout).trim().to_owned();
            ensure!(["running", "degraded"].contains(&said.as_str()), "systemd on {} reports {said}", NAMES[place]);
            Ok(())
        })
    }

    fn address(&self, place: usize) -> Result<String> {
        let look = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        Ok(docker(&["inspect", "--format", look, &self.container(place)])?.trim().to_owned())
    }

    fn copy(&self, place: usize, from: &str, to: &str) -> Result<()> {
        docker(&["cp", from, &format!("{}:{to}", self.container(place))]).map(|_| ())
    }

    fn try_shell(&self, place: usize, lines: &str) -> Result<Output> {
        let mut command = Command::new("docker");
        ended(command.args(["exec", "--workdir", "/srv", &self.container(place), "sh", "-e", "-c", lines]))
    }

    /// Runs shell commands as root on a machine and returns their output.
    fn shell(&self, place: usize, lines: &str) -> Result<String> {
        let Output { status, stdout, stderr } = self.try_shell(place, lines)?;
        ensure!(status.success(), "{} failed to run `{lines}`: {}", NAMES[place], String::from_utf8_lossy(&stderr));
        Ok(String::from_utf8_lossy(&stdout).trim().to_owned())
    }

    /// Returns a property of the service.
    fn property(&self, place: usize, name: &str) -> Result<String> {
        self.shell(place, &format!("systemctl show codeq --property {name} --value"))
    }

    fn journal(&self, place: usize) -> String {
        self.shell(place, "journalctl --unit codeq --no-pager --lines 40").unwrap_or_default()
    }

    fn ask(&self, place: usize, method: &str, path: &str) -> Result<(u16, Value)> {
        let addr: SocketAddr = format!("{}:8080", self.address(place)?).parse()?;
        let answer = ask(addr, method, path, Some(&self.token), "")?;
        Ok((answer.status, answer.json().unwrap_or_default()))
    }

    /// Waits until these nodes are ready and report `voters` voters, all reachable.
    fn formed(&self, places: &[usize], voters: usize) -> Result<()> {
        for place in places {
            let formed = eventually(UP_MAX, || {
                let (status, nodes) = self.ask(*place, "GET", "/cluster/nodes")?;
                let quorum = &nodes["quorum"];
                ensure!(
                    status == 200 && quorum["voters"] == voters && quorum["reachable"] == voters,
                    "{status} {nodes}"
                );
                ensure!(self.ask(*place, "GET", "/readyz")?.0 == 200, "{} is not ready", NAMES[*place]);
                Ok(())
            });
            formed.with_context(|| self.journal(*place))?;
        }
        Ok(())
    }

    /// Checks that the service runs as `codeq`, owns its data, and that root owns the settings.
    fn rights(&self) -> Result<()> {
        for place in 0..NAMES.len() {
            let pid = self.property(place, "MainPID")?;
            let user = self.shell(place, &format!("stat --format %U /proc/{pid}"))?;
            let data = self.shell(place, "stat --format '%U %a' /var/lib/codeq")?;
            let settings = self.shell(place, "stat --format '%U %a' /etc/codeq/codeq.env")?;
            ensure!(
                user == "codeq" && data == "codeq 700" && settings == "root 600",
                "the service runs as {user}; its data is {data}; its settings are {settings}"
            );
        }
        println!("the service runs as codeq and owns /var/lib/codeq; root owns the settings");
        Ok(())
    }

    /// systemd must restart a crashed service.
    fn crash(&self, place: usize) -> Result<()> {
        let before = self.property(place, "MainPID")?;
        self.shell(place, "systemctl kill --signal KILL codeq")?;
        eventually(UP_MAX, || {
            let restarts = self.property(place, "NRestarts")?;
            let now = self.property(place, "MainPID")?;
            ensure!(
                restarts == "1" && now != before && now != "0",
                "expected one restart and a new process; found {restarts} restarts, process {now}"
            );
            Ok(())
        })?;
        self.formed(&[0, 1, 2], 3)?;
        println!("killed: systemd restarted the service, three voters");
        Ok(())
    }

    /// A stopped service must exit with status 0 while the others serve, and must start again.
    fn stop(&self, place: usize) -> Result<()> {
        self.shell(place, "systemctl stop codeq")?;
        let result = self.property(place, "Result")?;
        let status = self.property(place, "ExecMainStatus")?;
        ensure!(
            result == "success" && status == "0",
            "the service stopped with result {result}, status {status}:\n{}",
            self.journal(place)
        );
        let other = (place + 1) % NAMES.len();
        ensure!(self.ask(other, "GET", "/readyz")?.0 == 200, "the other nodes are not ready");
        self.shell(place, "systemctl start codeq")?;
        self.formed(&[0, 1, 2], 3)?;
        println!("stopped: exit status 0, the other nodes serve; started again: three voters");
        Ok(())
    }

    /// A node must start with its machine.
    fn restart(&self, place: usize) -> Result<()> {
        docker(&["restart", &self.container(place)])?;
        self.up(place)?;
        self.formed(&[0, 1, 2], 3)?;
        println!("rebooted: the node started with its machine");
        Ok(())
    }

    /// Checks that the service exits with the status `expected` and that systemd does not restart it.
    fn stays_down(&self, place: usize, expected: &str) -> Result<()> {
        eventually(UP_MAX, || {
            let state = self.property(place, "ActiveState")?;
            let status = self.property(place, "ExecMainStatus")?;
            ensure!(
                state == "failed" && status == expected,
                "expected a failed service with status {expected}; found {state}, status {status}:\n{}",
                self.journal(place)
            );
            Ok(())
        })?;
        std::thread::sleep(QUIET);
        let state = self.property(place, "ActiveState")?;
        ensure!(state == "failed", "systemd restarted the service: it is {state}");
        Ok(())
    }

    fn wrong_settings(&self, place: usize) -> Result<()> {
        let settings = "/etc/codeq/codeq.env";
        self.shell(place, &format!("cp -p {settings} /srv/kept; echo CODEQ_SHARDS=2 >> {settings}"))?;
        // systemctl may report the failure at once.
        self.try_shell(place, "systemctl restart codeq")?;
        self.stays_down(place, "2")?;
        self.shell(place, &format!("cp -p /srv/kept {settings}; systemctl reset-failed codeq; systemctl start codeq"))?;
        self.formed(&[0, 1, 2], 3)?;
        println!("invalid settings: exit status 2, not restarted until they are corrected");
        Ok(())
    }

    fn removed(&self, place: usize) -> Result<()> {
        let other = (place + 1) % NAMES.len();
        let (status, done) = self.ask(other, "DELETE", &format!("/cluster/members/{}", NAMES[place]))?;
        ensure!(status == 200, "{status} {done}");
        self.stays_down(place, "7")?;
        self.formed(&[other, (place + 2) % NAMES.len()], 2)?;
        println!("removed: exit status 7, not restarted; {}", done["note"].as_str().unwrap_or_default());
        Ok(())
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        // Ignore errors: some objects may already be gone.
        for place in 0..NAMES.len() {
            let _ = docker(&["rm", "--force", "--volumes", &self.container(place)]);
        }
        let _ = docker(&["network", "rm", &self.network]);
    }
}
