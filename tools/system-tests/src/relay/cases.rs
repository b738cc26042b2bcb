//! Situations that a random load reaches only by chance. Each case leaves the table empty.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;

use anyhow::{Context, Result, ensure};
use harness::{PATIENCE, Process, Signal, eventually, status_bytes};
use serde_json::Value;

use crate::postgres::PASSWORD;
use crate::relay::site::{Site, command, stop};

/// The bound on the memory of a relay beside rows of 200 MB in total.
const MEMORY_BYTES_MAX: u64 = 128 << 20;

/// Returns a query for a task of `queue` for each `n` in `first..=last`, with `n` as its payload. `fields` are
/// additional arguments of `json_build_object`.
fn tasks(queue: &str, (first, last): (usize, usize), fields: &str) -> String {
    format!(
        "SELECT json_build_object('command', '{queue}', 'payload', n{fields}) FROM generate_series({first}, {last}) n"
    )
}

/// A transaction that has run its statements, and waits for [`Open::commit`].
struct Open(Process);

impl Open {
    fn begin(site: &Site, statements: &str) -> Result<Open> {
        site.postgres.sql("CREATE TABLE IF NOT EXISTS signals (); DELETE FROM signals")?;
        let wait = "DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM signals) LOOP PERFORM pg_sleep(0.02); END LOOP; END $$";
        let script = ["BEGIN", statements, r"\warn open", wait, "COMMIT"].map(|command| ["-c", command]);
        let psql = Process::start(site.postgres.psql(script.as_flattened()), None)?;
        psql.line(0, &["open"], PATIENCE)?;
        Ok(Open(psql))
    }

    fn commit(mut self, site: &Site) -> Result<()> {
        site.postgres.sql("INSERT INTO signals DEFAULT VALUES")?;
        let end = self.0.end(PATIENCE)?;
        ensure!(end.status == Some(0), "the transaction has failed: {}", end.output);
        Ok(())
    }
}

