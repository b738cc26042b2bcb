//! Callbacks: the results of ended tasks that a server must send to the tasks' webhooks.
//!
//! The entry that ends a task with a webhook also records its callback. The leader of the shard sends it. It records
//! the outcome of each try as an operation, so that a new leader continues where the previous one stopped. A callback
//! leaves the state when it was delivered, when a client deletes it or its task, or when further callbacks have failed
//! since.
//!
//! A callback that waits outlives the retention time of its task: it holds the task's slice until the leader has copied
//! the result into it ([`CallbackOp::Keep`]).
//!
//! In old logs, a shard records no callbacks before [`CallbackOp::Begin`], and deletes them with their slices before
//! [`CallbackOp::Adopt`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::machine::NextDue;
use base::rows::{Changes, RowSource, Unreadable};
use base::{LeaseTime, Stamps};

use crate::features::access::TaskRecords;
use crate::features::feature::Feature;
use crate::format::callbacks;
use crate::format::fields::put_or_delete;
use crate::format::shard_row::ShardRow;
use crate::format::tables::CALLBACKS;
use crate::rules::annotate::Annotation;
use crate::state::ids::TaskIds;
use crate::task::context::Context;
use crate::types::callbacks::{
    CALLBACKS_MAX, Callback, CallbackEnd, CallbackId, CallbackOp, CallbackPage, CallbacksOf, FAILED_KEPT_FOR,
    FAILED_MAX, Resend, ending_of,
};
use crate::types::history::{HistoryKind, REASON_BYTES_MAX};
use crate::types::id::TaskKey;
use crate::types::options::TaskMetadata;
use crate::types::outcome::Outcome;
use crate::types::rejection::Rejection;
use crate::types::signal::Signal;
use crate::types::task::TaskView;

/// Maximum number of callbacks that a query examines.
const SCANNED_MAX: usize = 2_000;

/// The error of a callback that has no room.
const TOO_MANY: &str = "too many callbacks are waiting";

/// No id is lower.
const FIRST: CallbackId = CallbackId { task: TaskKey(0), ending: 0 };

/// The callbacks of a shard.
#[derive(Default)]
pub(crate) struct Callbacks {
    /// The next row in the checkpoint. `None`: the shard does not record callbacks yet.
    next_row: Option<u64>,
    /// Whether callbacks outlive the retention time of their tasks.
    has_adopted: bool,
    all: BTreeMap<CallbackId, Callback>,
    /// Waiting callbacks without a record, by the slice of their task.
    holds: BTreeSet<(u32, CallbackId)>,
    /// Failed callbacks with a record, by the time of their deletion.
    expiries: BTreeSet<(LeaseTime, CallbackId)>,
    /// The size of all records.
    kept_bytes: usize,
    /// Failed callbacks by row, which is their order.
    failed: BTreeMap<u64, CallbackId>,
    /// Rows of the checkpoint that are outdated, with their callbacks.
    changed: BTreeMap<u64, CallbackId>,
    /// Rows that the checkpoint contains, or will contain after the save in progress.
    saved: BTreeSet<u64>,
}

impl Callbacks {
    pub(crate) fn count(&self) -> usize {
        self.all.len()
    }

    /// See [`CallbackOp::Adopt`].
    pub(crate) fn adopt(&mut self) {
        self.next_row.get_or_insert(1);
        self.has_adopted = true;
    }

    pub(crate) fn has_adopted(&self) -> bool {
        self.has_adopted
    }

