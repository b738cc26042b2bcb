//! A batch as a value: its parts, and the indexes that answer every question about it in constant or logarithmic time.
//! [`super::rules`] changes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{ScheduleTime, ShardId};

use crate::features::batches::duplicates::fingerprint::Recognised;
use crate::features::batches::duplicates::index::ChildIndex;
use crate::features::batches::header::Header;
use crate::features::batches::names::{Names, Scope};
use crate::features::batches::part::{HeldResult, Part, PartSums, Stage};
use crate::features::batches::usage::Usage;
use crate::format::create::{encoded_creation, plain_creation};
use crate::types::batches::{AddTasks, BatchState, IfFailed, Report, RoomLimit, Standing};
use crate::types::options::StoredResult;
use crate::types::rejection::Rejection;
use crate::types::task_state::State;

pub(super) struct Batch {
    pub(super) header: Header,
    parts: Vec<Part>,
    // The following fields result from the parts.
    names: Names,
    child_index: ChildIndex,
    /// Pairs of a task and a part that it has added.
    children: BTreeSet<(u32, u32)>,
    /// The names of the queues, which the parts share.
    commands: BTreeSet<Arc<str>>,
    /// The number of tasks that wait for capacity, by queue and limit.
    holds: BTreeMap<(Arc<str>, RoomLimit), u64>,
    /// The digests of the requests that have added parts, by their keys.
    requests: BTreeMap<[u8; 16], [u8; 16]>,
    /// By task, the tasks that depend on it, ascending.
    dependents: BTreeMap<u32, Vec<u32>>,
    callbacks: Vec<u32>,
    after_all: Vec<u32>,
    shards: BTreeSet<ShardId>,
    sums: PartSums,
    /// The parts that may need a decision. Each entry stands for a part and for the later ones of its source.
    candidates: BTreeSet<(u32, Source)>,
    /// Parts that have changed since the last call of [`Batch::take_changed`].
    changed: BTreeSet<u32>,
    /// Operations for other shards and batches, since the last call of [`Batch::take_operations`].
    operations: Vec<(ShardId, Arc<[u8]>)>,
    /// The results that parts have given up since the last call of [`Batch::take_freed`].
    freed: Vec<StoredResult>,
}

/// A sequence of candidates.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// The dependents of the part with this number.
    Dependents(u32),
    /// The parts that the task with this number has added.
    Children(u32),
    /// Only the part with this number.
    One(u32),
    /// All parts. The checkpoint does not contain the candidates.
    All,
}

impl Batch {
    /// Creates a batch without parts.
    pub(super) fn new(header: Header) -> Batch {
        Batch {
            candidates: header.details.is_behind.then_some((0, Source::All)).into_iter().collect(),
            header,
            parts: Vec::new(),
            names: Names::default(),
            child_index: ChildIndex::default(),
            children: BTreeSet::new(),
            commands: BTreeSet::new(),
            holds: BTreeMap::new(),
            requests: BTreeMap::new(),
            dependents: BTreeMap::new(),
            callbacks: Vec::new(),
            after_all: Vec::new(),
            shards: BTreeSet::new(),
            sums: PartSums::default(),
            changed: BTreeSet::new(),
            operations: Vec::new(),
            freed: Vec::new(),
        }
    }

    pub(super) fn parts(&self) -> &[Part] {
        &self.parts
    }

    pub(super) fn part(&self, number: u32) -> &Part {
        &self.parts[number as usize]
    }

    pub(super) fn sums(&self) -> &PartSums {
        &self.sums
    }

    /// Returns the numbers of the callback tasks.
    pub(super) fn callbacks(&self) -> &[u32] {
        &self.callbacks
    }

    /// Returns the numbers of the tasks that depend on all.
    pub(super) fn after_all(&self) -> &[u32] {
        &self.after_all
    }

    /// Returns the shards of the queues of its tasks.
    pub(super) fn shards(&self) -> &BTreeSet<ShardId> {
        &self.shards
    }

    pub(super) fn holds(&self) -> &BTreeMap<(Arc<str>, RoomLimit), u64> {
        &self.holds
    }

    pub(super) fn has_dependents(&self, number: u32) -> bool {
        self.dependents.contains_key(&number)
    }

    /// Returns the part whose identity has this key, by its number.
    pub(super) fn recognise(&self, key: &[u8; 16]) -> Option<(u32, Recognised)> {
        let number = self.child_index.with_key(key)?;
        Some((number, *self.part(number).tracking.recognised.as_deref()?))
    }

    /// Returns for each identity in a request the part that stands for it. `None`: the task is new.
    pub(super) fn find_children(&self, request: &AddTasks<'_>) -> Vec<Option<u32>> {
        self.child_index.find(request, &self.parts, self.has_recorded(request))
    }

