//! Where the home of a batch keeps it: in memory, dormant or closed. The limits count the batches in memory.

use queue::batches::{AddTasks, BatchId, BatchLimit, BatchLimits, Report};
use queue::{Rejection, State};

use super::state::Model;
use super::state::batch::{Batch, Closing, Edition, Residence};
use super::state::exchange::reported;
use super::state::part::{Part, PartState};

/// Time between two pages of a closed batch that leave memory, in ms.
const PAGE_INTERVAL: u64 = 10;

impl<'a> Model<'a> {
    /// Moves idle batches and a page of a closed one out of memory, and deletes closed ones whose time is over.
    pub(super) fn tidy_batches(&mut self) {
        if self.edition == Edition::V0_3 {
            return;
        }
        let limits = self.batch_limits;
        let now = self.schedule;
        let longer = self.window_of_batches().saturating_sub(limits.kept_for.0);
        let is_over = |until: u64| until.saturating_add(longer) <= now;
        self.batches.retain(|_, batch| !matches!(batch.residence, Residence::Closed { until } if is_over(until)));
        for batch in self.batches.values_mut().filter(|batch| batch.residence == Residence::Resident) {
            if batch.is_idle() && batch.updated_at + limits.idle_for.0 <= now && is_small(batch, &limits) {
                batch.residence = Residence::Dormant;
            }
        }
        let due = self.closing.first_entry().filter(|first| first.get().moved_at + PAGE_INTERVAL <= now);
        if let Some((arrival, closing)) = due.map(|first| first.remove_entry()) {
            self.move_last_page(arrival, closing.pages);
        }
    }

    pub(super) fn adopt(&mut self) {
        if self.edition == Edition::V0_3 {
            self.edition = Edition::V0_4;
            for id in self.batches.keys().copied().collect::<Vec<_>>() {
                self.batches.entry(id).and_modify(|batch| batch.created_in = self.index);
                self.close_if_final(id);
            }
        }
    }

    pub(super) fn adopt_reruns(&mut self) {
        self.adopt();
        self.edition = Edition::V0_5;
    }

    /// Stores a new or dormant batch as resident.
    pub(super) fn enter_memory(&mut self, batch: Batch<'a>) {
        self.arrivals += 1;
        self.batches.insert(batch.id, Batch { residence: Residence::Resident, arrival: self.arrivals, ..batch });
    }

    pub(super) fn close_if_final(&mut self, id: BatchId) {
        let batch = &self.batches[&id];
        let is_done = |part: &Part<'_>| part.has_completed() || (part.has_ended() && !part.exists());
        let is_final = match self.edition {
            Edition::V0_3 => false,
            Edition::V0_4 => batch.sealed && batch.counted().all(is_done),
            Edition::V0_5 => batch.is_settled() && !self.is_needed(batch),
        };
        if is_final && batch.is_idle() {
            self.close(id);
        }
    }