    /// Returns the tenant of each callback, and the size of its texts and its record.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = (&Arc<str>, usize)> {
        let record = |callback: &Callback| callback.record.as_deref().map_or(0, <[u8]>::len);
        self.all.values().map(move |one| (&one.tenant, one.url.len() + one.error.len() + record(one)))
    }

    /// Adds a callback, from a checkpoint or a new one.
    fn insert(&mut self, callback: Callback) {
        let id = callback.id();
        if callback.has_failed {
            self.failed.insert(callback.row, id);
        }
        self.holds.extend(hold_of(&callback));
        self.expiries.extend(expiry_of(&callback));
        self.kept_bytes += callback.record.as_deref().map_or(0, <[u8]>::len);
        self.all.insert(id, callback);
    }

    /// Reverts [`Callbacks::insert`].
    fn take(&mut self, id: CallbackId) -> Option<Callback> {
        let callback = self.all.remove(&id)?;
        self.failed.remove(&callback.row);
        if let Some(hold) = hold_of(&callback) {
            self.holds.remove(&hold);
        }
        if let Some(expiry) = expiry_of(&callback) {
            self.expiries.remove(&expiry);
        }
        self.kept_bytes -= callback.record.as_deref().map_or(0, <[u8]>::len);
        Some(callback)
    }

    /// Changes a callback in its row.
    fn change(&mut self, id: CallbackId, change: impl FnOnce(&mut Callback)) {
        let mut callback = self.take(id).expect("the caller has found it");
        change(&mut callback);
        self.changed.insert(callback.row, id);
        self.insert(callback);
    }

    fn find_waiting(&self, id: CallbackId) -> Result<&Callback, Rejection> {
        self.all.get(&id).filter(|callback| !callback.has_failed).ok_or(Rejection::NoCallback)
    }

    /// Returns the callbacks that still need the record of their task in `slice`.
    pub(crate) fn holding(&self, slice: u32) -> impl Iterator<Item = CallbackId> {
        let holds = self.holds.range((slice, FIRST)..).take_while(move |(of, _)| self.has_adopted && *of == slice);
        holds.map(|(_, id)| *id)
    }

    fn add(&mut self, callback: Callback) {
        self.remove(callback.id());
        self.changed.insert(callback.row, callback.id());
        self.insert(callback);
        if self.failed.len() > FAILED_MAX
            && let Some((_, oldest)) = self.failed.first_key_value()
        {
            self.remove(*oldest);
        }
    }

    fn remove(&mut self, id: CallbackId) -> Option<Callback> {
        let callback = self.take(id)?;
        if self.saved.contains(&callback.row) {
            self.changed.insert(callback.row, id);
        } else {
            self.changed.remove(&callback.row);
        }
        Some(callback)
    }

    fn of_task(&self, task: TaskKey) -> Vec<CallbackId> {
        let all = CallbackId { task, ending: 0 }..=CallbackId { task, ending: u32::MAX };
        self.all.range(all).map(|(id, _)| *id).collect()
    }

    /// Removes the callbacks of a deleted task.
    pub(crate) fn forget(&mut self, task: TaskKey) {
        for id in self.of_task(task) {
            self.remove(id);
        }
    }

    /// Removes the callbacks of the tasks in a dropped slice, except those that have a record of their own.
    pub(crate) fn drop_slice(&mut self, slice: u32) {
        let gone = self.all.values().filter(|callback| callback.slice == Some(slice));
        for id in gone.map(Callback::id).collect::<Vec<_>>() {
            if self.has_adopted && self.all[&id].record.is_some() {
                self.change(id, |callback| callback.slice = None);
            } else {
                self.remove(id);
            }
        }
    }

    /// Sets the slice with the record of a task in its callbacks.
    fn move_task(&mut self, task: TaskKey, slice: Option<u32>) {
        for id in self.of_task(task) {
            self.change(id, |callback| callback.slice = slice);
        }
    }

    fn waiting(&self) -> usize {
        self.all.len() - self.failed.len()
    }

    /// Records the callback of a task that has just ended.
    pub(crate) fn on_ended(&mut self, view: &TaskView, slice: u32, ctx: &mut Context<'_>) {
        let Some(row) = self.next_row else { return };
        let slice = Some(slice);
        if ending_of(view) > 1 {
            self.move_task(view.id.key, slice);
        }
        if view.webhook.is_empty() {
            return;
        }
        let has_failed = self.waiting() >= CALLBACKS_MAX;
        let callback = Callback {
            task: view.id,
            ending: ending_of(view),
            tenant: view.tenant.clone(),
            command: view.command.clone(),
            url: view.webhook.as_ref().into(),
            ended: ctx.clocks.schedule,
            tries: 0,
            due: ctx.clocks.lease,
            error: if has_failed { TOO_MANY.into() } else { Arc::default() },
            has_failed,
            record: None,
            slice,
            row,
        };
        self.announce(callback, ctx);
    }

    fn announce(&mut self, callback: Callback, ctx: &mut Context<'_>) {
        self.next_row = Some(callback.row + 1);
        ctx.signal(Signal::Callback(callback.clone()));
        self.add(callback);
    }

    /// Prepares a task for a redrive: its callback keeps the record, and its next end gets a number of its own.
    pub(crate) fn before_redrive(&mut self, view: &TaskView, options: &mut TaskMetadata) {
        if self.next_row.is_none() || view.webhook.is_empty() {
            return;
        }
        let id = CallbackId { task: view.id.key, ending: ending_of(view) };
        self.move_task(id.task, None);
        if self.find_waiting(id).is_ok() {
            self.change(id, |callback| callback.record = Some(Callback::record_of(view).into()));
        }
        options.endings = Some(id.ending);
    }

    pub(crate) fn apply(&mut self, op: &CallbackOp<'_>, records: &mut TaskRecords<'_>) -> Result<Outcome, Rejection> {
        match op {
            CallbackOp::Begin => {
                self.next_row.get_or_insert(1);
            }
            CallbackOp::Adopt => self.adopt(),
            CallbackOp::Retry { id, tries, delay, error } => {
                if self.find_waiting(*id)?.tries != *tries {
                    return Err(Rejection::RecordChanged);
                }
                self.change(*id, |callback| {
                    callback.tries = tries + 1;
                    callback.due = records.context().clocks.lease + *delay;
                    callback.error = shortened(error).into();
                });
            }
            CallbackOp::End(end) => self.end_callback(end, records)?,
            CallbackOp::Resend(resend) => self.resend(resend, records)?,
            CallbackOp::Keep { id, record } => {
                if self.find_waiting(*id)?.record.is_none() {
                    self.change(*id, |callback| callback.record = Some((*record).into()));
                }
            }
            CallbackOp::Restart(id) => {
                let known = self.all.get(id).ok_or(Rejection::NoCallback)?.clone();
                let ctx = &mut records.context();
                let (row, due) = (self.next_row.expect("the shard has a callback"), ctx.clocks.lease);
                self.announce(Callback { tries: 0, due, error: Arc::default(), has_failed: false, row, ..known }, ctx);
            }
            CallbackOp::Remove(id) => drop(self.remove(*id).ok_or(Rejection::NoCallback)?),
        }
        Ok(Outcome::Done)
    }

    fn end_callback(&mut self, end: &CallbackEnd<'_>, records: &mut TaskRecords<'_>) -> Result<(), Rejection> {
        let callback = self.find_waiting(end.id)?.clone();
        let is_task_gone =
            self.has_adopted && callback.slice.is_none() && !records.is_live(&callback.tenant, end.id.task);
        records.annotate(&Annotation {
            task: callback.task,
            what: if end.is_delivered { HistoryKind::WebhookDelivered } else { HistoryKind::WebhookFailed },
            reason: shortened(end.reason),
            record: if is_task_gone { &[] } else { end.record },
            ended_at: end.ended_at,
            slice: callback.slice,
        })?;
        if end.is_delivered {
            self.remove(end.id);
        } else {
            let row = self.next_row.expect("the shard has a callback");
            self.next_row = Some(row + 1);
            let error = shortened(end.reason).into();
            let record = callback.record.clone().filter(|_| self.has_adopted);
            let due = if record.is_some() { records.context().clocks.lease + FAILED_KEPT_FOR } else { callback.due };
            // The new row is behind those of earlier failures.
            let tries = callback.tries + 1;
            self.add(Callback { tries, due, error, has_failed: true, record, row, ..callback });
        }
        Ok(())
    }

    fn resend(&mut self, resend: &Resend<'_>, records: &mut TaskRecords<'_>) -> Result<(), Rejection> {
        let Resend { tenant, command, task, ending, url, ended, .. } = *resend;
        if records.is_live(tenant, task) {
            return Err(Rejection::NotEnded);
        }
        let row = self.next_row.filter(|_| !url.is_empty()).ok_or(Rejection::NoCallback)?;
        let slice = Some(records.slice_of(resend).ok_or(Rejection::NotLive)?);
        let ctx = &mut records.context();
        let callback = Callback {
            task: ctx.ids.id(task.0),
            ending,
            tenant: tenant.into(),
            command: command.into(),
            url: url.into(),
            ended,
            tries: 0,
            due: ctx.clocks.lease,
            error: Arc::default(),
            has_failed: false,
            record: None,
            slice,
            row,
        };
        self.announce(callback, ctx);
        Ok(())
    }

    /// Answers a query. `overdue` are the slices whose retention time is over.
    pub(crate) fn page(&self, of: &CallbacksOf, now: LeaseTime, overdue: impl Iterator<Item = u32>) -> CallbackPage {
        let (found, next) = if of.is_overdue {
            let holding = overdue.flat_map(|slice| self.holding(slice)).take(of.limit);
            (holding.map(|id| self.all[&id].clone()).collect(), None)
        } else {
            self.search(of)
        };
        CallbackPage { found, next, now, kept_bytes: self.kept_bytes }
    }

    /// Returns the callbacks that meet the conditions, and where the search continues.
    fn search(&self, of: &CallbacksOf) -> (Vec<Callback>, Option<CallbackId>) {
        let mut rest = self.all.range(of.from.unwrap_or(FIRST)..);
        let mut found = Vec::new();
        let is_asked = |callback: &Callback| {
            of.tenant.as_ref().is_none_or(|tenant| *tenant == callback.tenant)
                && of.command.as_ref().is_none_or(|command| *command == callback.command)
                && of.has_failed.is_none_or(|failed| failed == callback.has_failed)
                && of.url_prefix.as_ref().is_none_or(|prefix| callback.url.starts_with(&**prefix))
                && of.ended.as_ref().is_none_or(|range| range.contains(&callback.ended.0))
        };
        for (_, callback) in rest.by_ref().take(SCANNED_MAX) {
            if is_asked(callback) {
                found.push(callback.clone());
            }
            if found.len() >= of.limit {
                break;
            }
        }
        (found, rest.next().map(|(id, _)| *id))
    }
}

