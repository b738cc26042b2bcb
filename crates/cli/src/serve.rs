//! `codeq serve`: runs a server and returns the exit status for the way it ended.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use base::Millis;
use server::config::kinds::show_duration;
use server::config::{Configuration, Inputs, Notice};
use server::reload::Reload;
use server::settings::Settings;
use server::{Data, Durability, Exit, NodeError, Retired, Server, Stage, StartError, StorageError};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::config::refuse;
use crate::flags::SettingFlags;
use crate::logs::Log;

/// Could not start, or failed while running.
const FAILED: u8 = 1;
/// No cluster admitted the node within `cluster.joinTimeout`.
const NOT_ADMITTED: u8 = 3;
/// The settings do not fit the data directory.
const REFUSED: u8 = 2;
/// The node was removed from its cluster permanently.
const RETIRED: u8 = 7;
/// The data directory is damaged, belongs to another node or has another format.
const DAMAGED: u8 = 8;
/// The disk failed while the server was running.
const STORAGE_FAILED: u8 = 9;

/// Runs a server with the settings from all sources.
pub(crate) fn serve(flags: SettingFlags) -> ExitCode {
    let inputs = flags.with_environment();
    match inputs.read().configuration() {
        Ok(configuration) => {
            let log = Log::start(&configuration.log);
            run(&configuration, &log, Some(inputs), |server| {
                let text = started(&configuration, server);
                tracing::info!(event = "server.started", env = configuration.env, "{text}");
                log.brief(|| welcome(&configuration, server));
            })
        }
        Err(refused) => refuse(&refused),
    }
}

/// Runs a server until a signal stops it. `inputs` are the sources of the settings; a reload reads the log levels from them again. `ready`
/// is called when the server accepts writes.
pub(crate) fn run(
    configuration: &Configuration,
    log: &Log,
    inputs: Option<Inputs>,
    ready: impl FnOnce(&Server),
) -> ExitCode {
    // Huge pages would increase the memory for an idle stream from 30 to 45 KiB. Without the call, the server works too.
    let _ = nix::sys::prctl::set_thp_disable(true);
    give_memory_back();
    for Notice { is_warning, text, .. } in configuration.notices.iter().chain([&configuration.dialect]) {
        if *is_warning {
            tracing::warn!(event = "config.notice", "{text}");
        } else {
            tracing::info!(event = "config.notice", "{text}");
        }
    }
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(cause) => {
            log.last_words(&format!("cannot install signal handlers: {cause}"));
            return ExitCode::from(FAILED);
        }
    };
    let follow = inputs.map(|inputs| {
        let (log, at_start) = (log.clone(), inputs.read().values);
        move |apply: &dyn Fn(&Settings)| {
            let reading = inputs.read();
            let configuration = reading.configuration().map_err(|refused| refused.to_string())?;
            let names = reading.values.needing_restart(&at_start).join(", ");
            if !names.is_empty() {
                tracing::warn!(event = "config.restart_needed", "these changed settings need a restart: {names}");
            }
            apply(&configuration.settings);
            log.follow(&configuration.log)
        }
    });
    let ended = runtime.block_on(until_stopped(configuration, log, follow, ready));
    match ended {
        Ended::Clean => {
            log.brief(|| "codeq stopped cleanly; all acknowledged writes are stored".into());
            ExitCode::SUCCESS
        }
        Ended::AtOnce => {
            log.last_words(&"stopped immediately by a second signal; all acknowledged writes are stored");
            ExitCode::from(FAILED)
        }
        Ended::NoSignals(cause) => {
            log.last_words(&format!("cannot install signal handlers: {cause}"));
            ExitCode::from(FAILED)
        }
        Ended::NotAdmitted(why) => {
            log.last_words(&why);
            ExitCode::from(NOT_ADMITTED)
        }
        Ended::Retired(Retired::Left) => ExitCode::SUCCESS,
        Ended::Retired(Retired::Removed) => {
            log.last_words(
                &"this node was removed from its cluster; to join again, start it with an empty data directory",
            );
            ExitCode::from(RETIRED)
        }
        Ended::By(exit) => {
            log.last_words(&exit);
            ExitCode::from(status(&exit))
        }
    }
}

/// How a server ended.
enum Ended {
    /// Stopped by a signal.
    Clean,
    /// Stopped immediately by a second signal.
    AtOnce,
    /// The signal handlers could not be installed. The server was not started.
    NoSignals(std::io::Error),
    /// No cluster admitted the node in time.
    NotAdmitted(String),
    /// The node is no longer a member of its cluster.
    Retired(Retired),
    /// The server failed.
    By(Exit),
}

