//! Kills a single server again and again, also while it starts.
//!
//! SIGKILL loses the process's memory but not data in the page cache. The scenario `power-loss` loses both.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use harness::{Folder, spawn, start};

use crate::cluster::OPTIONS;
use crate::faults::figures::Figures;
use crate::faults::run::{COMMANDS, Run};
use crate::load::verdict::{judge, wait_until_drained};
use crate::load::{self, Shared};

/// Milliseconds from ready to the kill: the minimum, and the range of the random part.
const LIFE_MS: (u64, u64) = (50, 1500);

/// One start in this many is killed within its first milliseconds, while the server reads its disk.
const KILLED_AT_START_ONE_IN: u64 = 4;
const START_LIFE_MS: u64 = 120;

/// Kills the server under load and checks what it had acknowledged.
pub(super) fn kill_server(run: &Run) -> Result<()> {
    let folder = Folder::new("kill")?;
    let data = folder.within("data");
    let options = [OPTIONS, &["--shards", "2", "--spread-queues", "true"]].concat();
    let mut rng = run.rng();
    let mut restarts = Figures::default();
    let shared = Shared::new(COMMANDS, &[]);
    let (server, ledger) = load::run(&shared, run.seed, run.connections, || {
        let mut server = start(run.codeq(), &data, &options)?;
        for round in 1..=run.rounds(5, 50) {
            shared.serves_at(server.addr());
            std::thread::sleep(Duration::from_millis(LIFE_MS.0 + rng.below(LIFE_MS.1)));
            server.process.kill()?;
            if rng.one_in(KILLED_AT_START_ONE_IN) {
                let starting = spawn(run.codeq(), &data, &options)?;
                std::thread::sleep(Duration::from_millis(rng.below(START_LIFE_MS)));
                drop(starting);
            }
            let begun = Instant::now();
            server = start(run.codeq(), &data, &options).with_context(|| format!("round {round}"))?;
            restarts.add(begun.elapsed());
        }
        shared.serves_at(server.addr());
        shared.drain();
        wait_until_drained(server.addr(), COMMANDS)?;
        Ok(server)
    })?;
    // The last results must survive a kill too.
    server.process.kill()?;
    let server = start(run.codeq(), &data, &options)?;
    judge(&ledger, &[server.addr()], COMMANDS)?;
    println!("from the restart after SIGKILL until the server is ready: {restarts}");
    server.process.kill()
}
