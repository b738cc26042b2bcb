//! A batch, and the operations that shards send to each other for batches.

use std::collections::BTreeMap;

use crate::record::{Answer, Call, IfFailed, Name, NewPart, Rejection, Report, State, Task};

/// A batch.
#[derive(Clone)]
pub(crate) struct Batch {
    pub(crate) tenant: Name,
    pub(crate) sealed: bool,
    pub(crate) cancelled: bool,
    pub(crate) died: bool,
    pub(crate) requests: Vec<u64>,
    pub(crate) parts: Vec<Part>,
    pub(crate) residence: Residence,
    pub(crate) created_in: u64,
    pub(crate) updated_at: u64,
    /// Reports that wait until the dormant batch wakes.
    pub(crate) parked: Vec<Report>,
    /// The batch of which it is a child, and its number there.
    pub(crate) parent: Option<(u64, u32)>,
    /// The number of batches that contain it.
    pub(crate) depth: u64,
    /// Its last step has reached the limit.
    pub(crate) behind: bool,
    /// The next part that a cancellation must reach.
    pub(crate) cancelling: Option<usize>,
}

/// What a change of a batch sends for the part with this number.
#[derive(Clone, Copy)]
pub(crate) enum Order {
    Create(usize),
    Cancel(usize),
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Residence {
    Resident,
    Dormant,
    Closed { until: u64 },
}

#[derive(Clone)]
pub(crate) struct Part {
    /// `None`: the part stands for the batch `child`.
    pub(crate) new: Option<NewPart>,
    pub(crate) child: Option<u64>,
    pub(crate) on: Vec<(usize, IfFailed)>,
    pub(crate) at: PartState,
    /// The task, once its queue has reported it.
    pub(crate) task: Option<Task>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum PartState {
    Waiting,
    Started,
    /// A live task, or a child batch that has not ended.
    Live,
    Ended(State),
}

/// Operations between shards.
#[derive(Clone, Default)]
pub(crate) struct Exchange {
    /// All operations that were ever sent, by receiver and number, and all that were received, by sender and number.
    pub(crate) sent: BTreeMap<(u16, u64), Call>,
    pub(crate) received: BTreeMap<(u16, u64), Call>,
    /// The last confirmed number by receiver.
    pub(crate) confirmed: BTreeMap<u16, u64>,
}

pub(crate) fn last(exchange: &BTreeMap<(u16, u64), Call>, shard: u16) -> u64 {
    exchange.range((shard, 0)..=(shard, u64::MAX)).next_back().map_or(0, |((_, number), _)| *number)
}

impl Exchange {
    pub(crate) fn send(&mut self, to: u16, call: Call) {
        self.sent.insert((to, last(&self.sent, to) + 1), call);
    }

    pub(crate) fn confirm(&mut self, by: u16, last: u64) -> Answer {
        let confirmed = self.confirmed.entry(by).or_default();
        *confirmed = last.max(*confirmed);
        Answer::Done
    }
}

impl Part {
    fn when(&self) -> Option<u8> {
        self.new.as_ref()?.when
    }

    pub(crate) fn counts(&self) -> bool {
        self.when().is_none()
    }

    pub(crate) fn after_all(&self) -> Option<IfFailed> {
        self.new.as_ref()?.after_all
    }

    pub(crate) fn runs(&self) -> bool {
        matches!(self.at, PartState::Started | PartState::Live)
    }

    pub(crate) fn has_completed(&self) -> bool {
        self.at == PartState::Ended(State::Completed)
    }

    fn has_failed(&self) -> bool {
        matches!(self.at, PartState::Ended(_)) && !self.has_completed()
    }

    /// Whether it is a task that was created, or a child batch.
    pub(crate) fn exists(&self) -> bool {
        self.task.is_some() || self.child.is_some()
    }
}

impl Batch {
    pub(crate) fn new(tenant: Name, created_in: u64) -> Batch {
        Batch {
            tenant,
            sealed: false,
            cancelled: false,
            died: false,
            requests: Vec::new(),
            parts: Vec::new(),
            residence: Residence::Resident,
            created_in,
            updated_at: 0,
            parked: Vec::new(),
            parent: None,
            depth: 0,
            behind: false,
            cancelling: None,
        }
    }

    pub(crate) fn counted(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(|part| part.counts())
    }

    pub(crate) fn tasks(&self) -> u64 {
        self.counted().count() as u64
    }

    pub(crate) fn parts(&self) -> u64 {
        self.parts.len() as u64
    }

    pub(crate) fn bytes(&self) -> u64 {
        let waiting = self.parts.iter().filter(|part| part.at == PartState::Waiting);
        waiting.flat_map(|part| &part.new).map(|new| new.bytes).sum()
    }

    pub(crate) fn has_waiting_task(&self) -> bool {
        self.counted().any(|part| part.at == PartState::Waiting)
    }

