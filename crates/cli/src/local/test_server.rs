//! `codeq test-server`: runs a server for the tests of a program, which controls it through standard input.

use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, bail};
use base::Millis;
use config::settings::Settings;
use server::{Server, Stage, test_inputs};

use crate::local::config::report_invalid;
use crate::local::flags::SettingFlags;
use crate::local::logs::Log;
use crate::{output, runtime};

/// The longest step of the clock: 100 years.
const STEP_MAX: Millis = Millis::from_secs(36_500 * 86_400);

/// Runs the server until standard input ends.
pub(crate) fn run(SettingFlags(flags): SettingFlags) -> ExitCode {
    let configuration = match test_inputs(flags).read().configuration() {
        Ok(configuration) => configuration,
        Err(refused) => return report_invalid(&refused),
    };
    let log = Log::start(&configuration.log);
    system::raise_descriptor_limit();
    let status = match runtime::block_on(serve(configuration.settings)) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(error)) | Err(error) => {
            log.fatal(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    };
    observe::log_output::finish();
    status
}

async fn serve(mut settings: Settings) -> Result<()> {
    // The test has ended when the server stops, so no request needs to finish.
    settings.drain_timeout = Millis(100);
    let mut server = Server::start(settings).map_err(|exit| anyhow!("{exit}"))?;
    server.node().ready().await;
    if server.node().stage() == Stage::Stopped {
        let exit = server.failed().await;
        bail!("{exit}");
    }
    output::data(&format!("http://{}", server.addr()));
    // The server has its own threads, so this one can block.
    for line in std::io::stdin().lines() {
        match execute(&server, &line.context("cannot read standard input")?).await {
            Ok(()) => output::data("ok"),
            Err(error) => output::data(&format!("error: {error}")),
        }
    }
    server.stop().await.map_err(|exit| anyhow!("{exit}"))
}

async fn execute(server: &Server, line: &str) -> Result<()> {
    let step = line.trim().strip_prefix("advance ").and_then(|number| number.parse().ok()).map(Millis);
    let Some(step) = step.filter(|step| *step <= STEP_MAX) else {
        bail!("expected `advance MILLISECONDS` with a whole number from 0 to {}", STEP_MAX.0);
    };
    server.advance(step).await.map_err(|problem| anyhow!("{}", problem.detail))
}
