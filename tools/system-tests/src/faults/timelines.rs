//! Leaders are killed, paused and asked to transfer leadership, with one group and with four. All nodes must report the
//! same elections and the same timeline, with causes before effects. An outage under load must be recorded from the
//! writes, and no two nodes may claim to lead at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{PATIENCE, eventually};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::cluster::{Cluster, NAMES, wait_until};
use crate::faults::figures::Figures;
use crate::faults::run::{Run, calm};
use crate::faults::samples::Samples;

/// Time for which the test waits until a record includes the first write. A later write does not measure the outage.
const FIRST_WRITE_MAX: Duration = Duration::from_secs(3);

/// In every n-th round the leader is paused instead of killed, or asked to transfer leadership.
const PAUSE_EVERY: u32 = 5;
const HAND_OVER_EVERY: u32 = 7;

/// Number of groups in the second run. The nodes keep complete records and timelines for this many.
const MANY_GROUPS: u32 = 4;

/// The injected fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    Pause,
    HandOver,
}

/// An election: its group and its term.
type Key = (u64, u64);

/// Runs with one group, then with four. Returns how long the timelines of the first run took to be complete.
pub(super) fn elections(run: &Run) -> Result<Vec<Duration>> {
    let complete = one(run, 1, run.rounds(2, 100))?;
    one(run, MANY_GROUPS, run.rounds(1, 100))?;
    Ok(complete.into_all())
}

fn one(run: &Run, groups: u32, rounds: u32) -> Result<Figures> {
    // Both runs use the scenario's log folder, one after the other.
    let mut cluster = Cluster::new(run.codeq(), "elections", false)?.with_defaults();
    for (flag, value) in [("--log-format", "json"), ("--raft-log-level", "debug")] {
        cluster.option(flag, value);
    }
    cluster.option("--shards", &groups.to_string());
    cluster.start_all()?;
    let samples = Samples::default();
    let addrs = cluster.addrs();
    let mut figures = [(); 3].map(|()| Figures::default());
    samples.during(&addrs, || {
        (1..=rounds).try_for_each(|round| fail_over(run, &mut cluster, &samples, groups, round, &mut figures))?;
        // After a stall, the writes are too far from the election to measure its outage.
        let mut round = rounds;
        wait_until("an outage that is measured from writes", || {
            let is_missing = groups == 1 && figures[1].is_empty();
            if is_missing {
                round += 1;
                fail_over(run, &mut cluster, &samples, groups, round, &mut figures)?;
            }
            Ok(!is_missing)
        })
    })?;
    let (asked, yes) = samples.judge()?;
    println!("{groups} groups: {asked} leader checks, {yes} with status 200, never from two nodes at the same time");
    cluster.wait_until_whole()?;
    // The nodes learn of the last election at different times.
    let lines = eventually(PATIENCE, || judge_story(&cluster, groups))?;
    let [outages, differences, complete] = figures;
    println!(
        "{groups} groups: outage as clients saw it, from the fault until the next leader accepts writes: {outages}"
    );
    if groups == 1 {
        println!("{groups} groups: difference between the recorded outage and the clients': {differences}");
    }
    println!("{groups} groups: from the won election until its timeline is complete on every running node: {complete}");
    println!("{groups} groups: log lines at level info per election, all nodes together: {lines}");
    Ok(complete)
}