    pub(super) fn has_recorded(&self, request: &AddTasks<'_>) -> bool {
        self.request(&request.key) == Some(&request.body)
    }

    pub(super) fn child_index(&self) -> &ChildIndex {
        &self.child_index
    }

    /// Records who has asked for a part, and with which content.
    pub(super) fn set_recognised(&mut self, number: u32, recognised: Recognised) {
        self.child_index.remove(number, &self.parts[number as usize]);
        self.change(number, |part| part.tracking.recognised = Some(Box::new(recognised)));
        self.child_index.insert(number, &self.parts[number as usize]);
    }

    /// Returns the number of tasks and child batches, without callback tasks.
    pub(super) fn tasks(&self) -> usize {
        self.parts.len() - self.callbacks.len()
    }

    pub(super) fn usage(&self) -> Usage {
        Usage {
            batches: 1,
            not_ended: usize::from(!self.has_ended()),
            tasks: self.parts.len(),
            waiting: self.sums.counts.waiting as usize,
            bytes: self.sums.bytes,
            held_bytes: self.sums.held_bytes,
            copied_bytes: self.sums.copied_bytes,
        }
    }

    /// Whether the batch is sealed and none of its tasks runs or can start. A redrive can still start waiting tasks.
    pub(super) fn has_ended(&self) -> bool {
        self.header.is_sealed && self.sums.counts.active == 0 && !self.header.details.is_behind
    }

    pub(super) fn state(&self) -> BatchState {
        if self.header.is_cancelled {
            BatchState::Cancelled
        } else if !self.header.is_sealed {
            BatchState::Open
        } else if !self.has_ended() {
            BatchState::Running
        } else if self.sums.counts.has_completed() {
            BatchState::Succeeded
        } else {
            BatchState::Failed
        }
    }

    /// Returns the number of tasks whose start or cancellation has not reached their queues yet.
    pub(super) fn in_transit(&self) -> usize {
        self.sums.starting + self.header.details.cancelling.map_or(0, |next| self.parts.len() - next as usize)
    }

    /// Whether the batch changes only through a request or a redrive.
    pub(super) fn is_idle(&self) -> bool {
        self.sums.counts.active == 0 && self.sums.starting == 0 && !self.header.details.is_behind
    }

    /// Whether the batch has succeeded or was cancelled, and none of its callback tasks can still read its results.
    pub(super) fn is_finished(&self) -> bool {
        let can_read = |number: &u32| match self.part(*number).stage {
            Stage::Live(_) => true,
            Stage::Ended { task: Some(_), state: State::Failed | State::Dead, .. } => {
                !self.header.details.waives_callbacks
            }
            _ => false,
        };
        self.is_idle() && self.is_settled() && !self.callbacks.iter().any(can_read)
    }

    /// Whether the batch has succeeded or was cancelled.
    pub(super) fn is_settled(&self) -> bool {
        matches!(self.state(), BatchState::Succeeded | BatchState::Cancelled)
    }

    /// Returns the digest of the request with this key, if that has taken effect.
    pub(super) fn request(&self, key: &[u8; 16]) -> Option<&[u8; 16]> {
        let in_header = self.header.requests.iter().find(|(known, _)| known == key).map(|(_, body)| body);
        in_header.or_else(|| self.requests.get(key))
    }

    /// Returns whether the request with this key has taken effect before.
    ///
    /// # Errors
    /// Another request has its key.
    pub(super) fn knows(&self, request: &AddTasks<'_>) -> Result<bool, Rejection> {
        match self.request(&request.key) {
            Some(body) if *body != request.body => Err(Rejection::BatchConflict),
            known => Ok(known.is_some()),
        }
    }

    /// Returns whether a producer's request has taken effect before.
    ///
    /// # Errors
    /// Another request has its key, or it is new and the batch is sealed.
    pub(super) fn is_repeat(&self, request: &AddTasks<'_>) -> Result<bool, Rejection> {
        // Under the rules of version 0.3, a batch can forget the request that created it.
        if self.knows(request)? || request.is_new {
            return Ok(true);
        }
        match self.header.is_sealed {
            true if request.is_sealed && request.tasks.is_empty() => Ok(true),
            true => Err(Rejection::BatchSealed),
            false => Ok(false),
        }
    }

    /// Checks that task `number` may add to the batch. While it runs, the batch cannot have ended.
    pub(super) fn check_parent(&self, number: u32) -> Result<(), Rejection> {
        let part = self.parts.get(number as usize).ok_or(Rejection::NoBatch)?;
        match part.stage {
            _ if self.header.is_cancelled || part.when.is_some() => Err(Rejection::BatchSealed),
            Stage::Started | Stage::Held(..) | Stage::Live(_) => Ok(()),
            _ => Err(Rejection::ParentEnded),
        }
    }

