//! Waiting claims: none waits while there is a task for it, whatever happens to the queues.

use std::collections::VecDeque;
use std::sync::Arc;

use base::Millis;
use base::machine::{Admission, StateMachine, WaitKey};
use base::rng::SplitMix;
use queue::op::{Claim, ClaimOrder, Create, Credential, End, LeaseRef, SetPolicy};
use queue::outcome::Outcome;
use queue::queue_policy::{QueuePolicy, Rate, TenantLimits};
use queue::{LeaseToken, Op, TaskKey, codec};

use crate::support::Shard;

const QUEUES: [&str; 3] = ["a", "b", "c"];
const WORKERS: [&str; 3] = ["w1", "w2", "w3"];
const POLICIES: [&str; 5] = [
    r#"{"limits":{"consumers":1}}"#,
    r#"{"limits":{"consumers":2}}"#,
    r#"{"limits":{"inFlight":1}}"#,
    r#"{"limits":{"consumers":1,"inFlight":2}}"#,
    r#"{"limits":{"rate":{"perMinute":60,"burst":1}}}"#,
];

/// Number of operations in a run.
const STEPS: usize = 150;
/// Number of claims that wait at the same time.
const WAITING_MAX: usize = 8;

fn create(command: &str) -> Op<'_> {
    Op::Create(Create::new("acme", command, b"1"))
}

fn claim(worker: &'static str, commands: Vec<&'static str>, order: ClaimOrder) -> Claim<'static> {
    Claim {
        tenant: "acme",
        worker,
        instance: "",
        records_instances: false,
        free_slots: None,
        commands,
        order,
        count: 1,
        lease: None,
        bytes_max: None,
    }
}

fn set_policy<'a>(command: &'a str, json: Option<&str>) -> Op<'a> {
    let policy = json.map(|json| Arc::new(QueuePolicy::from_json(json).expect("it is valid")));
    Op::SetPolicy(SetPolicy { tenant: "acme", command, policy, version: None, by: "" })
}

/// A shard and the claims that wait for it, in the order of their arrival. Wakes them as a leader does.
struct Line {
    shard: Shard,
    waiting: Vec<(Claim<'static>, Vec<WaitKey>)>,
    leases: Vec<(TaskKey, LeaseToken)>,
}

impl Line {
    /// Returns the keys for which a claim has to wait, or `None` if there is a task for it.
    fn keys(&self, claim: &Claim<'_>) -> Option<Vec<WaitKey>> {
        let (mut bytes, mut keys) = (Vec::new(), Vec::new());
        codec::encode(&Op::Claim(claim.clone()), &mut bytes);
        matches!(self.shard.machine.admit(&bytes, &mut keys), Admission::Nothing(_)).then_some(keys)
    }

    fn apply(&mut self, op: &Op<'_>) -> bool {
        let Outcome::Claimed(grants) = self.shard.apply(op) else { return false };
        self.leases.extend(grants.iter().map(|grant| (grant.task.id.key, grant.token)));
        !grants.is_empty()
    }

    /// Claims a task, or waits for one.
    fn claim(&mut self, claim: Claim<'static>) {
        match self.keys(&claim) {
            Some(keys) => self.waiting.push((claim, keys)),
            None => drop(self.apply(&Op::Claim(claim))),
        }
    }

