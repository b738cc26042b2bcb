//! `codeq serve`: runs a server and returns the exit status for the way it ended.

mod banner;
mod exit;
mod memory;
mod owner;

use std::convert::Infallible;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use base::Millis;
use config::kinds::show_duration;
use config::reload::Reload;
use config::settings::Settings;
use config::{Configuration, Inputs, Notice};
use server::{Exit, Retired, Server, Stage};
use tokio::signal::unix::{SignalKind, signal};

use crate::local::config::report_invalid;
use crate::local::flags::SettingFlags;
use crate::local::logs::Log;
use crate::local::serve::banner::{started, welcome};
use crate::local::serve::exit::{FAILED, NOT_ADMITTED, RETIRED, status};
use crate::local::serve::memory::{release_memory_regularly, tune_allocator};
use crate::signals::{Signals, StopReason};

/// Log filters of users name this target, so it does not follow the path of the module.
const LOG_TARGET: &str = "codeq::serve";

/// Runs a server with the settings from all sources.
pub(crate) fn serve(flags: SettingFlags) -> ExitCode {
    let inputs = flags.with_environment();
    tune_allocator(&inputs);
    match inputs.read().configuration() {
        Ok(configuration) => {
            let log = Log::start(&configuration.log);
            run(&configuration, &log, Some(inputs), |server| {
                let text = started(&configuration, server);
                tracing::info!(target: LOG_TARGET, event = "server.started", env = configuration.env, "{text}");
                log.brief(|| welcome(&configuration, server));
            })
        }
        Err(refused) => report_invalid(&refused),
    }
}

/// Duration of a stop after which the log says what it waits for.
const STOP_SLOW_AFTER: Duration = Duration::from_secs(20);

/// Runs a server until a signal stops it. `inputs` are the sources of the settings; a reload reads the log levels from
/// them again. `ready` is called when the server accepts writes.
pub(crate) fn run(
    configuration: &Configuration,
    log: &Log,
    inputs: Option<Inputs>,
    ready: impl FnOnce(&Server),
) -> ExitCode {
    let status = run_logged(configuration, log, inputs, ready);
    observe::log_output::finish();
    status
}

fn run_logged(
    configuration: &Configuration,
    log: &Log,
    inputs: Option<Inputs>,
    ready: impl FnOnce(&Server),
) -> ExitCode {
    let data = &configuration.settings.node.data;
    if let Some(why) = owner::refusal(data) {
        log.fatal(&why);
        return ExitCode::from(FAILED);
    }
    // Huge pages would increase the memory for an idle stream from 30 to 45 KiB.
    system::disable_huge_pages();
    release_memory_regularly();
    system::raise_descriptor_limit();
    for Notice { is_warning, text, .. } in configuration.notices.iter().chain(&configuration.dialect) {
        if *is_warning {
            tracing::warn!(target: LOG_TARGET, event = "config.notice", "{text}");
        } else {
            tracing::info!(target: LOG_TARGET, event = "config.notice", "{text}");
        }
    }
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(cause) => {
            log.fatal(&format!("cannot install signal handlers: {cause}"));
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
                tracing::warn!(
                    target: LOG_TARGET,
                    event = "config.restart_needed",
                    "these changed settings need a restart: {names}"
                );
            }
            apply(&configuration.settings);
            log.follow(&configuration.log)
        }
    });
    let ended = runtime.block_on(until_stopped(configuration, log, follow, ready));
    match ended {
        ServerEnd::Clean => {
            log.brief(|| "codeq stopped cleanly; all acknowledged writes are stored".into());
            ExitCode::SUCCESS
        }
        ServerEnd::Forced => {
            log.fatal(&"stopped immediately by a second signal; all acknowledged writes are stored");
            ExitCode::from(FAILED)
        }
        ServerEnd::NoSignals(cause) => {
            log.fatal(&format!("cannot install signal handlers: {cause}"));
            ExitCode::from(FAILED)
        }
        ServerEnd::NotAdmitted(why) => {
            log.fatal(&why);
            ExitCode::from(NOT_ADMITTED)
        }
        ServerEnd::Retired(Retired::Left) => ExitCode::SUCCESS,
        ServerEnd::Retired(Retired::Removed) => {
            log.fatal(&"this node was removed from its cluster; to join again, start it with an empty data directory");
            ExitCode::from(RETIRED)
        }
        ServerEnd::Failed(exit) => {
            if let Some(command) = owner::remedy(&exit, data) {
                log.fatal(&format!("{exit}; as root, run {command} (for a container, with the path on its host)"));
                return ExitCode::from(FAILED);
            }
            log.fatal(&exit);
            ExitCode::from(status(&exit))
        }
    }
}