fn fail_over(
    run: &Run,
    cluster: &mut Cluster,
    samples: &Samples,
    groups: u32,
    round: u32,
    figures: &mut [Figures; 3],
) -> Result<()> {
    cluster.wait_until_whole()?;
    wait_until("a period without an election", || {
        let term = cluster.term()?;
        let (claimed, since) = (samples.claiming_leader(cluster, &[0, 1, 2])?, Instant::now());
        calm(&mut base::rng::SplitMix::new(run.seed ^ u64::from(round)));
        // The period ends only when the leader has claimed its office again.
        samples.claiming_leader(cluster, &[0, 1, 2])?;
        let verdict = samples.judge_calm(claimed, since, Instant::now());
        if cluster.term()? == term { verdict.map(|()| true) } else { Ok(false) }
    })?;
    let leader = cluster.leader()?;
    let term = cluster.view(leader).context("the leader does not respond")?.term;
    let fault = match round {
        round if round % PAUSE_EVERY == 0 => Fault::Pause,
        round if round % HAND_OVER_EVERY == 0 => Fault::HandOver,
        _ => Fault::Kill,
    };
    let others = Cluster::others(leader);
    let begun = Instant::now();
    match fault {
        Fault::Kill => cluster.kill(leader)?,
        Fault::Pause => cluster.pause(leader)?,
        Fault::HandOver => cluster.transfer(others[0], others[0])?,
    }
    let next = if fault == Fault::HandOver { others[0] } else { cluster.leader_of(&others)? };
    let asked: Vec<usize> = if fault == Fault::HandOver { vec![0, 1, 2] } else { others.to_vec() };
    let gone: Vec<&str> = if fault == Fault::HandOver { vec![] } else { vec![NAMES[leader]] };
    let record = complete(cluster, &asked, &gone, term, fault)?;
    let since_won = time_since(&record["wonAt"])?;
    figures[2].add(since_won);
    let seen = samples.outage(begun, Instant::now());
    // Clients that sent a request to a paused leader wait for its response.
    if fault != Fault::Pause {
        figures[0].add(seen.lasted);
    }
    // With several groups, a client sees only the outage of its queue's group.
    if groups == 1 && fault == Fault::Kill && record["basis"] == "traffic" {
        let told =
            Duration::from_millis(record["outageMs"].as_u64().with_context(|| format!("no outage in {record}"))?);
        let difference = told.abs_diff(seen.lasted);
        println!("round {round}: recorded outage {told:?}; clients saw {:.0?} ± {:.0?}", seen.lasted, seen.unseen);
        figures[1].add(difference);
    }
    println!(
        "round {round}: {} {fault:?}, new leader {}, outage {} ms, timeline complete {} ms after the election",
        NAMES[leader],
        NAMES[next],
        seen.lasted.as_millis(),
        since_won.as_millis()
    );
    match fault {
        Fault::Kill => cluster.spawn(leader)?,
        Fault::Pause => cluster.resume(leader)?,
        Fault::HandOver => {}
    }
    cluster.wait_until_ready(leader)?;
    samples.claiming_leader(cluster, &[0, 1, 2])?;
    samples.judge_return(cluster, term, [leader, next], begun)
}

/// Waits until all these nodes report the same complete timeline for the next election of group 0 after `term`. Returns
/// its record.
fn complete(cluster: &Cluster, asked: &[usize], gone: &[&str], term: u64, fault: Fault) -> Result<Value> {
    let mut record = Value::Null;
    wait_until("the timeline to be complete on every node", || {
        let told: Vec<Option<Value>> = asked
            .iter()
            .map(|place| last_of(cluster, *place, asked, gone, term).filter(|record| is_known(record, fault)))
            .collect();
        let Some(Some(first)) = told.first() else { return Ok(false) };
        record = first.clone();
        Ok(told.iter().all(|one| one.as_ref() == Some(first)))
    })?;
    Ok(record)
}

/// Returns the record of the last election as a node reports it, or `None` if its timeline is incomplete.
fn last_of(cluster: &Cluster, place: usize, asked: &[usize], gone: &[&str], term: u64) -> Option<Value> {
    let body = cluster.get(place, "/cluster/timeline?last=1&group=0").ok()?.json().ok()?;
    let told = &body["elections"][0];
    let record = &told["election"];
    let missing: Vec<&str> = body["missing"].as_array()?.iter().filter_map(Value::as_str).collect();
    let is_new = record["term"].as_u64()? > term && record["readyMs"].is_u64() && missing == gone;
    let winner = record["leader"].as_str()?;
    let events = told["events"].as_array()?;
    let has = |node: &str, name: &str| events.iter().any(|event| event["node"] == node && event["event"] == name);
    let tells = |place: &usize| match NAMES[*place] {
        node if node == winner => has(node, "raft.election.won") && has(node, "raft.leader.ready"),
        node => has(node, "raft.leader.elected") && has(node, "raft.append.first"),
    };
    (is_new && asked.iter().all(tells)).then(|| record.clone())
}

/// Under load the outage is measured from writes, which the record includes shortly after the election. While a leader
/// is paused, clients that sent it a request do not write. On a slow machine, they may not write in time.
fn is_known(record: &Value, fault: Fault) -> bool {
    let is_late = time_since(&record["wonAt"]).is_ok_and(|since| since > FIRST_WRITE_MAX);
    is_late || fault == Fault::Pause || record["basis"] == "traffic"
}

