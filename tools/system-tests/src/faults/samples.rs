//! Threads that continuously record which nodes claim to lead and which writes are acknowledged, while faults are
//! injected.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::Client;
use serde_json::json;

use crate::cluster::{Cluster, NAMES, NODES, wait_until};

/// Interval at which each node is asked whether it leads.
const SAMPLE_EVERY: Duration = Duration::from_millis(10);

/// Only responses this fast count as simultaneous. Two slower ones can overlap although one leader has followed the
/// other. The checks of a succession use all responses.
const SIMULTANEOUS_ANSWER_MAX: Duration = Duration::from_millis(5);

/// Interval between two writes of one client. The clients together write five times as often.
const WRITE_EVERY: Duration = Duration::from_millis(10);

/// Interval at which a thread measures how late the operating system wakes it.
const BEAT: Duration = Duration::from_millis(2);

/// Scheduling delays count if they occur within this time before an outage or around its ends.
const NEAR: Duration = Duration::from_millis(200);

/// A response in which a node claims to lead. The node produced it between these two times.
#[derive(Clone, Copy, Debug)]
struct LeaderClaim {
    node: usize,
    sent: Instant,
    received: Instant,
}

/// The recorded samples.
#[derive(Default)]
pub(super) struct Samples {
    stopped: AtomicBool,
    yes: Mutex<Vec<LeaderClaim>>,
    /// Number of responses.
    asked: Mutex<u64>,
    acknowledged: Mutex<Vec<Instant>>,
    /// When a thread woke up, and how late.
    woken: Mutex<Vec<(Instant, Duration)>>,
}

/// A period without acknowledged writes, as clients see it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outage {
    pub(super) lasted: Duration,
    /// How far the clients' view may differ from the nodes': the longest gap between acknowledged writes just before
    /// the fault, or the longest scheduling delay near an end of the outage. On an idle machine this is the interval
    /// between two writes.
    pub(super) unseen: Duration,
}

impl Samples {
    /// Records samples of these nodes while `meanwhile` runs, and returns its result.
    ///
    /// # Errors
    /// Fails if `meanwhile` fails.
    pub(super) fn during<T>(&self, addrs: &[SocketAddr], meanwhile: impl FnOnce() -> Result<T>) -> Result<T> {
        std::thread::scope(|scope| {
            scope.spawn(|| self.beat());
            for writer in 0..5 {
                scope.spawn(move || self.write(writer, addrs));
            }
            self.of_leaders_during(addrs, meanwhile)
        })
    }

    /// Like [`Samples::during`], but without writes, for a cluster that has a load.
    ///
    /// # Errors
    /// Fails if `meanwhile` fails.
    pub(super) fn of_leaders_during<T>(
        &self,
        addrs: &[SocketAddr],
        meanwhile: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        std::thread::scope(|scope| {
            for (node, addr) in addrs.iter().enumerate() {
                scope.spawn(move || self.ask(node, *addr));
            }
            let result = meanwhile();
            self.stopped.store(true, Ordering::Relaxed);
            result
        })
    }

    fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Asks a node repeatedly whether it leads.
    fn ask(&self, node: usize, addr: SocketAddr) {
        let mut client: Option<Client> = None;
        while !self.is_stopped() {
            let sent = Instant::now();
            if client.is_none() {
                client = Client::connect(addr).ok();
            }
            let answer = client.as_mut().map(|client| client.get("/cluster/leader-check"));
            let received = Instant::now();
            match answer {
                Some(Ok(answer)) => {
                    *self.asked.lock().expect("nothing panics while it holds this lock") += 1;
                    if answer.status == 200 {
                        let yes = LeaderClaim { node, sent, received };
                        self.yes.lock().expect("nothing panics while it holds this lock").push(yes);
                    }
                }
                Some(Err(_)) | None => client = None,
            }
            std::thread::sleep(SAMPLE_EVERY.saturating_sub(sent.elapsed()));
        }
    }

    /// Measures scheduling delays.
    fn beat(&self) {
        while !self.is_stopped() {
            let begun = Instant::now();
            std::thread::sleep(BEAT);
            let now = Instant::now();
            let woken = (now, (now - begun).saturating_sub(BEAT));
            self.woken.lock().expect("nothing panics while it holds this lock").push(woken);
        }
    }

