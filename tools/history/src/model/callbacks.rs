//! Callbacks: which results of tasks a server must still deliver.

use queue::webhooks::{CallbackEnd, CallbackOp};
use queue::{Outcome, Rejection, State};

use super::state::{Callback, Model, Stage};
use crate::record::Due;

/// How long a failed callback with a record is kept, in milliseconds.
const FAILED_KEPT_FOR: u64 = 7 * 24 * 3_600_000;

impl<'a> Model<'a> {
    /// Returns the callbacks in the order of their tasks. The failed ones remain until their task is deleted.
    pub fn callbacks(&self) -> impl Iterator<Item = Due> {
        self.callbacks.iter().flatten().map(|((key, ending), callback)| Due {
            task: self.task(*key),
            ending: *ending,
            tries: callback.tries,
        })
    }

    /// A task with a webhook has ended: its callback is due.
    pub(super) fn promise(&mut self, key: u64) {
        let item = &self.tasks[&key];
        if let Some(callbacks) = self.callbacks.as_mut().filter(|_| !item.webhook.is_empty()) {
            callbacks.insert((key, item.endings + 1), Callback { tries: Some(0), has_record: false, expires: None });
        }
    }

    /// An ended task returns to its queue. Its next end is another one for the receiver of callbacks.
    pub(super) fn count_ending(&mut self, key: u64) {
        let is_counted = self.callbacks.is_some() && !self.tasks[&key].webhook.is_empty();
        let id = (key, self.tasks[&key].endings + 1);
        if let Some(callback) = self.callbacks.as_mut().and_then(|callbacks| callbacks.get_mut(&id)) {
            callback.has_record |= is_counted && callback.tries.is_some();
        }
        self.item(key).endings += u32::from(is_counted);
    }

    /// A task was deleted: its callbacks are no longer due.
    pub(super) fn forget_callbacks(&mut self, key: u64) {
        self.callbacks.iter_mut().for_each(|callbacks| callbacks.retain(|(task, _), _| *task != key));
    }

    /// The retention time of a task is over: only callbacks with a record remain.
    pub(super) fn outlive(&mut self, key: u64) {
        if let Some(callbacks) = &mut self.callbacks {
            callbacks.retain(|(task, _), callback| *task != key || (self.keeps_callbacks && callback.has_record));
        }
    }

    /// Whether a waiting callback needs a task in this slice.
    pub(super) fn is_held(&self, number: u32) -> bool {
        let needs = |((key, _), callback): (&(u64, u32), &Callback)| {
            let stage = self.tasks.get(key).map(|item| &item.stage);
            let is_here = matches!(stage, Some(Stage::Ended { slice, .. }) if *slice == number);
            is_here && callback.tries.is_some() && !callback.has_record
        };
        self.keeps_callbacks && self.callbacks.iter().flatten().any(needs)
    }

    pub(super) fn expire_callbacks(&mut self) {
        if let Some(callbacks) = &mut self.callbacks {
            callbacks.retain(|_, callback| callback.expires.is_none_or(|time| time > self.lease));
        }
    }

    pub(super) fn callback(&mut self, op: &CallbackOp<'a>) -> Result<Outcome, Rejection> {
        let id = match op {
            CallbackOp::Begin | CallbackOp::Adopt => {
                self.callbacks.get_or_insert_default();
                self.keeps_callbacks |= *op == CallbackOp::Adopt;
                return Ok(Outcome::Done);
            }
            CallbackOp::Retry { id, .. }
            | CallbackOp::End(CallbackEnd { id, .. })
            | CallbackOp::Keep { id, .. }
            | CallbackOp::Restart(id)
            | CallbackOp::Remove(id) => (id.task.0, id.ending),
            CallbackOp::Resend(_) => panic!("the model does not repeat callbacks"),
        };
        let callbacks = self.callbacks.as_mut().ok_or(Rejection::NoCallback)?;
        let callback = callbacks.get_mut(&id).ok_or(Rejection::NoCallback)?;
        match (op, callback.tries) {
            (CallbackOp::Restart(_), _) => (callback.tries, callback.expires) = (Some(0), None),
            (CallbackOp::Remove(_), _) => drop(callbacks.remove(&id)),
            (_, None) => return Err(Rejection::NoCallback),
            (CallbackOp::Retry { tries: known, .. }, Some(tries)) if *known == tries => {
                callback.tries = Some(tries + 1);
            }
            (CallbackOp::Retry { .. }, _) => return Err(Rejection::RecordChanged),
            (CallbackOp::Keep { .. }, _) => callback.has_record = true,
            (CallbackOp::End(end), _) => {
                match self.tasks.get(&id.0).map(|item| &item.stage) {
                    Some(Stage::Ended { state, at, .. }) if *state != State::Completed && *at != end.ended_at.0 => {
                        return Err(Rejection::RecordChanged);
                    }
                    _ => {}
                }
                let has_record = callback.has_record && self.keeps_callbacks;
                let expires = has_record.then_some(self.lease + FAILED_KEPT_FOR);
                *callback = Callback { tries: None, has_record, expires };
                if end.is_delivered {
                    callbacks.remove(&id);
                }
            }
            (CallbackOp::Begin | CallbackOp::Adopt | CallbackOp::Resend(_), _) => {}
        }
        Ok(Outcome::Done)
    }
}
