//! What a batch stores beside its parts.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Index, ScheduleTime};

use crate::features::batches::counters::Run;
use crate::features::batches::part::Request;
use crate::types::batches::{BatchId, Description};
use crate::types::id::TaskId;

/// What a batch stores beside its parts. Its size does not depend on their number.
pub(super) struct Header {
    pub(super) id: BatchId,
    pub(super) tenant: Arc<str>,
    pub(super) is_sealed: bool,
    pub(super) is_cancelled: bool,
    /// A task has failed or was dead.
    pub(super) has_died: bool,
    /// The request that created the batch, and the last ones that added tasks under the rules of version 0.3.
    pub(super) requests: VecDeque<Request>,
    pub(super) created_at: ScheduleTime,
    pub(super) updated_at: ScheduleTime,
    /// The entry that created it, or that adopted it. 0 under the rules of version 0.3.
    pub(super) created_in: Index,
    pub(super) details: Details,
}

/// The fields of a header that version 0.3 does not have.
#[derive(Default)]
pub(super) struct Details {
    pub(super) description: Description,
    /// The batches that contain it, the outermost first.
    pub(super) ancestors: Vec<BatchId>,
    /// Its number among the parts of the last of them.
    pub(super) number: u32,
    /// The last step has reached its limit, so that a later entry must continue.
    pub(super) is_behind: bool,
    /// The first part that a cancellation has not reached yet.
    pub(super) cancelling: Option<u32>,
    pub(super) paging: Option<Paging>,
    /// It has changed under the rules of version 0.5. Only then do its rows have the fields of that version.
    pub(super) is_current: bool,
    /// The number of requests that have extended this child batch.
    pub(super) run: Run,
    /// A request has cancelled it since the last change of a callback task, so failed ones do not keep it from closing.
    pub(super) waives_callbacks: bool,
    pub(super) ended_at: Option<ScheduleTime>,
    /// The task that has added this child batch.
    pub(super) added_by: Option<TaskId>,
    /// See [`crate::batches::AddTasks::keeps_runs`].
    pub(super) keeps_runs: bool,
}

/// Where a closed batch stores the parts that are still in memory.
#[derive(Clone, Copy)]
pub(super) struct Paging {
    pub(super) slice: u32,
    /// The number of parts in a page.
    pub(super) page_len: usize,
}

impl Header {
    pub(super) fn new(id: BatchId, tenant: &str, now: ScheduleTime) -> Header {
        Header {
            id,
            tenant: tenant.into(),
            is_sealed: false,
            is_cancelled: false,
            has_died: false,
            requests: VecDeque::new(),
            created_at: now,
            updated_at: now,
            created_in: Index(0),
            details: Details::default(),
        }
    }

    /// Returns whether the batch follows the rules of version 0.3.
    pub(super) fn is_legacy(&self) -> bool {
        self.created_in == Index(0)
    }
}