    /// Writes repeatedly, to any node that accepts it.
    fn write(&self, writer: usize, addrs: &[SocketAddr]) {
        let mut client: Option<Client> = None;
        let mut place = writer % addrs.len();
        let task = json!({ "command": format!("samples-{writer}"), "payload": 1 }).to_string();
        while !self.is_stopped() {
            if client.is_none() {
                place = (place + 1) % addrs.len();
                client = Client::connect(addrs[place]).ok();
            }
            match client.as_mut().map(|client| client.post("/v1/codeq/tasks", &task)) {
                Some(Ok(answer)) if answer.status == 202 => {
                    self.acknowledged.lock().expect("nothing panics while it holds this lock").push(Instant::now());
                    std::thread::sleep(WRITE_EVERY);
                }
                // Another node may accept the write.
                Some(_) | None => {
                    client = None;
                    std::thread::sleep(Duration::from_millis(1));
                }
            }
        }
    }

    /// Returns the longest period without an acknowledged write that ends between `from` and `to`.
    pub(super) fn outage(&self, from: Instant, to: Instant) -> Outage {
        let acknowledged = self.acknowledged.lock().expect("nothing panics while it holds this lock");
        let mut moments: Vec<Instant> = acknowledged.iter().copied().filter(|at| *at <= to).collect();
        moments.sort_unstable();
        let gaps: Vec<(Instant, Instant)> = moments.windows(2).map(|pair| (pair[0], pair[1])).collect();
        let ends = gaps.iter().filter(|(_, end)| *end >= from);
        let Some((begun, ended)) = ends.max_by_key(|(begun, end)| *end - *begun).copied() else {
            return Outage::default();
        };
        let before =
            gaps.iter().filter(|(_, end)| *end <= begun && begun - *end <= NEAR).map(|(last, end)| *end - *last);
        let near = |at: Instant| [begun, ended].iter().any(|end| at.max(*end) - at.min(*end) <= NEAR);
        let woken = self.woken.lock().expect("nothing panics while it holds this lock");
        let late = woken.iter().filter(|(at, _)| near(*at)).map(|(_, late)| *late);
        // A killed leader may have committed writes whose responses the clients did not receive.
        let until_then = from.saturating_duration_since(begun);
        Outage { lasted: ended - begun, unseen: before.chain(late).chain([until_then]).max().unwrap_or_default() }
    }

    /// Checks that no two nodes claimed to lead at the same time. Returns the number of requests and of positive
    /// responses.
    ///
    /// # Errors
    /// Fails if two nodes did.
    pub(super) fn judge(&self) -> Result<(u64, usize)> {
        let mut yes = self.yes.lock().expect("nothing panics while it holds this lock").clone();
        yes.retain(|yes| yes.received - yes.sent <= SIMULTANEOUS_ANSWER_MAX);
        yes.sort_by_key(|yes| yes.sent);
        // The latest claim of each node so far: only this one can overlap with the next.
        let mut last: [Option<LeaderClaim>; NODES] = [None; NODES];
        for one in &yes {
            let other = last.iter().flatten().find(|other| other.node != one.node && other.received >= one.sent);
            if let Some(other) = other {
                let (a, b) = (NAMES[other.node], NAMES[one.node]);
                ensure!(false, "{a} and {b} claimed to lead at the same time: {other:?}, {one:?}");
            }
            last[one.node] = Some(*one);
        }
        Ok((*self.asked.lock().expect("nothing panics while it holds this lock"), yes.len()))
    }

    /// Waits until one of these nodes leads and claims so, and returns it. The winner of an early election waits until
    /// its predecessor's lease has ended.
    pub(super) fn claiming_leader(&self, cluster: &Cluster, places: &[usize]) -> Result<usize> {
        let since = Instant::now();
        let mut leader = 0;
        wait_until("the leader to claim its office", || {
            leader = cluster.leader_of(places)?;
            Ok(self.has_claimed(leader, since))
        })?;
        Ok(leader)
    }

