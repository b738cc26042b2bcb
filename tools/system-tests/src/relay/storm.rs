//! Runs the transactions while relays, PostgreSQL, its pooler and the leader are killed, and compares the tasks.

use anyhow::{Context, Result, ensure};
use base::rng::SplitMix;
use harness::{PATIENCE, Process, eventually};

use crate::postgres::Pooler;
use crate::relay::site::{Site, stop};
use crate::relay::transactions::{Expected, REPAIR, Transaction, WRITERS, after_repair, before_repair, by_key, draw};

pub(super) struct Load {
    pub(super) queue: &'static str,
    pub(super) seed: u64,
    pub(super) transactions: u64,
    /// How often each fault happens.
    pub(super) rounds: usize,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillRelays,
    KillPostgres,
    KillLeader,
    StopRelay,
    KillPooler,
}

pub(super) fn run(site: &mut Site, load: &Load, mut pooler: Option<Pooler>) -> Result<()> {
    let mut rng = SplitMix::new(load.seed);
    let all = draw(load.transactions, &mut rng);
    let mut faults = vec![Fault::KillRelays, Fault::KillPostgres, Fault::KillLeader, Fault::StopRelay];
    faults.extend(pooler.is_some().then_some(Fault::KillPooler));
    let faults = faults.repeat(load.rounds);
    let url = pooler.as_ref().map_or_else(|| site.postgres.url(), Pooler::url);
    site.postgres.sql("DROP TABLE IF EXISTS orders; CREATE TABLE orders (number bigint PRIMARY KEY)")?;
    let mut relays = vec![site.relay_at(&url, &[])?, site.relay_at(&url, &[])?];

    for (part, fault) in all.chunks(all.len().div_ceil(faults.len())).zip(&faults) {
        let writers = start_writers(site, load.queue, part)?;
        // The fault hits within the first half of the part, while the writers and the relays are busy.
        let moment = part[part.len() / 8 + rng.below(part.len() as u64 * 3 / 8) as usize].number;
        site.wait_for(&format!("SELECT max(number) >= {moment} FROM orders"), "t")?;
        match fault {
            Fault::KillRelays => relays.drain(..).try_for_each(Process::kill)?,
            Fault::StopRelay => stop(relays.remove(0))?,
            Fault::KillPostgres => site.postgres.restart()?,
            Fault::KillPooler => pooler = pooler.map(|pooler| pooler.restart(&site.postgres)).transpose()?,
            Fault::KillLeader => site.cluster.kill(site.cluster.leader()?)?,
        }
        while relays.len() < 2 {
            relays.push(site.relay_at(&url, &[])?);
        }
        if let Err(error) = finish(writers) {
            ensure!(matches!(fault, Fault::KillPostgres), error);
            finish(start_writers(site, load.queue, part)?)?;
        }
        let new_rows = "SELECT count(*) FROM codeq_outbox WHERE error IS NULL AND NOT held";
        site.wait_for(new_rows, "0").with_context(|| format!("after {fault:?}"))?;
        site.cluster.start_all()?;
    }

    let committed = all.iter().filter(|transaction| transaction.commits).count();
    ensure!(site.postgres.sql("SELECT count(*) FROM orders")? == committed.to_string(), "the writers have lost orders");
    let (before, after) = (before_repair(&all), after_repair(&all));
    compare(site, load.queue, &all, &before).context("before the repair")?;
    site.postgres.sql(REPAIR)?;
    compare(site, load.queue, &all, &after).context("after the repair")?;
    println!(
        "seed {}: {} transactions, {committed} committed, {} faults; {} tasks, {} refused and {} held rows; \
         {} tasks after the repair",
        load.seed,
        all.len(),
        faults.len(),
        before.tasks.len(),
        before.refused,
        before.held,
        after.tasks.len(),
    );
    relays.into_iter().try_for_each(stop)
}

/// Starts the writers of `part`. Each continues after its last committed order.
fn start_writers(site: &Site, queue: &str, part: &[Transaction]) -> Result<Vec<Process>> {
    let start = |writer: u64| {
        let last = format!("SELECT coalesce(max(number), -1) FROM orders WHERE number % {WRITERS} = {writer}");
        let last: i64 = eventually(PATIENCE, || site.postgres.sql(&last))?.parse()?;
        let own = part.iter().filter(|one| one.number % WRITERS as u64 == writer && one.number.cast_signed() > last);
        let script =
            site.postgres.write(&format!("{writer}.sql"), &own.map(|one| one.sql(queue)).collect::<String>())?;
        Process::start(site.postgres.psql(&["--file", &script.to_string_lossy()]), None)
    };
    (0..WRITERS as u64).map(start).collect()
}

/// Waits for all writers. Fails if one has failed.
fn finish(writers: Vec<Process>) -> Result<()> {
    let ends = writers.into_iter().map(|mut writer| writer.end(PATIENCE)).collect::<Result<Vec<_>>>()?;
    for end in ends {
        ensure!(end.status == Some(0), "a writer has failed: {}", end.output.trim());
    }
    Ok(())
}

/// Checks that the queue has exactly the expected tasks, in the order of their keys.
fn compare(site: &Site, queue: &str, all: &[Transaction], expected: &Expected) -> Result<()> {
    site.wait_for_rows(expected.held, expected.refused)?;
    let numbers: Option<Vec<u64>> = site.payloads(queue)?.iter().map(|payload| payload.as_u64()).collect();
    let numbers = numbers.context("a payload is no number")?;
    let found = by_key(all, &numbers);
    for (key, wanted) in by_key(all, &expected.tasks) {
        let found = found.get(&key).map_or(&[][..], Vec::as_slice);
        let same = found.iter().zip(&wanted).take_while(|(found, wanted)| found == wanted).count();
        ensure!(found == wanted, "task {same} of the key {key:?} is {:?}, not {:?}", found.get(same), wanted.get(same));
    }
    ensure!(numbers.len() == expected.tasks.len(), "{} tasks exist, not {}", numbers.len(), expected.tasks.len());
    Ok(())
}