    /// Whether a report is about a part of this batch. It can be about a discarded run, or about an expired batch
    /// that had the same id.
    pub(super) fn expects(&self, report: &Report) -> bool {
        self.parts.get(report.number as usize).is_some_and(|part| match part.stage {
            _ if part.tracking.run.0 != report.run || part.is_uncounted() => false,
            Stage::Started | Stage::Held(..) => true,
            _ if part.has_completed() => false,
            _ => part.task() == report.task && (part.task().is_some() || part.child().is_some()),
        })
    }

    /// Whether a task depends on task `number`, or can be added and depend on it.
    pub(super) fn needs_result(&self, number: u32) -> bool {
        let part = self.part(number);
        !part.name.is_empty() || (!self.after_all.is_empty() && part.when.is_none() && !part.follows_all)
    }

    /// Whether the batch has a task that reads all results, or the producer of part `number` can still add one.
    pub(super) fn has_reader(&self, number: u32) -> bool {
        let parent = self.parts.get(number as usize).and_then(|part| part.tracking.parent);
        let can_grow = !self.header.is_sealed || parent.is_some_and(|parent| !self.part(parent.number).has_completed());
        can_grow || !self.after_all.is_empty() || !self.callbacks.is_empty()
    }

    /// Converts the tasks of a request that the batch lacks. Each can depend on its tasks and on those before it.
    pub(super) fn parts_of(&self, request: &AddTasks<'_>, scope: Scope) -> Result<Vec<Part>, Rejection> {
        let mut names: BTreeMap<&str, u32> = BTreeMap::new();
        let mut parts = Vec::with_capacity(request.tasks.len());
        let recognition = request.recognition.as_deref();
        let found = self.find_children(request);
        // A child batch keeps the callback tasks of its first request.
        let is_extension = recognition.is_some() && !self.header.requests.is_empty();
        for (place, new) in (0_u32..).zip(&request.tasks) {
            let identity = recognition.and_then(|recognition| recognition.tasks.get(place as usize)).copied();
            let is_known = found.get(place as usize).is_some_and(Option::is_some);
            if is_known || (is_extension && new.when.is_some()) {
                continue;
            }
            let number = |name: &str| names.get(name).copied().or_else(|| self.names.find(name, scope, &self.parts));
            let depends_on: Option<BTreeMap<u32, IfFailed>> =
                new.depends_on.iter().map(|on| Some((number(on.name)?, on.if_failed))).collect();
            let depends_on = depends_on.ok_or(Rejection::UnknownDependency { place })?;
            let mut part = Part {
                depends_on: depends_on.into_iter().collect(),
                after_all: new.after_all,
                when: new.when,
                ..Part::new(new.shard, Stage::Waiting(encoded_creation(&new.task).into()))
            };
            part.tracking.parent = scope;
            part.tracking.recognised = identity.map(|identity| Box::new(Recognised::new(identity, request)));
            if !new.name.is_empty() {
                part.name = new.name.into();
                let earlier = names.insert(new.name, (self.parts.len() + parts.len()) as u32);
                if earlier.is_some() || self.names.is_taken(&part.name, scope) {
                    return Err(Rejection::DuplicateName { place });
                }
            }
            parts.push(part);
        }
        Ok(parts)
    }

    /// Adds a new part.
    pub(super) fn append(&mut self, part: Part) {
        self.changed.insert(self.parts.len() as u32);
        self.restore(part);
    }

    /// Adds a part from a checkpoint.
    pub(super) fn restore(&mut self, mut part: Part) {
        let number = self.parts.len() as u32;
        self.names.insert(number, &part);
        self.child_index.insert(number, &part);
        self.children.extend(part.tracking.parent.map(|parent| (parent.number, number)));
        part.tracking.command = shared(&mut self.commands, &part.tracking.command);
        if let Some(hold) = part.hold() {
            *self.holds.entry(hold).or_default() += 1;
        }
        part.follows_all = part.after_all.is_some() || part.depends_on.iter().any(|(on, _)| self.part(*on).follows_all);
        part.depends_on.iter().for_each(|(on, _)| self.dependents.entry(*on).or_default().push(number));
        self.requests.extend(part.origin.as_ref().map(|origin| origin.request));
        self.callbacks.extend(part.when.map(|_| number));
        self.after_all.extend(part.after_all.map(|_| number));
        self.shards.insert(part.shard);
        self.sums.add(&part);
        self.parts.push(part);
    }