    /// Whether a callback task or a batch around it may need its results. A small batch always waits for its parent.
    fn is_needed(&self, batch: &Batch<'a>) -> bool {
        let can_read = |part: &Part<'_>| match part.at {
            PartState::Ended(State::Failed | State::Dead) => part.exists() && !batch.waives_callbacks,
            at => at == PartState::Live,
        };
        batch.parts.iter().any(|part| part.is_callback() && can_read(part))
            || (is_small(batch, &self.batch_limits) && self.parent_of(batch).is_some())
            || self.has_outer_reader(batch)
    }

    /// Returns the parent of a batch unless it is closed, and the number of the batch there.
    fn parent_of(&self, batch: &Batch<'a>) -> Option<(&Batch<'a>, usize)> {
        let (id, number) = batch.parent?;
        let parent = self.batches.get(&id).filter(|parent| !matches!(parent.residence, Residence::Closed { .. }))?;
        Some((parent, number as usize))
    }

    /// Whether a batch around `batch` has a task that reads all results, or can still receive one.
    fn has_outer_reader(&self, batch: &Batch<'a>) -> bool {
        let Some((parent, number)) = self.parent_of(batch) else { return false };
        let scope = parent.parts.get(number).and_then(|part| part.scope);
        parent.residence == Residence::Dormant
            || !parent.sealed
            || scope.is_some_and(|(adder, _)| !parent.parts[adder].has_completed())
            || parent.parts.iter().any(|part| part.is_callback() || part.after_all().is_some())
            || self.has_outer_reader(parent)
    }

    fn close(&mut self, id: BatchId) {
        let kept_for = self.batch_limits.kept_for.0;
        if self.slice_of_batches <= self.schedule {
            self.slice_of_batches = self.schedule + kept_for / 7;
        }
        let batch = self.batches.get_mut(&id).expect("the batch exists");
        batch.residence = Residence::Closed { until: self.slice_of_batches + kept_for };
        let latest = self.closed_creations.entry(group_of(id)).or_default();
        *latest = batch.created_in.max(*latest);
        // A failed child batch expires by itself.
        let child =
            |part: &Part<'_>| part.child.filter(|_| batch.cancelled || part.at != PartState::Ended(State::Failed));
        let pages = batch.parts.chunks(self.batch_limits.step.max(1));
        let pages: Vec<Vec<BatchId>> = pages.map(|page| page.iter().filter_map(child).collect()).collect();
        let arrival = batch.arrival;
        self.move_last_page(arrival, pages);
    }

    fn move_last_page(&mut self, arrival: u64, mut pages: Vec<Vec<BatchId>>) {
        let children = pages.pop().filter(|_| self.edition == Edition::V0_5).unwrap_or_default();
        for id in children.into_iter().rev() {
            self.exchange.send(reported(Report { id, number: Report::OF_PARENT, ..Report::default() }));
        }
        if !pages.is_empty() {
            self.closing.insert(arrival, Closing { pages, moved_at: self.schedule });
        }
    }

    /// Checks that a new batch does not repeat a closed one.
    pub(super) fn check_absent(&self, request: &AddTasks<'a>) -> Result<(), Rejection> {
        let may_have_closed = self.closed_creations.get(&group_of(request.id)) > Some(&request.absent_at.0);
        if may_have_closed { Err(Rejection::RecordChanged) } else { Ok(()) }
    }

    /// Checks the limits for a resident or new batch that receives `parts`.
    pub(super) fn check_batch_limits(&self, batch: &Batch<'a>, parts: &[Part<'a>]) -> Result<(), Rejection> {
        let limits = self.batch_limits;
        let count = |is_it: fn(&Part<'_>) -> bool| batch.parts.iter().chain(parts).filter(|part| is_it(part)).count();
        let bytes: usize = parts.iter().flat_map(|part| &part.new).map(|new| new.bytes()).sum();
        let is_new = batch.requests.is_empty();
        let of_tenant = || self.residents_of(batch.tenant);
        let tenant_tasks = of_tenant().map(|batch| batch.parts.len()).sum::<usize>() + parts.len();
        let [of_batch, tenant_bytes] = self.byte_limits(batch, bytes);
        self.first_reached(&[
            (count(|part| !part.is_callback()) > limits.tasks, BatchLimit::Tasks),
            of_batch,
            (count(|part| part.after_all().is_some()) > limits.after_all, BatchLimit::AfterAll),
            (is_new && of_tenant().count() >= limits.tenant_batches, BatchLimit::TenantBatches),
            (!parts.is_empty() && tenant_tasks > limits.tenant_tasks, BatchLimit::TenantTasks),
            tenant_bytes,
        ])
    }

    /// Checks the limits for further definitions of this size.
    pub(super) fn check_batch_bytes(&self, batch: &Batch<'a>, bytes: usize) -> Result<(), Rejection> {
        self.first_reached(&self.byte_limits(batch, bytes))
    }

    fn byte_limits(&self, batch: &Batch<'a>, bytes: usize) -> [(bool, BatchLimit); 2] {
        let used: usize = self.residents_of(batch.tenant).map(|batch| batch.bytes() + batch.held_bytes()).sum();
        [
            (batch.bytes() + bytes > self.batch_limits.bytes, BatchLimit::Bytes),
            (bytes > 0 && used + bytes > self.batch_limits.tenant_bytes, BatchLimit::TenantBytes),
        ]
    }

    fn first_reached(&self, limits: &[(bool, BatchLimit)]) -> Result<(), Rejection> {
        match limits.iter().find(|(is_reached, _)| *is_reached && self.edition > Edition::V0_3) {
            Some((_, limit)) => Err(Rejection::BatchLimit(*limit)),
            None => Ok(()),
        }
    }

    fn residents_of(&self, tenant: &'a str) -> impl Iterator<Item = &Batch<'a>> {
        self.batches.values().filter(move |batch| batch.residence == Residence::Resident && batch.tenant == tenant)
    }

    pub(super) fn wake_batch(&mut self, id: BatchId, updated_at: u64) -> Result<(), Rejection> {
        let is_it = |batch: &&Batch<'_>| batch.residence == Residence::Dormant && batch.updated_at == updated_at;
        let mut batch = self.batches.get(&id).filter(is_it).ok_or(Rejection::RecordChanged)?.clone();
        batch.updated_at = self.schedule;
        let parked = std::mem::take(&mut batch.parked);
        self.enter_memory(batch);
        parked.iter().for_each(|report| self.hear(report));
        Ok(())
    }

    /// `has_record`: the operation carries the record, which a dormant batch needs.
    pub(super) fn expire_batch(&mut self, id: BatchId, updated_at: u64, has_record: bool) -> Result<(), Rejection> {
        let batch = self.batches.get(&id).ok_or(Rejection::RecordChanged)?.clone();
        let is_old = self.edition > Edition::V0_3 && updated_at + self.batch_limits.kept_for.0 <= self.schedule;
        let is_dormant = batch.residence == Residence::Dormant;
        let is_at_hand = batch.residence == Residence::Resident || (is_dormant && has_record);
        let is_unchanged = batch.updated_at == updated_at && batch.is_idle() && batch.parked.is_empty();
        let is_free = self.edition < Edition::V0_5 || self.parent_of(&batch).is_none();
        if !(is_old && is_at_hand && is_unchanged && is_free) {
            return Err(Rejection::RecordChanged);
        }
        let closes = batch.sealed && !batch.has_waiting_task();
        if is_dormant {
            self.enter_memory(batch);
        }
        if closes {
            self.close(id);
        } else {
            self.change_batch(id, Batch::cancel);
        }
        Ok(())
    }
}

/// Whether the batch can become dormant.
fn is_small(batch: &Batch<'_>, limits: &BatchLimits) -> bool {
    batch.bytes() <= limits.dormant_bytes && batch.tasks() <= limits.dormant_tasks
}

/// Returns the key of a batch in [`Model::closed_creations`].
fn group_of(id: BatchId) -> u8 {
    id[2]
}