/// Goal: a mistake in the setup ends the relay with its cause, before it sends a row that it could not delete.
pub(super) fn wrong_setup(site: &mut Site) -> Result<()> {
    let url = site.postgres.url();
    site.expect(&url.replace(PASSWORD, &format!("{PASSWORD}-2")), &[], 1, "password authentication failed")?;
    site.expect(&url, &["--table", "absent"], 1, "--print-schema")?;
    site.expect(&url, &[&url], 2, "--database-url")?;
    site.expect(&format!("{url}?sslmode=require"), &[], 1, "does not support TLS")?;
    let reader = format!("CREATE USER reader PASSWORD '{PASSWORD}'; GRANT SELECT, UPDATE ON codeq_outbox TO reader");
    site.postgres.sql(&reader)?;
    site.expect(&url.replace("shop:", "reader:"), &[], 1, "permission denied")?;
    let file = site.postgres.write("url", &format!("{url}\n"))?;
    site.expect("", &["--database-url-file", &file.to_string_lossy(), "--status", "--max-lag=1s"], 0, r#""waiting":0"#)
}

/// Goal: a row becomes a task at its commit, also after rows with higher ids.
pub(super) fn late_commit(site: &mut Site) -> Result<()> {
    let relay = site.relay()?;
    let late = Open::begin(site, &format!("INSERT INTO codeq_outbox (task) {}", tasks("late", (1, 1), "")))?;
    site.insert(&tasks("late", (2, 3), ""))?;
    site.wait_for_tasks("late", [2, 3])?;
    late.commit(site)?;
    site.wait_for_tasks("late", [2, 3, 1])?;
    site.wait_for_rows(0, 0)?;
    stop(relay)
}

/// Goal: rows that are sent again create no second task, and the last change of a unique key still wins.
pub(super) fn crash_before_deletion(site: &mut Site) -> Result<()> {
    site.insert(&tasks("repeated", (1, 1), ""))?;
    site.insert(&tasks("repeated", (2, 2), ", 'idempotencyKey', 'own'"))?;
    site.insert(&tasks("repeated", (3, 5), ", 'idempotencyKey', 'unique', 'idempotencyMode', 'replace'"))?;
    let locks = Open::begin(site, "SELECT FROM codeq_outbox FOR UPDATE")?;
    let relay = site.relay()?;
    site.wait_for("SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query ~ '^DELETE'", "1")?;
    relay.kill()?;
    ensure!(!site.payloads("repeated")?.is_empty(), "the relay deletes rows before it creates their tasks");
    locks.commit(site)?;
    site.wait_for("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'", "0")?;
    site.expect(&site.postgres.url(), &["--status", "--max-lag=1ms"], 6, r#""waiting":5"#)?;
    let relay = site.relay()?;
    site.wait_for_rows(0, 0)?;
    site.wait_for_tasks("repeated", [1, 2, 5])?;
    stop(relay)
}

/// Goal: a request that a proxy delivers after the relay has repeated it replaces no later change. The second relay has
/// only the permissions that the guide names.
pub(super) fn late_request(site: &mut Site) -> Result<()> {
    let change = |n| tasks("changed", (n, n), ", 'idempotencyKey', 'one', 'idempotencyMode', 'debounce'");
    site.insert(&change(1))?;
    let proxy = TcpListener::bind("127.0.0.1:0")?;
    let stuck = Process::start(command(&site.codeq, &site.postgres.url(), &[proxy.local_addr()?]), None)?;
    let late = first_creation(&proxy)?;
    stuck.kill()?;
    let grant = "GRANT SELECT, UPDATE, DELETE ON codeq_outbox TO plain";
    site.postgres.sql(&format!("CREATE USER plain PASSWORD '{PASSWORD}'; {grant}"))?;
    let relay = site.relay_at(&site.postgres.url().replace("shop:", "plain:"), &[])?;
    site.insert(&change(2))?;
    site.wait_for_rows(0, 0)?;
    let answer = site.cluster.ask(0, "POST", "/v1/codeq/tasks/batch", &late)?.json()?;
    ensure!(answer["results"][0]["code"] == "sequence_settled", "the late request {late} has returned {answer}");
    site.wait_for_tasks("changed", [2])?;
    stop(relay)
}

/// Returns the body of the first request with tasks, and answers no request.
fn first_creation(proxy: &TcpListener) -> Result<Value> {
    proxy.set_nonblocking(true)?;
    eventually(PATIENCE, || {
        let (connection, _) = proxy.accept()?;
        connection.set_nonblocking(false)?;
        connection.set_read_timeout(Some(PATIENCE))?;
        let mut request = BufReader::new(connection);
        let head: Vec<String> =
            (&mut request).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        ensure!(head.first().is_some_and(|line| line.starts_with("POST ")), "the relay has sent {head:?}");
        Ok(serde_json::Deserializer::from_reader(request).into_iter().next().context("the request has no body")??)
    })
}

/// Goal: no content stops the other rows or fills the memory, and a refused row holds back its key until it is
/// corrected or deleted.
pub(super) fn malformed_rows(site: &mut Site) -> Result<()> {
    let task = |fields: &str| format!(r#"'{{"command":"odd",{fields}}}'"#);
    let text = |bytes: usize| format!(r#""' || repeat('x', {bytes}) || '""#);
    let refused = [
        ("'[]'".to_owned(), "JSON object"),
        ("'{}'".to_owned(), "invalid_body"),
        (task(r#""payload":0,"priority":"high","orderingKey":"wrong""#), "expected an integer"),
        (task(r#""payload":0,"orderingKey":"\u0000ü","delay":1"#), "delaySeconds"),
        (task(r#""payload":0,"orderingKey":"\ud800""#), "invalid_body"),
        (task(r#""payload":0,"idempotencyMode":"replace""#), "requires an idempotencyKey"),
        (task(r#""payload":' || repeat('[', 500) || repeat(']', 500) || '"#), "nested"),
        (task(&format!(r#""payload":{}"#, text(2_000_000))), "payload_too_large"),
        (task(&format!(r#""payload":{},"orderingKey":"large""#, text(100_000_000))), "4 MiB"),
        (task(&format!(r#""payload":["\u0000",{}]"#, text(5_000_000))), "keys are unreadable"),
    ];
    for (number, (task, _)) in refused.iter().enumerate() {
        site.insert(&format!("SELECT ({task})::json UNION ALL {}", tasks("odd", (number, number), "")))?;
    }
    site.insert(&tasks("behind", (1, 1), ", 'orderingKey', 'large'"))?;
    site.insert(&tasks("odd", (10, 10), ", 'orderingKey', 'large'"))?;
    site.insert(&tasks("odd", (11, 12), ", 'orderingKey', 'wrong'"))?;
    // The server would accept these, and the relay must not read all of them at once.
    site.insert(&tasks("odd", (1, 100), ", 'orderingKey', 'large', 'unused', repeat('x', 1000000)"))?;
    let relay = site.relay()?;
    site.wait_for_rows(103, refused.len())?;
    site.wait_for_tasks("odd", 0..10)?;
    site.wait_for_tasks("behind", [1])?;
    let errors = site.postgres.sql("SELECT error FROM codeq_outbox WHERE error IS NOT NULL ORDER BY id")?;
    for (error, (_, expected)) in errors.lines().zip(&refused) {
        ensure!(error.contains(expected), "the error of a row lacks {expected:?}: {error}");
    }
    let peak = status_bytes(relay.id(), "VmHWM")?;
    ensure!(peak < MEMORY_BYTES_MAX, "the relay has used {} MiB", peak >> 20);
    site.expect(&site.postgres.url(), &["--status", "--max-lag=1h"], 6, r#""held":103,"refused":10"#)?;

    let corrected = r#"(task::jsonb || '{"priority": 0}')::json"#;
    site.postgres.sql(&format!("UPDATE codeq_outbox SET task = {corrected}, error = NULL WHERE error ~ 'integer'"))?;
    site.wait_for_tasks("odd", (0..10).chain([0, 11, 12]))?;
    site.postgres.sql("DELETE FROM codeq_outbox WHERE error IS NOT NULL OR pg_column_size(task) > 1000")?;
    site.wait_for_tasks("odd", (0..10).chain([0, 11, 12, 10]))?;
    site.wait_for_rows(0, 0)?;
    stop(relay)
}

/// Goal: a transaction that changes a held row stops no other row, and the change is what becomes the task.
pub(super) fn open_correction(site: &mut Site) -> Result<()> {
    let limit =
        |site: &Site, value| site.cluster.command(0, &["queue", "policy", "set", "edited", "--max-pending", value]);
    limit(site, "1")?;
    site.insert(&tasks("edited", (1, 3), ""))?;
    let relay = site.relay()?;
    site.wait_for_rows(2, 0)?;
    let corrected = tasks("edited", (4, 4), "");
    let open =
        Open::begin(site, &format!("UPDATE codeq_outbox SET task = ({corrected}) WHERE task->>'payload' = '2'"))?;
    limit(site, "none")?;
    site.wait_for_rows(1, 0)?;
    open.commit(site)?;
    site.wait_for_tasks("edited", [1, 3, 4])?;
    site.wait_for_rows(0, 0)?;
    stop(relay)
}

/// Goal: many rows of a full queue, of a full fairness key and behind refused rows do not stop the rows after them, and
/// all become tasks in the end.
pub(super) fn held_rows(site: &mut Site, count: usize) -> Result<()> {
    let limit =
        |site: &Site, queue, flag, value| site.cluster.command(0, &["queue", "policy", "set", queue, flag, value]);
    limit(site, "full", "--max-pending", "5")?;
    limit(site, "fair", "--max-pending-per-key", "5")?;
    site.insert(&tasks("blocked", (1, 100), ", 'orderingKey', (n % 100)::text, 'delay', 1"))?;
    site.insert(&tasks("blocked", (1, count), ", 'orderingKey', (n % 100)::text"))?;
    site.insert(&tasks("full", (1, count), ""))?;
    site.insert(&tasks("fair", (1, count), ", 'fairnessKey', 'flood'"))?;
    let relay = site.relay()?;
    site.wait_for_rows(3 * count - 10, 100)?;
    site.insert(&tasks("fair", (0, 0), ", 'fairnessKey', 'small'"))?;
    site.insert(&tasks("blocked", (0, 0), ", 'orderingKey', 'free'"))?;
    site.wait_for_tasks("fair", (1..=5).chain([0]))?;
    site.wait_for_tasks("blocked", [0])?;

    // These rows get the capacity, although those of `blocked` precede them in each sweep.
    limit(site, "full", "--max-pending", "8")?;
    site.wait_for("SELECT count(*) FROM codeq_outbox WHERE task->>'command' = 'full'", &(count - 8).to_string())?;
    limit(site, "full", "--max-pending", "none")?;
    limit(site, "fair", "--max-pending-per-key", "none")?;
    site.postgres.sql("DELETE FROM codeq_outbox WHERE error IS NOT NULL")?;
    site.wait_for_rows(0, 0)?;
    for (queue, total) in [("full", count), ("fair", count + 1), ("blocked", count + 1)] {
        let numbers: Vec<u64> = site.payloads(queue)?.iter().filter_map(|payload| payload.as_u64()).collect();
        ensure!(numbers.len() == total, "{queue} has {} tasks, not {total}", numbers.len());
        let is_ordered = |key| numbers.iter().filter(|number| *number % 100 == key).is_sorted();
        ensure!(queue != "blocked" || (0..100).all(is_ordered), "the held rows of a key have lost their order");
    }
    stop(relay)
}

/// Goal: PostgreSQL takes the lock from a relay that hangs within a round, and that relay works again afterwards.
pub(super) fn frozen_relay(site: &mut Site) -> Result<()> {
    let frozen = site.relay()?;
    site.insert(&tasks("frozen", (1, 2_000), ", 'orderingKey', 'one'"))?;
    let holders = "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)
                   WHERE locktype = 'advisory' AND state = 'idle in transaction'";
    eventually(PATIENCE, || {
        frozen.signal(Signal::SIGSTOP)?;
        let has_lock = site.postgres.sql(holders)? == "1";
        if !has_lock {
            frozen.signal(Signal::SIGCONT)?;
        }
        ensure!(has_lock, "the relay is between two rounds");
        Ok(())
    })?;
    let other = site.relay()?;
    site.wait_for_rows(0, 0)?;
    stop(other)?;
    frozen.signal(Signal::SIGCONT)?;
    site.insert(&tasks("frozen", (2_001, 2_001), ", 'orderingKey', 'one'"))?;
    site.wait_for_rows(0, 0)?;
    site.wait_for_tasks("frozen", 1..=2_001)?;
    stop(frozen)
}