    /// Serves the claims that the last entry has woken, and those that are woken by this.
    fn serve(&mut self, context: &str) {
        let mut signalled: VecDeque<WaitKey> = std::mem::take(&mut self.shard.effects.woken).into();
        let mut served = 0;
        while let Some(key) = signalled.pop_front() {
            let mut place = 0;
            while place < self.waiting.len() && self.shard.machine.available(key) > 0 {
                if !self.waiting[place].1.contains(&key) {
                    place += 1;
                    continue;
                }
                if self.shard.machine.available(key) == usize::MAX
                    && let Some(keys) = self.keys(&self.waiting[place].0)
                {
                    self.waiting[place].1 = keys;
                    place += 1;
                    continue;
                }
                served += 1;
                assert!(served < 1_000, "{context}: claims are woken without end");
                let (claim, _) = self.waiting.remove(place);
                if !self.apply(&Op::Claim(claim.clone())) {
                    let keys = self.keys(&claim).expect("an entry without an effect leaves no task for it");
                    let is_again = keys.contains(&key) && self.shard.machine.available(key) > 0;
                    assert!(!is_again, "{context}: {claim:?} is woken again without a task");
                    self.waiting.insert(place, (claim, keys));
                    place += 1;
                }
                signalled.extend(std::mem::take(&mut self.shard.effects.woken));
            }
        }
        for (claim, _) in &self.waiting {
            assert!(self.keys(claim).is_some(), "{context}: there is a task for {claim:?}");
        }
    }
}

/// Goal: the waiting claims of a worker find the tasks of a queue in which another of its claims has taken the last
/// place.
#[test]
fn a_place_is_valid_for_all_claims_of_its_worker() {
    let mut line = Line { shard: Shard::new(0), waiting: Vec::new(), leases: Vec::new() };
    line.apply(&set_policy("a", Some(POLICIES[0])));
    for _ in 0..3 {
        line.claim(claim("w1", Vec::new(), ClaimOrder::Fair));
    }
    for left in [2, 1, 0] {
        line.apply(&create("a"));
        line.serve("a worker waits three times");
        assert_eq!(line.waiting.len(), left);
    }
}

/// Goal: when a tenant has room again but no task, no entry is necessary to let its claims wait for their queues.
#[test]
fn room_without_a_task_moves_all_claims() {
    let mut line = Line { shard: Shard::new(0), waiting: Vec::new(), leases: Vec::new() };
    line.apply(&Op::LimitTenant { tenant: "acme", limits: TenantLimits { in_flight: Some(1), rate: None } });
    line.apply(&create("a"));
    for worker in WORKERS {
        line.claim(claim(worker, Vec::new(), ClaimOrder::Fair));
    }
    let (task, token) = line.leases[0];
    let lease = LeaseRef { tenant: "acme", task, credential: Credential::Token(token) };
    line.apply(&lease.end(End::complete(b"{}", "")));
    let entry = line.shard.entry();
    line.serve("the tenant has room");
    assert_eq!((line.shard.entry(), line.waiting.len()), (entry, 2));
    line.apply(&create("a"));
    line.serve("the tenant has a task");
    assert_eq!(line.waiting.len(), 1);
}

/// Goal: limits of workers, leases and rates, and changes of policies and of the tenant's limits, never leave a claim
/// waiting beside a task that it could get. Method: random operations, after each of which every waiting claim must
/// have nothing to claim.
#[test]
fn no_claim_waits_beside_a_task_for_it() {
    for seed in 0..300 {
        let mut rng = SplitMix::new(seed);
        let mut line = Line { shard: Shard::new(0), waiting: Vec::new(), leases: Vec::new() };
        let mut story = format!("seed {seed}");
        for _ in 0..STEPS {
            let command = QUEUES[rng.below(3) as usize];
            let worker = WORKERS[rng.below(3) as usize];
            match rng.below(11) {
                0..=2 => {
                    story += &format!(", create {command}");
                    line.apply(&create(command));
                }
                3..=5 if line.waiting.len() < WAITING_MAX => {
                    let (commands, order) = match rng.below(3) {
                        0 => (vec![command], ClaimOrder::Request),
                        _ => (Vec::new(), ClaimOrder::Fair),
                    };
                    story += &format!(", {worker} claims {commands:?}");
                    line.claim(claim(worker, commands, order));
                }
                6 | 7 if !line.leases.is_empty() => {
                    let (task, token) = line.leases.swap_remove(rng.below(line.leases.len() as u64) as usize);
                    story += &format!(", end {}", task.0);
                    let lease = LeaseRef { tenant: "acme", task, credential: Credential::Token(token) };
                    let ends = rng.one_in(2);
                    let op = match ends {
                        true => lease.end(End::complete(b"{}", "")),
                        false => lease.end(End::Release { delay: Millis(0) }),
                    };
                    line.apply(&op);
                }
                8 => {
                    let json = POLICIES.get(rng.below(8) as usize);
                    story += &format!(", policy of {command}: {json:?}");
                    line.apply(&set_policy(command, json.copied()));
                }
                9 => {
                    let in_flight = rng.one_in(2).then(|| 1 + rng.below(3));
                    let rate = rng.one_in(4).then_some(Rate::per_minute(60, 1));
                    let limits = TenantLimits { in_flight, rate };
                    story += &format!(", {limits:?}");
                    line.apply(&Op::LimitTenant { tenant: "acme", limits });
                }
                _ => {
                    story += ", a second passes";
                    line.shard.advance(Millis(1_000));
                    line.shard.tick();
                }
            }
            line.serve(&story);
        }
    }
}

/// Goal: a claim without a task waits in each of its encodings. Otherwise the leader would write it to the log again
/// and again.
#[test]
fn each_form_of_a_claim_waits() {
    let line = Line { shard: Shard::new(0), waiting: Vec::new(), leases: Vec::new() };
    let plain = claim("w1", vec!["a"], ClaimOrder::Request);
    let with_instance = Claim { instance: "web:7", ..plain.clone() };
    let recorded = Claim { records_instances: true, ..with_instance.clone() };
    for claim in [plain, with_instance, recorded] {
        assert!(line.keys(&claim).is_some_and(|keys| !keys.is_empty()), "{claim:?}");
    }
}
