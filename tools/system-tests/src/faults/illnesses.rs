//! One node is ill, but not dead. The others must keep every guarantee, name it and carry on.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::cluster::links::LinkMode;
use crate::cluster::{Ailments, Cluster, NAMES, NODES, wait_until};
use crate::faults::canaries::{Canaries, MARKER};
use crate::faults::figures::Watch;
use crate::faults::run::Run;
use crate::load::Shared;

const TEN_DAYS: i64 = 864_000;

const MEMORY_BUDGET: i64 = 512 << 20;

/// An illness and what must follow from it.
struct Illness {
    name: &'static str,
    /// Makes the node at this place ill.
    begin: fn(&mut Cluster, usize) -> Result<()>,
    alarm: &'static str,
    course: Course,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Course {
    /// The node can lead in spite of it, and the test makes it begin a term.
    Leads,
    /// The node must leave the leadership to others.
    HandsOver,
    /// The same, and it must not be ready.
    Withdraws,
    /// It concerns the link to the next node, and either end may raise the alarm.
    Link,
    /// The others rebuild the node, which ends the alarm.
    IsRebuilt,
}

const ILLNESSES: [Illness; 11] = [
    Illness {
        name: "a clock ten days ahead",
        begin: |cluster, place| cluster.afflict(place, Ailments { clock_seconds: TEN_DAYS, ..Ailments::default() }),
        alarm: "clock-skew",
        course: Course::Leads,
    },
    Illness {
        name: "a clock ten days behind",
        begin: |cluster, place| cluster.afflict(place, Ailments { clock_seconds: -TEN_DAYS, ..Ailments::default() }),
        alarm: "clock-skew",
        course: Course::Leads,
    },
    Illness {
        name: "a slow disk",
        begin: |cluster, place| cluster.afflict(place, Ailments { sync_ms: 350, ..Ailments::default() }),
        alarm: "slow-storage",
        course: Course::HandsOver,
    },
    Illness {
        name: "a hung disk",
        begin: |cluster, place| cluster.afflict(place, Ailments { disk_hangs: true, ..Ailments::default() }),
        alarm: "disk-hung",
        course: Course::Withdraws,
    },
    Illness {
        name: "log output that nobody reads",
        begin: |cluster, place| cluster.afflict(place, Ailments { output_hangs: true, ..Ailments::default() }),
        alarm: "output-blocked",
        course: Course::Leads,
    },
    Illness {
        name: "a memory leak",
        begin: |cluster, place| {
            cluster.afflict(place, Ailments { leaked_bytes: MEMORY_BUDGET / 100 * 71, ..Ailments::default() })
        },
        alarm: "memory-critical",
        course: Course::Withdraws,
    },
    Illness {
        name: "a link that works in one direction",
        begin: |cluster, place| cluster.links().map(|links| links.set(place, next(place), LinkMode::Held)),
        alarm: "link-broken",
        course: Course::Link,
    },
    Illness { name: "a link that holds messages", begin: hold_link, alarm: "link-broken", course: Course::Link },
    Illness { name: "a shortened log", begin: shorten_log, alarm: "log-incomplete", course: Course::IsRebuilt },
    Illness { name: "a deleted log", begin: delete_log, alarm: "log-incomplete", course: Course::IsRebuilt },
    Illness { name: "a damaged checkpoint", begin: damage, alarm: "data-damaged", course: Course::IsRebuilt },
];

/// Gives each illness to the leader and to a follower.
pub(super) fn illnesses(run: &Run) -> Result<()> {
    let mut cluster = Cluster::new(run.codeq(), "illnesses", true)?.with_ailments()?;
    cluster.option("--memory-budget", &MEMORY_BUDGET.to_string());
    cluster.start_all()?;
    let canaries = Canaries::create(&cluster)?;
    run.under_load(&mut cluster, |cluster, shared| {
        shared.slow_down();
        for illness in (0..run.rounds(1, 5)).flat_map(|_| &ILLNESSES) {
            for role in ["the leader", "a follower"] {
                let leader = cluster.leader()?;
                // The broken link of a follower is that to the other follower.
                let ill = if role == "the leader" { leader } else { next(leader) };
                let case = format!("{} on {role}, {}", illness.name, NAMES[ill]);
                let figures = illness.check(cluster, shared, ill).context(case.clone())?;
                canaries.check(cluster).context(case.clone())?;
                println!("{case}: {figures}");
            }
        }
        stall_leader(cluster)
    })
}

/// Stops the leader for 0.4 of every 0.5 s. It must be named and hand over, and no other node may be stopped.
fn stall_leader(cluster: &mut Cluster) -> Result<()> {
    let (ill, begun) = (cluster.leader()?, Instant::now());
    let is_stalling = |alarm: &Value| alarm["kind"] == "node-stalling" && alarm["member"] == NAMES[ill];
    let check = format!("/cluster/check/quorum?node={}", NAMES[next(ill)]);
    wait_until("the stalling leader to be named and replaced", || {
        cluster.pause(ill)?;
        std::thread::sleep(Duration::from_millis(400));
        cluster.resume(ill)?;
        let is_replaced = cluster.leader_among(&Cluster::others(ill)).is_some();
        Ok(is_replaced
            && alarms(cluster, next(ill))?.iter().any(is_stalling)
            && cluster.get(next(ill), &check)?.status != 200)
    })?;
    println!("a leader that stalls on and off: named and replaced after {} ms", begun.elapsed().as_millis());
    wait_until("the end of all alarms", || Ok(alarms(cluster, ill)?.is_empty()))
}

impl Illness {
    /// Makes a node ill, checks the reaction, and cures it. Returns the figures.
    fn check(&self, cluster: &mut Cluster, shared: &Shared, ill: usize) -> Result<String> {
        let mut watch = Watch::begin(shared);
        let begun = Instant::now();
        let raised = format!("alarm {} raised", self.alarm);
        let raised_before = cluster.logged(ill, &raised)?;
        (self.begin)(cluster, ill)?;
        if self.course == Course::Leads {
            [next(ill), ill].into_iter().try_for_each(|to| cluster.transfer(next(ill), to))?;
        }
        wait_until(&format!("the alarm {} to name only the ill node", self.alarm), || match self.course {
            Course::IsRebuilt => Ok(cluster.logged(ill, &raised)? > raised_before),
            _ => self.is_named(cluster, ill),
        })?;
        let named = begun.elapsed();
        if matches!(self.course, Course::HandsOver | Course::Withdraws) {
            cluster.leader_of(&Cluster::others(ill))?;
        }
        if self.course == Course::Withdraws {
            wait_until("the node to be not ready", || Ok(cluster.get(ill, "/readyz")?.status == 503))?;
        }
        watch.first_after(Instant::now())?;
        let gap = watch.longest_gap(begun, Instant::now());
        let stopped = self.stop_one(cluster, ill)?;
        let pause = watch.first_after(Instant::now())?;

        cluster.afflict(ill, Ailments::default())?;
        cluster.links()?.set_all(LinkMode::Open);
        cluster.start_all()?;
        wait_until("the end of all alarms", || Ok(alarms(cluster, ill)?.is_empty()))?;
        Ok(format!(
            "named after {} ms, longest gap {} ms, stopped {}, next write after {} ms",
            named.as_millis(),
            gap.as_millis(),
            NAMES[stopped],
            pause.as_millis()
        ))
    }

