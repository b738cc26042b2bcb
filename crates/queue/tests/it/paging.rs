//! Goal: a replica that leaves tasks in its checkpoint differs in nothing from one that keeps all in memory.
//!
//! Method: both apply the same random entries, and save and restart at the same ones. The steps of saves and fetches
//! fall between the entries at random. `CODEQ_PAGING_CASES` sets the number of seeds, and `CODEQ_MODEL_SEED` the first.

mod examples;
mod idempotency;
mod keys;
pub(crate) mod member;
mod workload;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use base::machine::{Admission, StateMachine};
use base::rng::SplitMix;
use base::rows::{Changes, RowSource};
use base::{Millis, ScheduleTime};
use queue::history::entries;
use queue::op::Create;
use queue::outcome::OwnedCredential;
use queue::{Answer, Op, Outcome, Payload, Query, QueueMachine, State, TaskId, TaskView, codec};

use self::member::{ALLOW_PAGING, Member, START, STEPS_MAX, apply, encoded};
use self::workload::Workload;
use crate::support::Shard;

const ENTRIES: u64 = 300;

#[test]
#[expect(clippy::disallowed_methods, reason = "variables select the seeds")]
fn paging_changes_no_outcome_answer_or_row() {
    let number = |name: &str, usual: u64| std::env::var(name).map_or(usual, |text| text.parse().expect("a number"));
    let (first, cases) = (number("CODEQ_MODEL_SEED", 1), number("CODEQ_PAGING_CASES", 24));
    let mut seen = Coverage::default();
    for seed in (0..cases).map(|case| first.wrapping_add(case)) {
        let mut pair = Pair::new(seed, &mut seen);
        let has_passed = catch_unwind(AssertUnwindSafe(|| pair.run())).is_ok();
        assert!(has_passed, "at {:?}; replay with CODEQ_MODEL_SEED={seed} CODEQ_PAGING_CASES=1", pair.plain.entry());
    }
    let counts = [seen.waiting_entries, seen.waiting_queries, seen.entries_during_fetches, seen.partial_starts];
    assert!(counts.iter().chain([&seen.reserves_for_keys]).all(|count| *count >= cases), "too little paging: {seen:?}");
    let suspects = [
        seen.suspects_without_lane,
        seen.suspects_in_lanes,
        seen.suspects_in_limited_lanes,
        seen.suspects_in_paced_lanes,
    ];
    assert!(suspects.iter().all(|count| *count >= cases), "too few delayed suspects: {seen:?}");
}

/// How often the cases have depended on paging.
#[derive(Debug, Default)]
struct Coverage {
    waiting_entries: u64,
    waiting_queries: u64,
    entries_during_fetches: u64,
    partial_starts: u64,
    reserves_for_keys: u64,
    /// Suspects that claims have delayed while tasks were on disk.
    suspects_without_lane: u64,
    suspects_in_lanes: u64,
    suspects_in_limited_lanes: u64,
    suspects_in_paced_lanes: u64,
}

/// A save of both replicas. The plain one has collected all its rows at the freeze.
enum Save {
    Collecting { plain: Changes, paged: Changes },
    Collected { plain: Changes, paged: Changes },
    Visible,
}

struct Pair<'a> {
    plain: Shard,
    paged: Member,
    save: Option<Save>,
    due_per_entry: usize,
    /// A fetch takes one in this number of the steps between entries. A slow one outlasts several saves.
    fetch_odds: u64,
    workload: Workload,
    /// Tasks that were created with earlier attempts, as most suspects are.
    imported: Vec<TaskId>,
    rng: SplitMix,
    seen: &'a mut Coverage,
}

