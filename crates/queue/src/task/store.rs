//! The tasks of a shard, and what their transitions depend on.

use std::sync::Arc;

use base::limits::{DUE_PER_ENTRY, PAGED_DUE_PER_ENTRY};
use base::machine::{EntryInfo, ShardInfo};
use base::{Index, Millis, ScheduleTime, Stamps, Term};

use crate::format::events::EventBuffer;
use crate::state::bindings::KeyBindings;
use crate::state::changes::RecentChanges;
use crate::state::deadlines::delay_clocks;
use crate::state::ended::EndedTasks;
use crate::state::ids::TaskIds;
use crate::state::live::LiveTasks;
use crate::state::packed::Field;
use crate::state::paging::Paging;
use crate::state::payloads::PayloadCache;
use crate::state::saves::PendingRows;
use crate::state::sessions::Sessions;
use crate::state::spread::QueueParts;
use crate::state::task::{Due, Slot, Stage, Task, estimate};
use crate::task::context::EffectBuffer;
use crate::types::admission::Footprint;
use crate::types::edition::Edition;
use crate::types::history::Terms;
use crate::types::id::{TaskId, TaskKey};
use crate::types::op::Originator;
use crate::types::policy::Policy;
use crate::types::queue_policy::QueuePolicy;
use crate::types::task::TaskView;

/// The live and ended tasks of a shard. The fields are private to `task`: other layers read them through the methods
/// below, and change them only through transitions.
pub(crate) struct TaskStore {
    // The replicated state.
    pub(super) ids: TaskIds,
    /// The clocks of the last entry, forced to be non-decreasing.
    pub(super) clocks: Stamps,
    pub(super) policy: Policy,
    pub(super) terms: Terms,
    pub(super) tasks: LiveTasks,
    pub(super) ended: EndedTasks,
    pub(super) bindings: KeyBindings,
    pub(super) sessions: Sessions,
    pub(super) parts: QueueParts,
    /// The key of the first task that a producer session has created. No release before 0.4 has one.
    pub(super) first_session_task: Option<u64>,
    /// Whether histories name the instances of workers.
    pub(super) records_instances: bool,
    /// See [`crate::Op::OfferSigningKey`].
    pub(super) signing_key: Option<[u8; 32]>,
    /// See [`crate::Op::Conserve`].
    pub(super) is_conserving: bool,
    /// See [`crate::Op::AllowPaging`].
    pub(super) paging_head: Option<u32>,
    pub(super) edition: Edition,
    /// The entry with [`crate::Op::AdoptRules`], if the data before it comes from version 0.4 or earlier.
    pub(super) from_0_4_before: Option<Index>,
    /// See [`crate::Op::DoubtTime`].
    pub(super) time_doubt: Millis,
    /// Maximum number of delays and leases that end at the start of an entry.
    due_per_entry: usize,

    // The entry that is being applied.
    pub(super) entry: EntryInfo,
    /// The originator of the operation being applied.
    pub(super) originator: Originator,
    pub(super) counts: EntryCounts,
    pub(super) events: EventBuffer,
    pub(super) effects: EffectBuffer,

    // What each replica keeps on its own.
    /// The file of this replica was last written by version 0.4 or earlier, before this version has opened it.
    pub(super) was_converted_from_0_4: bool,
    pub(super) saves: PendingRows,
    /// What the changes for one save may need.
    pub(super) save_max: Footprint,
    pub(super) cache: PayloadCache,
    pub(super) paging: Paging,
    /// The recently changed tasks, by key.
    pub(super) changes: RecentChanges,
    /// The recently changed queues, by number. The release of held tasks relies on every change being here.
    pub(super) queue_changes: RecentChanges,
}

/// What the current entry has done so far.
#[derive(Default)]
pub(super) struct EntryCounts {
    pub(super) creations: u16,
    pub(super) grants: u32,
    /// The number of expired tasks that claims have ended.
    pub(super) expiries: usize,
    /// The number of suspects that claims have delayed.
    pub(super) delays: usize,
}

impl TaskStore {
    /// Creates a shard without tasks.
    pub(crate) fn new(info: ShardInfo) -> TaskStore {
        TaskStore {
            ids: TaskIds { shard: info.shard, epochs: vec![(0, info.incarnation.0)] },
            clocks: Stamps::default(),
            policy: Policy::default(),
            terms: Terms::default(),
            tasks: LiveTasks::new(1),
            ended: EndedTasks::default(),
            bindings: KeyBindings::default(),
            sessions: Sessions::default(),
            parts: QueueParts::default(),
            first_session_task: None,
            records_instances: false,
            signing_key: None,
            is_conserving: false,
            paging_head: None,
            edition: Edition::V5,
            from_0_4_before: None,
            was_converted_from_0_4: false,
            time_doubt: Millis(0),
            due_per_entry: DUE_PER_ENTRY,
            entry: EntryInfo { term: Term(0), index: Index(0), stamps: Stamps::default(), seed: [0; 16] },
            originator: Originator::SYSTEM,
            counts: EntryCounts::default(),
            events: EventBuffer::default(),
            effects: EffectBuffer::default(),
            saves: PendingRows::default(),
            save_max: Footprint { memory: u64::MAX, disk: u64::MAX },
            cache: PayloadCache::default(),
            paging: Paging { bytes_max: u64::MAX, ..Paging::default() },
            changes: RecentChanges::default(),
            queue_changes: RecentChanges::default(),
        }
    }

    /// Replaces the cluster-wide settings.
    pub(crate) fn configure(&mut self, policy: Policy) {
        self.policy = policy;
        if self.edition >= Edition::V6 {
            self.fit_slices_to_settings();
        }
    }

    /// See [`crate::Op::OfferSigningKey`].
    pub(crate) fn offer_signing_key(&mut self, key: [u8; 32]) {
        self.signing_key.get_or_insert(key);
    }