/// Returns the time since a timestamp that a node reported. All nodes share the machine's clock.
fn time_since(moment: &Value) -> Result<Duration> {
    let then = OffsetDateTime::parse(moment.as_str().unwrap_or_default(), &Rfc3339);
    let then = then.with_context(|| format!("expected a timestamp, found {moment}"))?;
    Ok((OffsetDateTime::now_utc() - then).try_into().unwrap_or_default())
}

/// An event in a node's log.
struct Line {
    node: String,
    event: String,
    group: Option<u64>,
    term: u64,
    seq: u64,
    fields: Value,
}

/// Returns the events in the logs of all nodes, by node and in log order.
fn parsed(scenario: &str) -> Result<Vec<Line>> {
    let mut lines = Vec::new();
    for name in NAMES {
        let text = fs::read_to_string(Cluster::logs(scenario).join(name).with_extension("log"))?;
        for line in text.lines().filter(|line| line.contains("\"target\":\"raft\"")) {
            let fields: Value =
                serde_json::from_str(line).with_context(|| format!("{name} logged a line that is not JSON: {line}"))?;
            let Some(seq) = fields["seq"].as_u64() else { continue };
            lines.push(Line {
                node: fields["node"].as_str().with_context(|| format!("no node in {line}"))?.into(),
                event: fields["event"].as_str().with_context(|| format!("no event in {line}"))?.into(),
                group: fields["group"].as_u64(),
                term: fields["term"].as_u64().unwrap_or_default(),
                seq,
                fields,
            });
        }
    }
    Ok(lines)
}

/// Compares the logs with the elections that the nodes report. Returns the log lines at level info per election.
fn judge_story(cluster: &Cluster, groups: u32) -> Result<String> {
    let lines = parsed("elections")?;
    let won: BTreeMap<Key, &Line> = lines
        .iter()
        .filter(|line| line.event == "raft.election.won")
        .map(|line| ((line.group.unwrap_or_default(), line.term), line))
        .collect();
    ensure!(!won.is_empty(), "the logs contain no election");
    won.iter().try_for_each(|(key, line)| judge_winner(&lines, *key, line))?;
    let pages =
        (0..NAMES.len()).map(|place| cluster.get(place, "/cluster/elections")?.json()).collect::<Result<Vec<_>>>()?;
    ensure!(pages.iter().all(|page| *page == pages[0]), "the nodes report different elections");
    let records = pages[0]["elections"].as_array().context("the response has no list of elections")?;
    let keys: Vec<Key> = records.iter().map(|record| (number(&record["group"]), number(&record["term"]))).collect();
    let distinct: BTreeSet<Key> = keys.iter().copied().collect();
    ensure!(distinct.len() == keys.len(), "an election has more than one record");
    // If a new leader is killed at once, no node may have a record of its election.
    let elected: BTreeSet<Key> = lines
        .iter()
        .filter(|line| line.event == "raft.leader.ready")
        .map(|line| (line.group.unwrap_or_default(), line.term))
        .collect();
    ensure!(
        elected.is_subset(&distinct),
        "elections without a record: {:?}",
        elected.difference(&distinct).collect::<Vec<_>>()
    );
    for record in records {
        let key = (number(&record["group"]), number(&record["term"]));
        let line = won.get(&key).with_context(|| format!("no log contains the election of (group, term) {key:?}"))?;
        ensure!(
            record["leader"] == line.node.as_str(),
            "the record {record} names another leader than the log: {}",
            line.node
        );
        let votes = record["votes"].as_array().into_iter().flatten();
        let mut granted: Vec<&Value> = votes.filter(|vote| vote["granted"] == true).map(|vote| &vote["node"]).collect();
        granted.sort_by_key(|name| name.to_string());
        ensure!(
            json!(granted) == line.fields["votesFrom"],
            "the votes in the record {record} differ from the log: {}",
            line.fields
        );
    }
    judge_timelines(cluster, groups)
}