impl<'a> Pair<'a> {
    fn new(seed: u64, seen: &'a mut Coverage) -> Pair<'a> {
        let mut rng = SplitMix::new(seed);
        Pair {
            plain: Shard::new(START),
            paged: Member::new(),
            save: None,
            due_per_entry: [2, 5, 100][(seed % 3) as usize],
            fetch_odds: 2 + rng.below(5),
            workload: Workload::new(rng.next_u64()),
            imported: Vec::new(),
            rng,
            seen,
        }
    }

    fn run(&mut self) {
        self.restart();
        self.apply(&workload::opening());
        let first_paged = self.rng.below(ENTRIES / 4);
        let first_adopted = self.rng.below(ENTRIES) / (1 + self.rng.below(8));
        for entry in 0..ENTRIES {
            let longest = if self.rng.one_in(40) { 10_000 } else { 300 };
            self.plain.advance(Millis(self.rng.below(longest)));
            let mut operations = self.workload.entry(&self.plain);
            match self.rng.below(100) {
                0 => self.plain.jump_wall_clock(Millis(5_000)),
                1 => {
                    self.plain.stamps.schedule = ScheduleTime(self.plain.stamps.schedule.0 - 2_000);
                    operations.insert(0, encoded(&Op::ResetTime));
                }
                2..=4 => self.restart(),
                5 => {
                    self.apply(&[encoded(&Op::CountOutage(Millis(3_000)))]);
                    self.plain.jump_wall_clock(Millis(3_000));
                }
                _ => {}
            }
            if entry == first_adopted {
                operations.insert(0, encoded(&Op::AdoptRules { is_from_0_4: false }));
            }
            if entry == first_adopted + 30 {
                operations.insert(0, encoded(&Op::Adopt(queue::Edition::V7)));
            }
            if entry == first_paged {
                operations.insert(0, encoded(&ALLOW_PAGING));
            }
            self.apply(&operations);
            self.ask_for_task();
            (0..self.rng.below(8)).for_each(|_| self.step());
            self.compare_summaries();
        }
        self.restart();
    }

    fn apply(&mut self, operations: &[Vec<u8>]) {
        let decoded: Vec<_> = operations.iter().map(|bytes| codec::decode(bytes).expect("it was encoded")).collect();
        for (bytes, op) in operations.iter().zip(&decoded).filter(|(_, op)| matches!(op, Op::Claim(_) | Op::Create(_)))
        {
            let [plain, paged] = self.machines().map(|machine| {
                let mut keys = Vec::new();
                match machine.admit(bytes, &mut keys) {
                    Admission::Propose => None,
                    Admission::Nothing(outcome) | Admission::Refuse(outcome) => Some((outcome, keys)),
                }
            });
            let is_left_to_apply = paged.is_none() && matches!(op, Op::Create(Create { key: Some(_), .. }));
            assert!(plain == paged || is_left_to_apply, "admission of {op:?}: {plain:?}, {paged:?}");
            self.wait(|paged| paged.shard.machine.prepare_refusal(bytes));
            let [plain, paged] = self.machines().map(|machine| machine.refuse(bytes));
            assert_eq!(plain, paged, "refusal of {op:?}");
        }
        self.paged.shard.stamps = self.plain.stamps;
        let has_waited = self.wait(|paged| paged.prepare(operations));
        self.seen.waiting_entries += u64::from(has_waited);
        self.seen.entries_during_fetches += u64::from(self.paged.is_fetching());

        let outcomes = apply(&mut self.plain, operations).into_iter().zip(apply(&mut self.paged.shard, operations));
        for (op, (mut plain, mut paged)) in decoded.iter().zip(outcomes) {
            if let (Op::Create(Create { options: Some(options), .. }), Outcome::Created(created)) = (op, &plain) {
                self.imported.extend(options.last_attempt.as_ref().map(|_| created.id));
            }
            views(&mut plain).into_iter().zip(views(&mut paged)).for_each(|(one, other)| ignore_residence(one, other));
            assert_eq!(plain, paged, "{op:?}");
            self.workload.on_outcome(plain);
        }
        assert_eq!(self.plain.effects.woken, self.paged.shard.effects.woken);
        assert_eq!(self.plain.machine.digest(), self.paged.shard.machine.digest());
        for key in &self.plain.effects.woken {
            assert_eq!(self.plain.machine.available(*key), self.paged.shard.machine.available(*key));
        }
        if decoded.iter().any(|op| matches!(op, Op::Claim(_))) && self.paged.usage().paged_tasks > 0 {
            self.count_delayed_suspects();
        }
    }

    /// Counts the tasks that the last entry has delayed without a record.
    fn count_delayed_suspects(&mut self) {
        let (Answer::Queues(queues), _) = self.plain.query(&Query::Queues) else { panic!("asked for queues") };
        let tasks = self.imported.iter().filter_map(|id| self.plain.history(*id));
        let live: Vec<_> = tasks.filter(|task| task.ended_at.is_none()).collect();
        self.imported = live.iter().map(|task| task.id).collect();
        for task in live {
            let recorded = || entries(&task).expect("a history can be read").last().and_then(|entry| entry.to);
            if (task.state, task.updated_at) != (State::Delayed, self.plain.stamps.schedule)
                || recorded() != Some(State::Ready)
            {
                continue;
            }
            if task.options.as_ref().is_none_or(|options| options.fairness_key.is_none()) {
                self.seen.suspects_without_lane += 1;
                continue;
            }
            self.seen.suspects_in_lanes += 1;
            let queue = queues.iter().find(|queue| (&queue.tenant, &queue.command) == (&task.tenant, &task.command));
            if let Some(view) = queue.and_then(|queue| queue.policy.as_ref()) {
                self.seen.suspects_in_limited_lanes += u64::from(view.policy.limits.in_flight_per_key.is_some());
                self.seen.suspects_in_paced_lanes += u64::from(view.policy.limits.rate_per_key.is_some());
            }
        }
    }

    fn machines(&self) -> [&QueueMachine; 2] {
        [&self.plain.machine, &self.paged.shard.machine]
    }

    /// Continues saves and fetches until `is_ready`. Returns whether that was necessary.
    fn wait(&mut self, is_ready: impl Fn(&mut Member) -> bool) -> bool {
        for steps in 0..STEPS_MAX {
            if is_ready(&mut self.paged) {
                return steps > 0;
            }
            assert!(self.paged.is_fetching() || self.paged.shard.machine.wants_to_page(), "it waits for nothing");
            match self.rng.one_in(5) {
                true => self.step_save(),
                false => self.paged.step_fetch().expect("the rows are intact"),
            }
        }
        panic!("it still waits after {STEPS_MAX} steps");
    }

    fn step(&mut self) {
        match self.rng.one_in(self.fetch_odds) {
            true => self.paged.step_fetch().expect("the rows are intact"),
            false => self.step_save(),
        }
    }

    fn step_save(&mut self) {
        self.save = match self.save.take() {
            None => {
                let mut plain = Changes::default();
                self.paged.shard.machine.freeze();
                self.plain.machine.freeze();
                while !self.plain.machine.collect(usize::MAX, &mut plain) {}
                Some(Save::Collecting { plain, paged: Changes::default() })
            }
            Some(Save::Collecting { plain, mut paged }) => {
                let is_done = self.paged.shard.machine.collect(1 + self.rng.below(20) as usize, &mut paged);
                Some(if is_done { Save::Collected { plain, paged } } else { Save::Collecting { plain, paged } })
            }
            Some(Save::Collected { plain, paged }) => {
                self.plain.store.apply(&plain).expect("stored rows exist");
                self.paged.shard.store.apply(&paged).expect("stored rows exist");
                self.compare_rows();
                Some(Save::Visible)
            }
            Some(Save::Visible) => {
                drop((self.plain.machine.saved(), self.paged.shard.machine.saved()));
                None
            }
        };
    }

    /// The plain replica counts the rows, which checks the sums with which the other one starts.
    fn restart(&mut self) {
        while self.save.is_some() {
            self.step_save();
        }
        self.plain.restart();
        self.paged.restart();
        self.plain.machine.limit_due(self.due_per_entry);
        self.paged.shard.machine.limit_due(self.due_per_entry);
        let live_tasks_max = if self.rng.one_in(4) { 10 } else { 0 };
        self.plain.machine.limit_live_tasks(live_tasks_max);
        self.paged.shard.machine.limit_live_tasks(live_tasks_max);
        // With some room, the keys return to memory when they have become few.
        self.paged.shard.machine.limit_resident(if self.rng.one_in(4) { 4_000 } else { 0 });
        self.seen.partial_starts += u64::from(self.paged.usage().paged_tasks > 0);
        self.compare_rows();
        // A salvage computes the same sums.
        let mut recounted = Changes::default();
        assert_eq!(queue::checkpoint::recount(&mut self.plain.store, &mut recounted), Ok(0));
        self.plain.store.apply(&recounted).expect("the changes are valid");
        self.compare_rows();
        self.compare_summaries();
    }

    fn compare_rows(&mut self) {
        if self.plain.store == self.paged.shard.store {
            return;
        }
        for (number, table) in queue::schema().tables.iter().enumerate() {
            let [plain, paged] = [&mut self.plain.store, &mut self.paged.shard.store].map(|store| {
                let mut rows = Vec::new();
                let read = store.for_each(number as u8, &mut |slice, key, row| {
                    rows.push(format!("{slice} {key}: {}", row.0.escape_ascii()));
                    Ok(())
                });
                read.expect("no row is refused");
                rows
            });
            for place in 0..plain.len().max(paged.len()) {
                assert_eq!(plain.get(place), paged.get(place), "table {}", table.name);
            }
        }
    }

    fn ask_for_task(&mut self) {
        let Some(TaskView { tenant, id, .. }) = self.workload.task(&self.plain, &[]) else { return };
        let query = match self.rng.below(4) {
            0 => Query::Task { tenant, id, until_ended: true },
            1 => Query::TaskAfter { tenant, id, index: self.plain.entry() },
            2 => Query::History { tenant, id, after: None },
            _ => Query::Lease { tenant, id, credential: OwnedCredential::Worker("w1".into()) },
        };
        if self.rng.one_in(2) {
            self.compare(&query);
        } else {
            // The client gives up, and entries overtake its fetch.
            self.paged.shard.machine.prepare_query(&query);
        }
    }

    fn compare_summaries(&mut self) {
        let ages = Query::Ages { tenant: "acme".into(), command: "mail".into(), bounds: &[Millis(5_000)] };
        for query in [
            Query::Queues,
            Query::Usage,
            Query::Account(0),
            Query::Quota("acme".into()),
            Query::Storage("acme".into()),
            ages,
        ] {
            self.compare(&query);
        }
        let [plain, paged] = self.machines().map(QueueMachine::next_due);
        let is_in_time = plain.schedule.is_none_or(|due| paged.schedule.is_some_and(|own| own <= due));
        assert!(is_in_time && plain.lease == paged.lease && (paged.overdue || !plain.overdue), "{plain:?}, {paged:?}");
    }

    fn compare(&mut self, query: &Query) {
        let has_waited = self.wait(|paged| paged.shard.machine.prepare_query(query));
        self.seen.waiting_queries += u64::from(has_waited);
        let [(plain, plain_key), (paged, paged_key)] = self.machines().map(|machine| machine.query(query));
        assert_eq!(plain_key, paged_key, "{query:?}");
        match (plain, paged) {
            (Answer::Task(mut plain), Answer::Task(mut paged)) => {
                ignore_residence(Arc::make_mut(&mut plain), Arc::make_mut(&mut paged));
                assert_eq!(plain, paged);
            }
            (Answer::Queues(plain), Answer::Queues(paged)) => assert_eq!(plain, paged),
            (Answer::Ages { counts: plain, .. }, Answer::Ages { counts: paged, .. }) => {
                assert_eq!(plain.iter().sum::<u64>(), paged.iter().sum::<u64>());
            }
            (Answer::Usage(plain), Answer::Usage(paged)) => {
                assert_eq!((plain.live_tasks, plain.paged_tasks), (paged.live_tasks, 0));
                self.seen.reserves_for_keys += u64::from(paged.due_bytes > 0);
                assert_eq!(plain.result_bytes, paged.result_bytes);
            }
            (Answer::Account(plain), Answer::Account(paged)) => {
                // Recent results are not saved, but those here are small.
                let on_disk = |page: &queue::account::Page| {
                    let items = page.items.iter().filter(|item| item.footprint.disk > 0);
                    std::collections::BTreeSet::from_iter(
                        items.map(|item| (item.tenant.clone(), item.kind, item.queue.clone(), item.footprint.disk)),
                    )
                };
                assert_eq!(on_disk(&plain), on_disk(&paged));
            }
            (plain, paged) => assert_eq!(format!("{plain:?}"), format!("{paged:?}"), "{query:?}"),
        }
    }
}

fn views(outcome: &mut Outcome) -> Vec<&mut TaskView> {
    match outcome {
        Outcome::Claimed(grants) => grants.iter_mut().map(|grant| &mut grant.task).collect(),
        Outcome::Cancelled(view) | Outcome::CancelRequested(view) | Outcome::Redriven(view) | Outcome::Edited(view) => {
            vec![&mut **view]
        }
        _ => Vec::new(),
    }
}

/// Reduces two payloads to their lengths, unless both are in memory.
fn ignore_residence(one: &mut TaskView, other: &mut TaskView) {
    if !matches!((&one.payload, &other.payload), (Payload::Resident(_), Payload::Resident(_))) {
        for view in [one, other] {
            view.payload = Payload::Stored(view.payload.len() as u32);
        }
    }
}