    pub(crate) fn signing_key(&self) -> Option<[u8; 32]> {
        self.signing_key
    }

    pub(crate) fn edition(&self) -> Edition {
        self.edition
    }

    /// See [`base::machine::StateMachine::digest`].
    pub(crate) fn digest(&self) -> Option<u64> {
        (self.edition >= Edition::V6).then_some(self.events.digest)
    }

    pub(crate) fn limit_due(&mut self, due_per_entry: usize) {
        self.due_per_entry = due_per_entry;
    }

    /// Returns the number of deadlines that an entry handles.
    pub(super) fn due_limit(&self) -> usize {
        if self.paging_head.is_some() { self.due_per_entry.min(PAGED_DUE_PER_ENTRY) } else { self.due_per_entry }
    }

    pub(crate) fn limit_payload_memory(&mut self, bytes_max: u64) {
        self.cache.bytes_max = bytes_max;
    }

    /// Returns the size of the payloads of live tasks in memory, in bytes.
    pub(crate) fn cached_payload_bytes(&self) -> u64 {
        self.cache.bytes
    }

    pub(crate) fn limit_resident(&mut self, bytes_max: u64) {
        self.paging.bytes_max = bytes_max;
    }

    pub(crate) fn limit_saves(&mut self, save_max: Footprint) {
        self.save_max = save_max;
    }

    pub(crate) fn conserve(&mut self, begins: bool) {
        self.is_conserving = begins;
        // The limit of the tasks in memory has changed, and a server that refuses tasks may save nothing.
        self.paging.has_saved = true;
    }

    pub(crate) fn is_conserving(&self) -> bool {
        self.is_conserving
    }

    pub(crate) fn bindings(&self) -> &KeyBindings {
        &self.bindings
    }

    pub(crate) fn ids(&self) -> &TaskIds {
        &self.ids
    }

    pub(crate) fn clocks(&self) -> Stamps {
        self.clocks
    }

    pub(crate) fn policy(&self) -> &Policy {
        &self.policy
    }

    pub(crate) fn terms(&self) -> &Terms {
        &self.terms
    }

    pub(crate) fn tasks(&self) -> &LiveTasks {
        &self.tasks
    }

    pub(crate) fn parts(&self) -> &QueueParts {
        &self.parts
    }

    pub(crate) fn ended(&self) -> &EndedTasks {
        &self.ended
    }

    pub(crate) fn entry(&self) -> &EntryInfo {
        &self.entry
    }

    pub(crate) fn changes(&self) -> &RecentChanges {
        &self.changes
    }

    pub(crate) fn queue_changes(&self) -> &RecentChanges {
        &self.queue_changes
    }

    /// Returns the id of the task `key`.
    pub(crate) fn id(&self, key: u64) -> TaskId {
        self.ids.id(key)
    }

    /// Returns the slot of a live task of this tenant. Does not distinguish tasks of other tenants from unknown ones.
    pub(crate) fn live(&self, tenant: &str, task: TaskKey) -> Option<Slot> {
        let slot = self.tasks.find(task.0)?;
        let queue = &self.tasks.queues[self.tasks.get(slot).queue as usize];
        (*queue.tenant == *tenant).then_some(slot)
    }

    /// Returns the visible properties of a live task.
    pub(crate) fn view(&self, task: &Task) -> TaskView {
        let queue = &self.tasks.queues[task.queue as usize];
        let lease = task.lease();
        let text = |field| task.text(field).map(Box::from).unwrap_or_default();
        TaskView {
            id: self.id(task.key),
            tenant: queue.tenant.clone(),
            command: queue.command.clone(),
            payload: task.payload.clone(),
            priority: task.priority,
            state: task.state(),
            worker: lease.map(|lease| lease.worker.clone()),
            instance: None,
            lease_until: lease.map(|lease| lease.until),
            attempts: task.attempts,
            max_attempts: task.max_attempts,
            error: text(Field::LastError),
            run_at: match task.stage {
                Stage::Delayed(due) => Some(self.estimate(due)),
                _ => None,
            },
            created_at: task.created_at,
            updated_at: task.updated_at,
            finished_at: None,
            ended_at: None,
            result: None,
            webhook: text(Field::Webhook),
            idempotency_key: text(Field::IdempotencyKey),
            cancel_requested: task.cancel_requested,
            options: task.options(),
            history: Vec::new(),
        }
    }

    /// Estimates a due time on the schedule clock, for display.
    pub(crate) fn estimate(&self, due: Due) -> ScheduleTime {
        estimate(due, self.delay_clocks())
    }

    /// Returns the clocks on which delayed tasks wait.
    pub(crate) fn delay_clocks(&self) -> Stamps {
        delay_clocks(self.clocks, self.tasks.due.outages)
    }

    /// Returns the end of a delay that begins now.
    pub(crate) fn due_after(&self, delay: Millis) -> Due {
        Due::Lease(self.delay_clocks().lease + delay)
    }

    /// Truncates an error text to its limit at a character boundary.
    pub(crate) fn truncate_error<'a>(&self, text: &'a str) -> &'a str {
        &text[..text.floor_char_boundary(self.policy.error_bytes_max)]
    }

    /// Returns the policy of a queue, if it has one of its own.
    pub(crate) fn queue_policy(&self, queue: u32) -> Option<&Arc<QueuePolicy>> {
        self.tasks.queue(queue).limiter.as_ref().map(|limiter| &limiter.view.policy)
    }

    /// Returns how long an idempotency key of a queue remains bound, if the queue has a window of its own.
    pub(crate) fn own_window(&self, queue: u32) -> Option<Millis> {
        self.queue_policy(queue)?.idempotency_window
    }
}
