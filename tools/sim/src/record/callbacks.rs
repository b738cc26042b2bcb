//! Translates the callbacks of ended tasks.

use history::record as judged;
use queue::webhooks::{Callback, CallbackOp};

use crate::record::names::Names;
use crate::record::translate::Translate;

impl Translate<judged::CallbackCall> for CallbackOp<'_> {
    fn translate(&self, names: &mut Names) -> judged::CallbackCall {
        match self {
            CallbackOp::Begin => judged::CallbackCall::Begin,
            CallbackOp::Retry { id, tries, .. } => {
                judged::CallbackCall::Retry { task: id.task.translate(names), ending: id.ending, tries: *tries }
            }
            CallbackOp::End(end) => judged::CallbackCall::End {
                ended_at: end.ended_at.translate(names),
                task: end.id.task.translate(names),
                ending: end.id.ending,
                delivered: end.is_delivered,
            },
            CallbackOp::Adopt => judged::CallbackCall::Adopt,
            CallbackOp::Keep { id, .. } => {
                judged::CallbackCall::Keep { task: id.task.translate(names), ending: id.ending }
            }
            CallbackOp::Restart(id) => {
                judged::CallbackCall::Restart { task: id.task.translate(names), ending: id.ending }
            }
            CallbackOp::Resend(_) => panic!("no client of the simulator repeats a callback"),
        }
    }
}

impl Translate<judged::Due> for Callback {
    fn translate(&self, names: &mut Names) -> judged::Due {
        judged::Due {
            task: self.task.translate(names),
            ending: self.ending,
            tries: (!self.has_failed).then_some(self.tries),
        }
    }
}
