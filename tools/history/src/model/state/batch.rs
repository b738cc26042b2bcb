//! A batch. Each question about it examines all its parts.

use std::collections::BTreeMap;

use queue::batches::{AddTasks, BatchId, Report, Standing};
use queue::{Rejection, State};

use super::exchange::Message;
use super::part::{Part, PartState, Recognised, Scope};

/// Maximum number of adding tasks among whose children an ambiguous name is sought.
const SCOPES_MAX: usize = 32;

/// A batch.
#[derive(Clone)]
pub(crate) struct Batch<'a> {
    pub(crate) id: BatchId,
    pub(crate) tenant: &'a str,
    /// The rules of its current change, and the number of decisions in a step.
    pub(crate) edition: Edition,
    pub(crate) step: usize,
    pub(crate) sealed: bool,
    pub(crate) cancelled: bool,
    pub(crate) died: bool,
    /// The digests of the requests that have taken effect, by their keys.
    pub(crate) requests: BTreeMap<[u8; 16], [u8; 16]>,
    pub(crate) parts: Vec<Part<'a>>,
    pub(crate) residence: Residence,
    /// Orders the batches by the last time that they have entered memory.
    pub(crate) arrival: u64,
    pub(crate) created_in: u64,
    pub(crate) updated_at: u64,
    /// Reports that wait until the dormant batch wakes.
    pub(crate) parked: Vec<Report>,
    /// The batch of which it is a child, and its number there.
    pub(crate) parent: Option<(BatchId, u32)>,
    /// The number of batches that contain it.
    pub(crate) depth: u64,
    /// The number of requests that have extended this child batch.
    pub(crate) run: u32,
    /// Its last step has reached the limit.
    pub(crate) behind: bool,
    /// The next part that a cancellation must reach.
    pub(crate) cancelling: Option<usize>,
    /// A request has cancelled it since the last report about a callback task.
    pub(crate) waives_callbacks: bool,
    /// A redrive changes nothing that has followed from the failure.
    pub(crate) keeps_runs: bool,
    /// What its current change sends.
    pub(crate) messages: Vec<Message<'a>>,
}

/// The version whose rules the batches of a shard follow.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Edition {
    V0_3,
    V0_4,
    V0_5,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Residence {
    Resident,
    Dormant,
    Closed { until: u64 },
}

/// A closed batch that leaves memory page by page, the last one first.
#[derive(Clone)]
pub(crate) struct Closing {
    /// For each page, the child batches that then learn that their parent has closed.
    pub(crate) pages: Vec<Vec<BatchId>>,
    pub(crate) moved_at: u64,
}

impl<'a> Batch<'a> {
    pub(crate) fn new(request: &AddTasks<'a>, created_in: u64) -> Batch<'a> {
        Batch {
            id: request.id,
            tenant: request.tenant,
            edition: Edition::V0_3,
            step: 0,
            sealed: false,
            cancelled: false,
            died: false,
            requests: BTreeMap::new(),
            parts: Vec::new(),
            residence: Residence::Resident,
            arrival: 0,
            created_in,
            updated_at: 0,
            parked: Vec::new(),
            parent: None,
            depth: 0,
            run: 0,
            behind: false,
            cancelling: None,
            waives_callbacks: false,
            keeps_runs: request.keeps_runs,
            messages: Vec::new(),
        }
    }

    pub(crate) fn counted(&self) -> impl Iterator<Item = &Part<'a>> {
        self.parts.iter().filter(|part| part.counts())
    }