/// The signals that stop the process.
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    pub(crate) fn listen() -> std::io::Result<Signals> {
        Ok(Signals { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    pub(crate) async fn next(&mut self) {
        self.which().await;
    }

    async fn which(&mut self) -> Why {
        tokio::select! {
            _ = self.interrupt.recv() => Why::Other,
            _ = self.terminate.recv() => Why::Terminated,
        }
    }
}

/// Why a server stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Why {
    /// SIGTERM from a service manager. Load balancers may still send requests.
    Terminated,
    /// SIGINT (Ctrl-C), or the node itself stops.
    Other,
}

async fn until_stopped(
    configuration: &Configuration,
    log: &Log,
    follow: Option<impl Fn(&dyn Fn(&Settings)) -> Result<(), String> + Send + Sync + 'static>,
    ready: impl FnOnce(&Server),
) -> Ended {
    let mut signals = match Signals::listen() {
        Ok(signals) => signals,
        Err(cause) => return Ended::NoSignals(cause),
    };
    let mut server = match Server::start(configuration.settings.clone()) {
        Ok(server) => server,
        Err(exit) => return Ended::By(exit),
    };
    if let Some(follow) = follow {
        let apply = server.follow();
        server.reload().also("log levels and webhook settings", move || follow(&apply));
    }
    if let Some(text) = server.waits() {
        tracing::info!(event = "server.listening", "{text}");
        log.brief(|| text);
    }
    tokio::spawn(reload_on_hangup(server.reload().clone()));
    let node = server.node().clone();
    let join_timeout = configuration.settings.join_timeout;
    tokio::select! {
        biased;
        exit = server.failed() => return Ended::By(exit),
        why = signals.which() => return stop(server, signals, why).await,
        why = not_admitted(|| node.stage(), join_timeout) => return match stop(server, signals, Why::Other).await {
            Ended::Clean => Ended::NotAdmitted(why),
            otherwise => otherwise,
        },
        retired = node.retired() => return retire(server, signals, retired).await,
        () = node.ready() => {}
    }
    // `ready()` also returns when the node stops.
    if node.is_ready() {
        ready(&server);
    }
    tokio::select! {
        exit = server.failed() => Ended::By(exit),
        retired = node.retired() => retire(server, signals, retired).await,
        why = signals.which() => stop(server, signals, why).await,
    }
}

/// Reloads the files after each SIGHUP.
async fn reload_on_hangup(reload: Arc<Reload>) {
    // Without the handler, files are still reloaded when they change.
    let Ok(mut hangup) = signal(SignalKind::hangup()) else { return };
    while hangup.recv().await.is_some() {
        let reload = reload.clone();
        // `now` logs the result and any errors.
        let _ = tokio::task::spawn_blocking(move || reload.now()).await;
    }
}

/// Stops a server whose node is no longer a member, after it has answered the requests in progress.
async fn retire(server: Server, signals: Signals, retired: Retired) -> Ended {
    match stop(server, signals, Why::Other).await {
        Ended::Clean => Ended::Retired(retired),
        otherwise => otherwise,
    }
}

/// Returns the reason if the node is not a member of a cluster after `longest`. Otherwise never returns.
async fn not_admitted(stage: impl Fn() -> Stage, longest: Option<Millis>) -> String {
    let Some(longest) = longest else { return std::future::pending().await };
    tokio::time::sleep(longest.to_std()).await;
    match stage() {
        Stage::Unjoined(why) => {
            let shown = show_duration(longest);
            format!("no cluster admitted this node within {shown} (cluster.joinTimeout): {why}")
        }
        _ => std::future::pending().await,
    }
}

/// Stops a server gracefully, or immediately on a second signal.
async fn stop(server: Server, mut signals: Signals, why: Why) -> Ended {
    tracing::info!(event = "server.stopping", "stopping; finishing the requests in progress");
    let stopping = async {
        if why == Why::Terminated {
            server.leave_rotation().await;
        }
        server.stop().await
    };
    tokio::select! {
        stopped = stopping => match stopped {
            Ok(()) => {
                tracing::info!(event = "server.stopped", "stopped");
                Ended::Clean
            }
            Err(exit) => Ended::By(exit),
        },
        () = signals.next() => Ended::AtOnce,
    }
}

/// The exit status of a server that failed.
fn status(exit: &Exit) -> u8 {
    match exit {
        Exit::Bind(..) | Exit::Start(StartError::Listen(..) | StartError::Thread(_)) => FAILED,
        Exit::Start(StartError::Storage(error)) => match error {
            StorageError::Failed { .. } | StorageError::Busy { .. } | StorageError::Locked { .. } => FAILED,
            StorageError::Damaged { .. }
            | StorageError::Foreign { .. }
            | StorageError::BadSnapshot { .. }
            | StorageError::BadBackup { .. } => DAMAGED,
        },
        Exit::Start(StartError::Retired { .. }) => RETIRED,
        Exit::Start(StartError::Differs { .. } | StartError::Accepted { .. } | StartError::Settings(_)) => REFUSED,
        Exit::Node(NodeError::Storage(error)) => match error {
            StorageError::Failed { .. } | StorageError::Busy { .. } => STORAGE_FAILED,
            StorageError::Locked { .. } => FAILED,
            StorageError::Damaged { .. }
            | StorageError::Foreign { .. }
            | StorageError::BadSnapshot { .. }
            | StorageError::BadBackup { .. } => DAMAGED,
        },
        Exit::Node(NodeError::Fault(_) | NodeError::Panicked) => FAILED,
    }
}

/// Describes the server in one line for the log.
fn started(configuration: &Configuration, server: &Server) -> String {
    let settings = &configuration.settings;
    let node = &settings.node;
    let data = match &node.data {
        Data::Directory(path) => format!("data in {}", path.display()),
        Data::Memory => "data in memory only".into(),
    };
    let identity = server.node().identity();
    let shards = if node.shards == 1 { "1 shard".into() } else { format!("{} shards", node.shards) };
    let durability = match node.durability {
        Durability::Fsync => "durability fsync".into(),
        Durability::Buffered(interval) => format!("durability buffered, synced every {}", show_duration(interval)),
    };
    let access = match access(settings) {
        Access::OpenHere => "open to users of this machine",
        Access::Open => "open to everyone",
        Access::Token => "token required",
    };
    let name = &identity.node;
    let members = match server.node().peer_addr() {
        None => "single node".into(),
        Some(peers) => {
            let members = server.node().members();
            let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
            format!("peers on {peers}, members {}", names.join(" "))
        }
    };
    let listens = listens(settings, server);
    format!("node {name} listens on {listens}, {data}, {shards}, {durability}, {members}, {access}")
}

/// The URLs of a server.
fn listens(settings: &Settings, server: &Server) -> String {
    let scheme = scheme(settings);
    let second = settings.http.client_addr.map(|addr| format!(" and {scheme}://{addr}")).unwrap_or_default();
    format!("{scheme}://{}{second}", server.addr())
}

fn scheme(settings: &Settings) -> &'static str {
    if settings.files.http.is_some() { "https" } else { "http" }
}