    /// Returns whether a node has claimed to lead in a response to a request after `since`.
    fn has_claimed(&self, node: usize, since: Instant) -> bool {
        let yes = self.yes.lock().expect("nothing panics while it holds this lock");
        yes.iter().any(|yes| yes.node == node && yes.sent >= since)
    }

    /// Checks that `previous` has not claimed to lead after the first claim of `next` since `from`.
    ///
    /// # Errors
    /// Fails if it has.
    pub(super) fn judge_succession(&self, previous: usize, next: usize, from: Instant) -> Result<()> {
        let yes = self.yes.lock().expect("nothing panics while it holds this lock").clone();
        let first = yes.iter().find(|yes| yes.node == next && yes.sent >= from);
        let is_shared = first.is_some_and(|first| self.has_claimed(previous, first.received));
        ensure!(!is_shared, "{} claimed to lead after {} did: {first:?}", NAMES[previous], NAMES[next]);
        Ok(())
    }

    /// [`Samples::judge_succession`] after the return of `previous`, which led in `term`. Only a second election
    /// allows that node to claim again.
    pub(super) fn judge_return(
        &self,
        cluster: &Cluster,
        term: u64,
        [previous, next]: [usize; 2],
        from: Instant,
    ) -> Result<()> {
        let verdict = self.judge_succession(previous, next, from);
        if cluster.term()? > term + 1 { Ok(()) } else { verdict }
    }

    /// Checks that no other node than `leader` claimed to lead between `from` and `to`.
    ///
    /// # Errors
    /// Fails if a check fails.
    pub(super) fn judge_calm(&self, leader: usize, from: Instant, to: Instant) -> Result<()> {
        let yes = self.yes.lock().expect("nothing panics while it holds this lock");
        let within: Vec<&LeaderClaim> = yes.iter().filter(|yes| yes.sent >= from && yes.received <= to).collect();
        let others: Vec<&&LeaderClaim> = within.iter().filter(|yes| yes.node != leader).collect();
        ensure!(others.is_empty(), "{} leads, but other nodes claim to lead: {others:?}", NAMES[leader]);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: overlapping claims of two nodes are found, even with other responses in between. Consecutive claims are
    /// allowed.
    #[test]
    fn two_leaders_at_one_time_are_found() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let judged = |all: &[(usize, u64, u64)]| {
            let yes = all.iter().map(|(node, sent, received)| LeaderClaim {
                node: *node,
                sent: at(*sent),
                received: at(*received),
            });
            Samples { yes: Mutex::new(yes.collect()), ..Samples::default() }.judge().is_ok()
        };
        assert!(judged(&[(0, 0, 1), (0, 10, 11), (1, 12, 13), (1, 20, 21)]));
        assert!(!judged(&[(0, 0, 1), (0, 10, 15), (1, 12, 13)]));
        assert!(!judged(&[(0, 10, 15), (1, 8, 12), (1, 40, 41)]));
    }

    /// Goal: an outage includes its uncertainty: a gap before the fault, or a scheduling delay.
    #[test]
    fn an_outage_has_what_was_not_seen() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let check = |acknowledged: &[u64], woken: &[(u64, u64)], fault: u64, expected: (u64, u64)| {
            let woken = woken.iter().map(|(ms, late)| (at(*ms), Duration::from_millis(*late)));
            let samples = Samples {
                acknowledged: Mutex::new(acknowledged.iter().map(|ms| at(*ms)).collect()),
                woken: Mutex::new(woken.collect()),
                ..Samples::default()
            };
            let Outage { lasted, unseen } = samples.outage(at(fault), at(1_800));
            assert_eq!((lasted.as_millis(), unseen.as_millis()), (expected.0.into(), expected.1.into()));
        };
        check(&[990, 1_000, 1_700, 1_710], &[], 1_005, (700, 10));
        check(&[940, 1_000, 1_700, 1_710], &[], 1_005, (700, 60));
        check(&[990, 1_000, 1_700, 1_710], &[], 1_080, (700, 80));
        check(&[990, 1_000, 1_700, 1_710], &[(1_702, 40)], 1_005, (700, 40));
        check(&[500, 600, 990, 1_000, 1_700], &[(1_300, 500)], 1_005, (700, 390));
    }
}