/// How a server ended.
enum ServerEnd {
    /// Stopped by a signal.
    Clean,
    /// Stopped immediately by a second signal.
    Forced,
    /// The signal handlers could not be installed. The server was not started.
    NoSignals(std::io::Error),
    /// No cluster admitted the node in time.
    NotAdmitted(String),
    /// The node is no longer a member of its cluster.
    Retired(Retired),
    /// The server failed.
    Failed(Exit),
}

async fn until_stopped(
    configuration: &Configuration,
    log: &Log,
    follow: Option<impl Fn(&dyn Fn(&Settings)) -> Result<(), String> + Send + Sync + 'static>,
    ready: impl FnOnce(&Server),
) -> ServerEnd {
    let mut signals = match Signals::listen() {
        Ok(signals) => signals,
        Err(cause) => return ServerEnd::NoSignals(cause),
    };
    let mut server = match Server::start(configuration.settings.clone()) {
        Ok(server) => server,
        Err(exit) => return ServerEnd::Failed(exit),
    };
    if let Some(follow) = follow {
        let apply = server.follow();
        server.reload().also("log levels and webhook settings", move || follow(&apply));
    }
    if let Some(text) = server.waits() {
        tracing::info!(target: LOG_TARGET, event = "server.listening", "{text}");
        log.brief(|| text);
    }
    tokio::spawn(reload_on_hangup(server.reload().clone()));
    let node = server.node().clone();
    let join_timeout = configuration.settings.join_timeout;
    tokio::select! {
        biased;
        exit = server.failed() => return ServerEnd::Failed(exit),
        why = signals.next_reason() => return stop(server, signals, why).await,
        why = not_admitted(|| node.stage(), join_timeout) => {
            return match stop(server, signals, StopReason::Other).await {
                ServerEnd::Clean => ServerEnd::NotAdmitted(why),
                otherwise => otherwise,
            };
        }
        retired = node.retired() => return retire(server, signals, retired).await,
        () = node.ready() => {}
    }
    // `ready()` also returns when the node stops.
    if node.is_ready() {
        ready(&server);
    }
    tokio::select! {
        exit = server.failed() => ServerEnd::Failed(exit),
        retired = node.retired() => retire(server, signals, retired).await,
        why = signals.next_reason() => stop(server, signals, why).await,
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
async fn retire(server: Server, signals: Signals, retired: Retired) -> ServerEnd {
    match stop(server, signals, StopReason::Other).await {
        ServerEnd::Clean => ServerEnd::Retired(retired),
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
async fn stop(server: Server, mut signals: Signals, why: StopReason) -> ServerEnd {
    tracing::info!(target: LOG_TARGET, event = "server.stopping", "stopping; finishing the requests in progress");
    let stopping = async {
        if why == StopReason::Terminated {
            server.leave_rotation().await;
        }
        server.stop().await
    };
    tokio::select! {
        stopped = stopping => match stopped {
            Ok(()) => {
                tracing::info!(target: LOG_TARGET, event = "server.stopped", "stopped");
                ServerEnd::Clean
            }
            Err(exit) => ServerEnd::Failed(exit),
        },
        () = signals.next() => ServerEnd::Forced,
        never = warn_of_slow_stop() => match never {},
    }
}

async fn warn_of_slow_stop() -> Infallible {
    tokio::time::sleep(STOP_SLOW_AFTER).await;
    let text = "the stop waits for requests or for the disk; a second signal ends it, and loses no acknowledged write";
    tracing::warn!(target: LOG_TARGET, event = "server.stopping_slowly", "{text}");
    std::future::pending().await
}