    pub(crate) fn is_idle(&self) -> bool {
        !self.behind && self.parts.iter().all(|part| part.at != PartState::Started) && !self.counted().any(Part::runs)
    }

    pub(crate) fn can_close(&self) -> bool {
        let is_done = |part: &Part| part.has_completed() || !part.exists();
        self.sealed && self.is_idle() && !self.has_waiting_task() && self.counted().all(is_done)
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

    fn find(&self, name: Name) -> Option<usize> {
        self.parts.iter().position(|part| part.new.as_ref().is_some_and(|new| new.name == Some(name)))
    }

    /// Adds new tasks. After an error, the caller drops the batch.
    pub(crate) fn add(&mut self, tasks: &[NewPart]) -> Result<(), Rejection> {
        for (place, new) in (0..).zip(tasks) {
            let on = new.depends_on.iter().map(|(name, if_failed)| Some((self.find(*name)?, *if_failed)));
            let on = on.collect::<Option<_>>().ok_or(Rejection::UnknownDependency { place })?;
            if new.name.is_some_and(|name| self.find(name).is_some()) {
                return Err(Rejection::DuplicateName { place });
            }
            self.parts.push(Part { new: Some(new.clone()), child: None, on, at: PartState::Waiting, task: None });
        }
        Ok(())
    }

    fn follows_all(&self, part: &Part) -> bool {
        part.after_all().is_some() || part.on.iter().any(|(on, _)| self.follows_all(&self.parts[*on]))
    }

    /// Returns the state that a waiting task must enter now.
    fn verdict(&self, part: &Part) -> Option<PartState> {
        let named = || part.on.iter().map(|(on, if_failed)| (&self.parts[*on], *if_failed));
        let awaited = || self.counted().filter(|other| !self.follows_all(other));
        let of_all = part.after_all().into_iter().flat_map(|if_failed| awaited().map(move |other| (other, if_failed)));
        if named().chain(of_all).any(|(other, if_failed)| other.has_failed() && if_failed == IfFailed::Cancel) {
            return Some(PartState::Ended(State::Cancelled));
        }
        let are_named_over = named()
            .all(|(other, if_failed)| other.has_completed() || (other.has_failed() && if_failed == IfFailed::Run));
        let are_all_over = match part.after_all() {
            None => true,
            Some(IfFailed::Run) => self.sealed && !awaited().any(Part::runs),
            Some(_) => self.sealed && awaited().all(Part::has_completed),
        };
        (are_named_over && are_all_over).then_some(PartState::Started)
    }

    /// Starts or cancels a waiting task if it is due. Returns whether it was.
    pub(crate) fn decide(&mut self, number: usize, orders: &mut Vec<Order>) -> bool {
        let part = &self.parts[number];
        let Some(at) = self.verdict(part).filter(|_| part.at == PartState::Waiting && part.counts()) else {
            return false;
        };
        self.parts[number].at = at;
        orders.extend((at == PartState::Started).then_some(Order::Create(number)));
        true
    }

    /// Continues a cancellation, or decides on tasks, up to `most` times.
    pub(crate) fn step(&mut self, most: u64, has_adopted: bool, orders: &mut Vec<Order>) {
        self.behind = (0..most).all(|_| {
            if let Some(number) = self.cancelling {
                self.cancel_part(number, has_adopted, orders);
                self.cancelling = Some(number + 1).filter(|next| *next < self.parts.len());
                return true;
            }
            let mut numbers: Vec<usize> = (0..self.parts.len()).collect();
            numbers.sort_by_key(|number| self.parts[*number].after_all().is_some());
            numbers.into_iter().any(|number| self.decide(number, orders))
        });
    }

    fn cancel_part(&mut self, number: usize, has_adopted: bool, orders: &mut Vec<Order>) {
        let part = &mut self.parts[number];
        match part.at {
            _ if !part.counts() => {}
            PartState::Waiting => part.at = PartState::Ended(State::Cancelled),
            PartState::Live => orders.push(Order::Cancel(number)),
            PartState::Ended(_) if has_adopted && part.has_failed() && part.exists() => {
                orders.push(Order::Cancel(number))
            }
            PartState::Started | PartState::Ended(_) => {}
        }
    }

    /// Starts the callback tasks that are due.
    pub(crate) fn call_back(&mut self, has_adopted: bool, orders: &mut Vec<Order>) {
        for number in 0..self.parts.len() {
            let is_due = match self.parts[number].when() {
                None => false,
                Some(0) => self.ending().is_some(),
                Some(1) if has_adopted => self.ending() == Some(State::Completed),
                Some(1) => self.sealed && self.counted().all(Part::has_completed),
                Some(_) => self.died,
            };
            if is_due && self.parts[number].at == PartState::Waiting {
                self.parts[number].at = PartState::Started;
                orders.push(Order::Create(number));
            }
        }
    }
}