/// Checks that the winner of an election logged its events in order.
fn judge_winner(lines: &[Line], (group, term): Key, won: &Line) -> Result<()> {
    let own: Vec<&Line> = lines.iter().filter(|line| line.node == won.node && line.group == Some(group)).collect();
    let place = |event: &str| {
        let of_term = |line: &&Line| line.event == event && line.term == term;
        own.iter().filter(|line| of_term(line)).map(|line| line.seq).min()
    };
    let names = [
        "raft.candidate",
        "raft.election.won",
        "raft.role",
        "raft.replication.started",
        "raft.leader.elected",
        "raft.leader.ready",
    ];
    // The node also changed its role earlier, to candidate.
    let leads = own.iter().find(|line| line.event == "raft.role" && line.term == term && line.fields["to"] == "leader");
    let seqs: Vec<Option<u64>> =
        names.iter().map(|name| if *name == "raft.role" { leads.map(|line| line.seq) } else { place(name) }).collect();
    let told: Vec<u64> = seqs.iter().flatten().copied().collect();
    // A node that was killed during the election logged only some of the events.
    ensure!(
        told.is_sorted() && seqs[0].is_some(),
        "{} logged the events of term {term} out of order: {names:?} at {seqs:?}",
        won.node
    );
    let candidacy = own.iter().find(|line| line.event == "raft.candidate" && line.term == term);
    let beginning = match candidacy.and_then(|line| line.fields["cause"].as_str()) {
        Some("timeout") => Some("raft.heartbeat.timeout"),
        Some("closed") => Some("raft.leader.closed"),
        _ => None,
    };
    if let Some(beginning) = beginning {
        let before = |name: &str| {
            own.iter()
                .filter(|line| line.event == name && line.seq < seqs[0].unwrap_or_default())
                .map(|line| line.seq)
                .max()
        };
        let lead = [beginning, "raft.prevote.started", "raft.prevote.won"].map(before);
        ensure!(
            lead.iter().all(Option::is_some) && lead.is_sorted(),
            "{} became a candidate in term {term} without the preceding events in order: {lead:?}",
            won.node
        );
    }
    Ok(())
}

/// Checks that all nodes report the same timeline and that causes precede effects. Returns the log lines per election.
fn judge_timelines(cluster: &Cluster, groups: u32) -> Result<String> {
    let mut counts = Vec::new();
    for group in 0..groups {
        let path = format!("/cluster/timeline?group={group}");
        let pages = (0..NAMES.len()).map(|place| cluster.get(place, &path)?.json()).collect::<Result<Vec<_>>>()?;
        ensure!(pages.iter().all(|page| *page == pages[0]), "the nodes report different timelines of group {group}");
        ensure!(pages[0]["missing"] == json!([]), "the timeline lacks the events of {}", pages[0]["missing"]);
        for told in pages[0]["elections"].as_array().into_iter().flatten() {
            let record = &told["election"];
            let term = number(&told["term"]);
            let events: Vec<&Value> = told["events"].as_array().into_iter().flatten().collect();
            let place = |is: &dyn Fn(&Value) -> bool| events.iter().position(|event| is(event));
            let winner = |name: &'static str| {
                move |event: &Value| {
                    event["event"] == name && event["term"] == term && event["node"] == record["leader"]
                }
            };
            let candidate = place(&winner("raft.candidate"));
            let won = place(&winner("raft.election.won"));
            ensure!(candidate < won, "group {group}: the election of term {term} was won before its candidacy");
            for vote in events.iter().filter(|event| event["event"] == "raft.vote.cast" && event["pre"] == false) {
                if vote["granted"] == true && vote["for"] == record["leader"] && vote["inTerm"] == term {
                    let cast = events.iter().position(|event| event == vote);
                    ensure!(candidate < cast, "{} voted in term {term} before the candidacy", vote["node"]);
                }
            }
            let first = place(&|event| event["event"] == "raft.append.first" && event["term"] == term);
            ensure!(first.is_none() || won < first, "a node followed the leader of term {term} before its election");
            if !record.is_null() {
                // A node that restarts later reports the end of the election again.
                let started = |node: &Value| {
                    events.iter().any(|event| event["event"] == "raft.started" && event["node"] == *node)
                };
                let shown = |event: &&&Value| event["level"] != "debug" && !started(&event["node"]);
                counts.push(events.iter().filter(shown).count());
            }
        }
    }
    counts.sort_unstable();
    let [median, most] =
        [counts.len() / 2, counts.len().saturating_sub(1)].map(|place| counts.get(place).unwrap_or(&0));
    Ok(format!("median {median}, at most {most}, of {} elections", counts.len()))
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}