fn hold_of(callback: &Callback) -> Option<(u32, CallbackId)> {
    let slice = callback.slice.filter(|_| !callback.has_failed && callback.record.is_none())?;
    Some((slice, callback.id()))
}

fn expiry_of(callback: &Callback) -> Option<(LeaseTime, CallbackId)> {
    (callback.has_failed && callback.record.is_some()).then(|| (callback.due, callback.id()))
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(REASON_BYTES_MAX)]
}

impl Feature for Callbacks {
    fn is_untouched(&self) -> bool {
        self.all.is_empty()
    }

    fn tidy(&mut self, ctx: &mut Context<'_>) {
        while let Some(&(_, id)) = self.expiries.first().filter(|(time, _)| *time <= ctx.clocks.lease) {
            self.remove(id);
        }
    }

    fn next_due(&self, _now: Stamps) -> NextDue {
        NextDue { lease: self.expiries.first().map(|(time, _)| *time), ..NextDue::default() }
    }

    fn save(&mut self, changes: &mut Changes, shard_row: &mut ShardRow) {
        shard_row.next_callback = self.next_row;
        shard_row.keeps_callbacks = self.has_adopted;
        for (row, id) in std::mem::take(&mut self.changed) {
            let callback = self.all.get(&id).filter(|callback| callback.row == row);
            if callback.is_some() {
                self.saved.insert(row);
            } else {
                self.saved.remove(&row);
            }
            put_or_delete(changes, CALLBACKS, row, callback, callbacks::put);
        }
    }

    fn restore(&mut self, rows: &mut dyn RowSource, ids: &TaskIds) -> Result<(), Unreadable> {
        ShardRow::read(rows, |row| {
            self.next_row = row.next_callback;
            self.has_adopted = row.keeps_callbacks;
            Ok(())
        })?;
        rows.for_each(CALLBACKS, &mut |_, number, row| {
            let mut row = row.reader();
            let task = ids.id(row.number()?);
            self.insert(callbacks::read(number as u64, task, &mut row)?);
            self.saved.insert(number as u64);
            Ok(())
        })
    }
}
