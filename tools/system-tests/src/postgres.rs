//! PostgreSQL and PgBouncer from Debian's packages, as processes of a test: in a temporary folder, on loopback ports.

use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::{Folder, PATIENCE, Process, Signal, eventually, free_addrs, install, printed, require};

/// The password of the user `shop`, who owns the server.
pub const PASSWORD: &str = "open-sesame";

const POSTGRESQL: (&str, &str) = ("ls /usr/lib/postgresql/*/bin/postgres", "postgresql");
const PGBOUNCER: (&str, &str) = ("/usr/sbin/pgbouncer --version", "pgbouncer");

/// The user and the group `nobody`. Both servers refuse to run as root.
const NOBODY: u32 = 65_534;

/// A running PostgreSQL with an empty database. Dropping it stops the server and deletes its data.
pub struct Postgres {
    process: Option<Process>,
    /// The folder of PostgreSQL's programs.
    programs: PathBuf,
    addr: SocketAddr,
    /// The user of the servers, if the test runs as root.
    user: Option<u32>,
    /// Not in the build folder, which that user may be unable to reach.
    folder: Folder,
}

impl Postgres {
    /// Installs PostgreSQL if it is missing, starts a server and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the package cannot be installed, or the server does not start.
    pub fn start() -> Result<Postgres> {
        install_without_service(POSTGRESQL)?;
        let newest = printed(Command::new("sh").args(["-c", &format!("{} | sort -V | tail -n 1", POSTGRESQL.0)]))?;
        let programs = Path::new(newest.trim()).parent().context("PostgreSQL has no folder")?.to_owned();
        let addr = free_addrs(1)?[0];
        let folder = Folder::below(&std::env::temp_dir(), &format!("postgres-{}", addr.port()))?;
        let user = (folder.0.metadata()?.uid() == 0).then_some(NOBODY);
        chown(&folder.0, user, user)?;
        let mut postgres = Postgres { process: None, programs, addr, user, folder };
        let mut initdb = postgres.server(&postgres.programs.join("initdb"));
        initdb.args("--pgdata=data --username=shop --auth=scram-sha-256 --encoding=UTF8 --no-sync".split(' '));
        printed(initdb.arg("--no-locale").arg("--pwfile").arg(postgres.write("password", PASSWORD)?))?;
        postgres.restart()?;
        Ok(postgres)
    }

    /// The URL of the database, with the password.
    pub fn url(&self) -> String {
        url_at(self.addr)
    }

    /// Returns a command of PostgreSQL's clients, such as `pgbench`, with the URL as its last argument.
    pub fn client(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.env_clear().args(arguments).arg(self.url());
        command
    }

    /// Returns `psql`, which prints only values and stops at the first error.
    pub fn psql(&self, arguments: &[&str]) -> Command {
        self.client("psql", &[&["-XqAt", "--set=ON_ERROR_STOP=1"], arguments].concat())
    }

    /// Runs statements, and returns their values: a line for each row, with `|` between the columns.
    ///
    /// # Errors
    /// Fails if a statement fails.
    pub fn sql(&self, statements: &str) -> Result<String> {
        Ok(printed(&mut self.psql(&["--command", statements]))?.trim().into())
    }

    /// Writes a file that only the servers and the test can read, and returns its path.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, name: &str, text: &str) -> Result<PathBuf> {
        let path = self.folder.within(name);
        std::fs::write(&path, text)?;
        std::fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        chown(&path, self.user, self.user)?;
        Ok(path)
    }

    /// Kills the server if it runs, starts it, and waits until it has recovered.
    pub(crate) fn restart(&mut self) -> Result<()> {
        self.process.take().map_or(Ok(()), Process::kill)?;
        // A server refuses to start while a backend of the killed one is still running.
        eventually(PATIENCE, || {
            let mut command = self.server(&self.programs.join("postgres"));
            command.args(["-D", "data", "-h", "127.0.0.1", "-k", "", "-p", &self.addr.port().to_string()]);
            let process = Process::start(command, None)?;
            process.line(0, &["ready to accept connections"], PATIENCE)?;
            self.process = Some(process);
            Ok(())
        })
    }

    /// Returns a command that runs in the folder, and not as root.
    fn server(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env_clear().current_dir(&self.folder.0);
        if let Some(user) = self.user {
            command.uid(user).gid(user);
        }
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // The server ends its backends and frees its shared memory. If that fails, dropping the process kills it.
        if let Some(process) = &mut self.process {
            let _ = process.signal(Signal::SIGQUIT).and_then(|()| process.end(PATIENCE));
        }
    }
}

/// A PgBouncer in transaction mode. It resets the session after each transaction, so no state survives by chance.
pub(crate) struct Pooler {
    process: Process,
    addr: SocketAddr,
}

impl Pooler {
    pub(crate) fn start(postgres: &Postgres) -> Result<Pooler> {
        install_without_service(PGBOUNCER)?;
        Pooler::start_at(postgres, free_addrs(1)?[0])
    }

    fn start_at(postgres: &Postgres, addr: SocketAddr) -> Result<Pooler> {
        postgres.write("users.txt", &format!("\"shop\" \"{PASSWORD}\"\n"))?;
        let settings = format!(
            "[databases]\npostgres = host=127.0.0.1 port={}\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {}\nunix_socket_dir =\n\
             auth_type = scram-sha-256\nauth_file = users.txt\npool_mode = transaction\n\
             server_round_robin = 1\nserver_reset_query_always = 1\nserver_login_retry = 1\n",
            postgres.addr.port(),
            addr.port()
        );
        let mut command = postgres.server(Path::new("/usr/sbin/pgbouncer"));
        command.arg(postgres.write("pgbouncer.ini", &settings)?);
        let process = Process::start(command, None)?;
        process.line(0, &["process up"], PATIENCE)?;
        Ok(Pooler { process, addr })
    }

    pub(crate) fn url(&self) -> String {
        url_at(self.addr)
    }

    /// Kills the pooler, and starts another one on its port.
    pub(crate) fn restart(self, postgres: &Postgres) -> Result<Pooler> {
        self.process.kill()?;
        Pooler::start_at(postgres, self.addr)
    }
}

fn url_at(addr: SocketAddr) -> String {
    format!("postgres://shop:{PASSWORD}@{addr}/postgres")
}

/// Installs a missing package, and switches off the service of the same name that Debian starts with it.
fn install_without_service(need @ (_, package): (&str, &str)) -> Result<()> {
    if require(&[need]).is_ok() {
        return Ok(());
    }
    install(&[need])?;
    let script = format!("PATH=$PATH:/usr/sbin; service {package} stop; update-rc.d {package} disable");
    let status = Command::new("sh").args(["-c", &script]).status()?;
    ensure!(status.success(), "cannot disable the service {package}");
    Ok(())
}