    /// Changes the stage of a part. If it has ended, its dependents become candidates.
    pub(super) fn enter(&mut self, number: u32, stage: Stage) {
        if self.header.details.is_current {
            self.track(number, &stage);
        }
        self.change(number, |part| part.stage = stage);
        if self.part(number).ending().is_some() {
            self.reconsider(Source::Dependents(number));
        }
    }

    /// Records the queue and the times of a part that is about to enter `stage`, and frees the result that it gives up.
    fn track(&mut self, number: u32, stage: &Stage) {
        let (part, now) = (&mut self.parts[number as usize], self.header.updated_at);
        let kept =
            if let Stage::Ended { result: Some(HeldResult::Stored(kept)), .. } = stage { Some(*kept) } else { None };
        self.freed.extend(part.stored_result().filter(|result| Some(*result) != kept));
        if let Stage::Waiting(task) = &part.stage {
            let command = plain_creation(task).expect("it was encoded here").command;
            part.tracking.command = shared(&mut self.commands, command);
        }
        let tracking = &mut part.tracking;
        match (&part.stage, stage) {
            (Stage::Ended { .. }, Stage::Ended { .. }) => {}
            (_, Stage::Ended { .. }) => tracking.ended_at = now,
            (_, Stage::ChildRuns) => tracking.ended_at = ScheduleTime(0),
            (_, Stage::Live(_)) => (tracking.started_at, tracking.ended_at) = (now, ScheduleTime(0)),
            _ => (tracking.started_at, tracking.ended_at) = (ScheduleTime(0), ScheduleTime(0)),
        }
    }

    /// Changes a part, and updates the sums and the indexes. A new stage needs [`Batch::enter`].
    pub(super) fn change(&mut self, number: u32, act: impl FnOnce(&mut Part)) {
        let part = &mut self.parts[number as usize];
        self.sums.subtract(part);
        if let Some(hold) = part.hold() {
            let rest = self.holds.remove(&hold).expect("the task was counted") - 1;
            self.holds.extend((rest > 0).then_some((hold, rest)));
        }
        act(part);
        self.sums.add(part);
        if let Some(hold) = part.hold() {
            *self.holds.entry(hold).or_default() += 1;
        }
        if part.tracking.standing == Standing::Superseded {
            self.names.remove(part);
        }
        self.changed.insert(number);
    }

    /// Makes parts candidates, unless the batch is cancelled.
    pub(super) fn reconsider(&mut self, source: Source) {
        if !self.header.is_cancelled {
            self.add_candidate_from(0, source);
        }
    }

    /// Removes and returns the first part that may need a decision.
    pub(super) fn next_candidate(&mut self) -> Option<u32> {
        let (number, source) = self.candidates.pop_first()?;
        self.add_candidate_from(number + 1, source);
        Some(number).filter(|number| (*number as usize) < self.parts.len())
    }

    fn add_candidate_from(&mut self, first: u32, source: Source) {
        let next = match source {
            Source::All => Some(first).filter(|next| (*next as usize) < self.parts.len()),
            Source::One(number) => Some(number).filter(|number| *number >= first),
            Source::Children(of) => self.children.range((of, first)..=(of, u32::MAX)).next().map(|(_, child)| *child),
            Source::Dependents(of) => self.dependents.get(&of).and_then(|dependents| {
                dependents.get(dependents.partition_point(|dependent| *dependent < first)).copied()
            }),
        };
        self.candidates.extend(next.map(|next| (next, source)));
    }

    pub(super) fn forget_candidates(&mut self) {
        self.candidates.clear();
    }

    /// Sends an encoded operation to a shard.
    pub(super) fn send(&mut self, to: ShardId, operation: Vec<u8>) {
        self.operations.push((to, operation.into()));
    }

    /// Removes the parts from `first` on. The batch is closed, so its indexes are no longer used.
    pub(super) fn truncate(&mut self, first: usize) {
        self.parts.truncate(first);
    }

    pub(super) fn take_changed(&mut self) -> BTreeSet<u32> {
        std::mem::take(&mut self.changed)
    }

    pub(super) fn take_freed(&mut self) -> Vec<StoredResult> {
        std::mem::take(&mut self.freed)
    }

    pub(super) fn take_operations(&mut self) -> Vec<(ShardId, Arc<[u8]>)> {
        std::mem::take(&mut self.operations)
    }
}

/// Returns the copy of `name` in `names`, after adding it if necessary.
fn shared(names: &mut BTreeSet<Arc<str>>, name: &str) -> Arc<str> {
    if let Some(known) = names.get(name) {
        return known.clone();
    }
    let name: Arc<str> = name.into();
    names.insert(name.clone());
    name
}