    /// Returns the parts for which a task waits that depends on all.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = &Part<'a>> {
        self.counted().filter(|part| !self.follows_all(part))
    }

    pub(crate) fn follows_all(&self, part: &Part<'a>) -> bool {
        part.after_all().is_some() || part.on.iter().any(|(on, _)| self.follows_all(&self.parts[*on]))
    }

    pub(crate) fn tasks(&self) -> usize {
        self.parts.iter().filter(|part| !part.is_callback()).count()
    }

    /// Returns the size of the definitions that it has.
    pub(crate) fn bytes(&self) -> usize {
        let defined = self.parts.iter().filter(|part| part.waits() || part.is_kept);
        defined.flat_map(|part| &part.new).map(|new| new.bytes()).sum()
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.counted().map(|part| if let PartState::Held(bytes) = part.at { bytes } else { 0 }).sum()
    }

    pub(crate) fn has_waiting_task(&self) -> bool {
        self.counted().any(Part::waits)
    }

    pub(crate) fn is_idle(&self) -> bool {
        !self.behind && self.parts.iter().all(|part| part.at != PartState::Started) && !self.counted().any(Part::runs)
    }

    /// Whether it has succeeded or was cancelled.
    pub(crate) fn is_settled(&self) -> bool {
        self.cancelled || self.ending() == Some(State::Completed)
    }

    /// Returns the state in which the batch has ended.
    pub(crate) fn ending(&self) -> Option<State> {
        let state = match self.counted().all(Part::has_completed) {
            _ if self.cancelled => State::Cancelled,
            true => State::Completed,
            false => State::Failed,
        };
        (self.sealed && !self.behind && !self.counted().any(Part::runs)).then_some(state)
    }

    /// Whether the parts of this scope no longer count.
    pub(crate) fn is_discarded(&self, scope: Scope) -> bool {
        scope.is_some_and(|(number, run)| {
            let adder = &self.parts[number];
            adder.run + adder.revision != run || matches!(adder.standing, Standing::Outdated | Standing::Superseded)
        })
    }

    /// Returns whether the request has taken effect before.
    pub(crate) fn knows(&self, request: &AddTasks<'a>) -> Result<bool, Rejection> {
        match self.requests.get(&request.key) {
            Some(body) if *body != request.body => Err(Rejection::BatchConflict),
            known => Ok(known.is_some()),
        }
    }

    /// Returns the part whose identity has this key, by its number.
    pub(crate) fn recognise(&self, key: [u8; 16]) -> Option<(usize, Recognised)> {
        let mut all = self.parts.iter().enumerate().filter_map(|(number, part)| Some((number, part.recognised?)));
        all.find(|(_, known)| known.identity.key == key)
    }

    /// Returns for each identity in a request the part that stands for it. `None`: the task is new.
    pub(crate) fn find_children(&self, request: &AddTasks<'a>) -> Vec<Option<usize>> {
        let (Some(all), Some(adder)) = (&request.recognition, request.parent) else { return Vec::new() };
        let scope = Some((adder.number as usize, all.run));
        let mut found: Vec<Option<usize>> = Vec::new();
        for (place, task) in (0_u32..).zip(&all.tasks) {
            let with_key = self.recognise(task.key).map(|(number, _)| number);
            // Those of this request come first, and then the one with the key.
            let rank = |(number, part): (usize, &Part<'_>)| {
                let known = part.recognised.filter(|known| known.identity.content == task.content)?;
                let is_free = known.attempt != all.attempt;
                let is_left = part.scope == scope && part.child.is_none() && !found.contains(&Some(number));
                let is_own = known.belongs_to(request, all);
                let has_name = part.new.as_ref().is_some_and(|new| !new.name.is_empty());
                let is_open = is_free && (!known.is_older_than(all) || has_name || self.has_recorded(request));
                let order = (is_free, !is_own, !is_own && with_key != Some(number));
                (is_left && (is_own || is_open)).then_some((order, known.attempt, known.request, number))
            };
            let equal = self.parts.iter().enumerate().filter_map(rank).min().map(|(.., number)| number);
            found.push(if all.unnumbered.contains(&place) { equal } else { with_key });
        }
        found
    }

    pub(crate) fn has_recorded(&self, request: &AddTasks<'a>) -> bool {
        self.requests.get(&request.key) == Some(&request.body)
    }

    /// Returns the only task with this name, or else the one in the innermost scope around `scope`.
    fn find(&self, name: &'a str, scope: Scope) -> Option<usize> {
        let all: Vec<usize> = named(&self.parts, name).collect();
        if let [only] = all[..] {
            return Some(only);
        }
        let around = |scope: &Scope| scope.map(|(adder, _)| self.parts[adder].scope);
        let mut scopes = std::iter::successors(Some(scope), around).take(SCOPES_MAX + 1);
        scopes.find_map(|scope| all.iter().copied().find(|number| self.parts[*number].scope == scope))
    }

    /// Returns the tasks of a request that the batch lacks.
    pub(crate) fn new_parts(&self, request: &AddTasks<'a>, scope: Scope) -> Result<Vec<Part<'a>>, Rejection> {
        let recognition = request.recognition.as_ref();
        let found = self.find_children(request);
        // A child batch keeps the callback tasks of its first request.
        let is_extension = recognition.is_some() && !self.requests.is_empty();
        let mut parts: Vec<Part<'a>> = Vec::new();
        for (place, new) in (0_u32..).zip(&request.tasks) {
            let recognised =
                recognition.and_then(|all| Some(Recognised::new(*all.tasks.get(place as usize)?, request, all)));
            let is_repeat = found.get(place as usize).is_some_and(Option::is_some);
            if is_repeat || (is_extension && new.when.is_some()) {
                continue;
            }
            let in_request = |name: &str| named(&parts, name).next().map(|place| self.parts.len() + place);
            let find = |name: &str| in_request(name).or_else(|| self.find(name, scope));
            let on = new.depends_on.iter().map(|on| Some((find(on.name)?, on.if_failed)));
            let on = on.collect::<Option<Vec<_>>>().ok_or(Rejection::UnknownDependency { place })?;
            let is_taken = |name: &str| named(&self.parts, name).any(|number| self.parts[number].scope == scope);
            if !new.name.is_empty() && (in_request(new.name).is_some() || is_taken(new.name)) {
                return Err(Rejection::DuplicateName { place });
            }
            parts.push(Part { new: Some(new.clone()), on, scope, recognised, ..Part::default() });
        }
        Ok(parts)
    }
}

/// Returns the places of the parts that have this name and are not superseded.
fn named(parts: &[Part<'_>], name: &str) -> impl Iterator<Item = usize> {
    (0..parts.len()).filter(move |place| {
        let part = &parts[*place];
        part.standing != Standing::Superseded && part.new.as_ref().is_some_and(|new| new.name == name)
    })
}