/// Who can use a server.
enum Access {
    /// Users of this machine.
    OpenHere,
    /// Everyone who can connect.
    Open,
    /// Clients with a token.
    Token,
}

fn access(settings: &Settings) -> Access {
    let mut addrs = [Some(settings.http.addr), settings.http.client_addr].into_iter().flatten();
    match &settings.auth.open {
        Some(_) if addrs.all(|addr| addr.ip().is_loopback()) => Access::OpenHere,
        Some(_) => Access::Open,
        None => Access::Token,
    }
}

/// Describes the server to the user of a terminal, with commands to try.
fn welcome(configuration: &Configuration, server: &Server) -> String {
    let settings = &configuration.settings;
    let (scheme, addr) = (scheme(settings), server.addr());
    let data = match &settings.node.data {
        Data::Directory(path) => std::path::absolute(path).unwrap_or_else(|_| path.clone()).display().to_string(),
        Data::Memory => "in memory only; it is lost when the server stops".into(),
    };
    let access = access(settings);
    let tokens = match access {
        Access::OpenHere => "not required; accessible only from this machine",
        Access::Open => "not required; open to everyone who can connect",
        Access::Token => "required",
    };
    // Other commands look for a server at the default address, without a token.
    let mut exports = String::new();
    if scheme == "https" || !is_default(addr) {
        let here = if addr.ip().is_unspecified() { format!("localhost:{}", addr.port()) } else { addr.to_string() };
        exports += &format!("  export CODEQ_ENDPOINTS={scheme}://{here}\n");
    }
    if matches!(access, Access::Token) {
        exports += "  export CODEQ_TOKEN=...\n";
    }
    format!(
        "codeq {} listens on {}\n\n  Data:    {data}\n  Tokens:  {tokens}\n\nTo try it in another terminal:\n\n{exports}  \
         codeq task create greet '{{\"name\":\"Ada\"}}'\n  codeq task list\n  codeq status\n\nCtrl-C stops the server. To see its log, add \
         --log-level info.",
        env!("CARGO_PKG_VERSION"),
        listens(settings, server)
    )
}

/// Whether commands find a server with this address without `--endpoints`.
fn is_default(addr: SocketAddr) -> bool {
    addr.port() == 8080 && (addr.ip() == Ipv4Addr::LOCALHOST || addr.ip() == Ipv4Addr::UNSPECIFIED)
}

/// Interval at which unused memory is returned to the operating system.
const GIVE_BACK_EVERY: Duration = Duration::from_secs(2);

/// Larger than any block that the allocator keeps after it is freed.
const GIVE_BACK_BYTES: usize = 4 << 20;

/// The allocator returns free pages to the operating system after a delay, but only when a thread frees a page. An idle server frees none,
/// so this thread frees one regularly.
fn give_memory_back() {
    let give_back = || loop {
        std::thread::sleep(GIVE_BACK_EVERY);
        drop(std::hint::black_box(Vec::<u8>::with_capacity(GIVE_BACK_BYTES)));
    };
    // Without the thread, memory is returned later.
    let _ = std::thread::Builder::new().name("codeq-memory".into()).spawn(give_back);
}