    /// Returns whether a node that is not involved shows the alarm, and only for the ill node.
    fn is_named(&self, cluster: &Cluster, ill: usize) -> Result<bool> {
        let mut raised = alarms(cluster, next(next(ill)))?;
        raised.retain(|alarm| alarm["kind"] == self.alarm);
        let blames = |alarm: &Value, one: usize, other: usize| {
            alarm["member"] == NAMES[one] && alarm["text"].as_str().is_some_and(|text| text.contains(NAMES[other]))
        };
        let is_right = |alarm: &Value| match self.course {
            Course::Link => blames(alarm, ill, next(ill)) || blames(alarm, next(ill), ill),
            _ => alarm["member"] == NAMES[ill],
        };
        // The real disk can stall for any node. That alarm is true and ends by itself, whereas a wrong one stays.
        let may_be_true = ["slow-storage", "disk-hung"].contains(&self.alarm);
        let are_right = raised.iter().all(is_right);
        ensure!(are_right || may_be_true, "an alarm blames the wrong node: {raised:?}");
        Ok(are_right && !raised.is_empty())
    }

    /// Stops a node for which any node's check allows it, if possible a healthy one. Returns its place.
    fn stop_one(&self, cluster: &mut Cluster, ill: usize) -> Result<usize> {
        let may_stop = |place: &usize| {
            let path = format!("/cluster/check/quorum?node={}", NAMES[*place]);
            (0..NODES).any(|asked| cluster.get(asked, &path).is_ok_and(|answer| answer.status == 200))
        };
        let mut allowed = None;
        wait_until("the permission to stop a node", || {
            allowed = [next(next(ill)), next(ill), ill].into_iter().find(may_stop);
            Ok(allowed.is_some())
        })?;
        let place = allowed.context("no node may stop")?;
        if place == ill && self.course == Course::Withdraws {
            cluster.kill(place)?;
        } else {
            cluster.stop(place)?;
        }
        Ok(place)
    }
}

fn next(place: usize) -> usize {
    (place + 1) % NODES
}

fn alarms(cluster: &Cluster, asked: usize) -> Result<Vec<Value>> {
    let answer = cluster.ask(asked, "GET", "/cluster/alarms", &Value::Null)?;
    answer.json()?["alarms"].as_array().cloned().with_context(|| format!("the request for alarms returned {answer}"))
}

fn hold_link(cluster: &mut Cluster, place: usize) -> Result<()> {
    cluster.links()?.set(place, next(place), LinkMode::Held);
    cluster.links()?.set(next(place), place, LinkMode::Held);
    Ok(())
}

/// Returns the segments of a node's log, oldest first.
fn segments(cluster: &Cluster, place: usize) -> Result<Vec<PathBuf>> {
    let files = std::fs::read_dir(cluster.data(place).join("wal"))?;
    let mut files = files.map(|file| Ok(file?.path())).collect::<Result<Vec<_>>>()?;
    files.retain(|file| file.file_name().is_some_and(|name| name.to_string_lossy().starts_with("wal-")));
    files.sort();
    Ok(files)
}

fn shorten_log(cluster: &mut Cluster, place: usize) -> Result<()> {
    cluster.kill(place)?;
    let segments = segments(cluster, place)?;
    // The very last segment may have been begun, but not recorded, when the process ended.
    for segment in segments.iter().rev().take(2) {
        File::options().write(true).open(segment)?.set_len(2_048)?;
    }
    start(cluster, place)
}

/// Deletes the log of a running node, which must notice that and stop. Then starts it again.
fn delete_log(cluster: &mut Cluster, place: usize) -> Result<()> {
    cluster.pause(place)?;
    segments(cluster, place)?.iter().try_for_each(std::fs::remove_file)?;
    cluster.resume(place)?;
    let (status, printed) = cluster.wait_until_ended(place)?;
    ensure!(status.is_some_and(|status| status != 0), "the node exited with status {status:?}:\n{printed}");
    start(cluster, place)
}

/// Starts a node, and waits only until it listens.
fn start(cluster: &mut Cluster, place: usize) -> Result<()> {
    cluster.spawn(place)?;
    wait_until("the node to listen", || Ok(cluster.get(place, "/livez").is_ok()))
}

/// Changes a payload in the checkpoint of a running node.
fn damage(cluster: &mut Cluster, place: usize) -> Result<()> {
    cluster.pause(place)?;
    let mut changed = 0;
    for name in ["shard-0.sqlite", "shard-0.sqlite-wal"] {
        let mut file = File::options().read(true).write(true).open(cluster.data(place).join(name))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        for (offset, _) in bytes.windows(MARKER.len()).enumerate().filter(|(_, part)| *part == MARKER.as_bytes()) {
            file.write_all_at(b"#", offset as u64)?;
            changed += 1;
        }
    }
    ensure!(changed > 0, "the checkpoint lacks the payload");
    cluster.resume(place)?;
    // A backup verifies every row, and does so sooner than the scrub.
    wait_until("a backup to fail", || {
        Ok(cluster.get(place, "/cluster/snapshot").map_or(true, |made| made.status != 200))
    })
}
